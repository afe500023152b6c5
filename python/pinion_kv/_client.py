"""The client's methods. The blocking client shares them, with its own driver and `Runner`."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import math
import time
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Iterable, Mapping
from typing import TYPE_CHECKING, TypeVar

from ._backpressure.large_writes import LARGE_BYTES_MIN
from ._backpressure.pause import Place
from ._calls.deadline import Deadline, positive_seconds
from ._calls.drivers import Drivers
from ._calls.idempotent import ask_outcome
from ._calls.retry import Effect
from ._calls.stores import Stores
from ._cluster.endpoints import EndpointOrder
from ._cluster.identity import Cluster, cluster_of
from ._cluster.search import Connector
from ._errors import (
    InvalidArgumentError,
    LeaseError,
    PinionError,
    UndeterminedError,
    WatchLostError,
)
from ._kv.batch import raise_failures, run_batch
from ._kv.bulk_load import bulk_load
from ._kv.operations import (
    Change,
    Data,
    Delete,
    Family,
    Get,
    LeaseRef,
    Put,
    keys_of,
    names_any,
    to_bytes,
    to_family,
    to_keys,
    to_lease_id,
    to_mutation,
    to_operation,
    to_pair,
    to_ttl_ms,
    to_whole,
    written_bytes,
)
from ._kv.scan import prefix_to_delete, range_to_delete, scan_pages, to_bounds, to_pairs
from ._kv.usage import Usage, to_usage
from ._kv.watch import AsyncWatch, Polls
from ._leases import lease_calls
from ._leases.election import AsyncElection
from ._leases.lease import AsyncLease, hold
from ._leases.lease_calls import LeaseInfo
from ._leases.lock import AsyncLock
from ._leases.renewals import Renewals
from ._leases.wait_queue import WaitQueues
from ._leases.waiter import Waiter
from ._rpc.wire import Struct
from ._runtime.notices import notify_if_undetermined
from ._runtime.thread import Runner, call_soon, run_async
from ._transport.credentials import Credentials, Folder
from ._txn.first_try import FirstTry
from ._txn.functions import call_async
from ._txn.holds import Hold
from ._txn.name import TransactionName
from ._txn.nesting import Scope, is_nested
from ._txn.session import Session
from ._txn.snapshot import AsyncSnapshot
from ._txn.snapshots import timestamp_ago, to_snapshot
from ._txn.transaction import AsyncTransaction
from ._txn.versions import Versioned, to_versioned, to_versioned_pairs

if TYPE_CHECKING:
    from typing_extensions import Self

T = TypeVar("T")
Key = TypeVar("Key", bound=Data)

TIMEOUT_SECONDS = 10.0
FAILOVER_SECONDS = 3.0
_WAIT_MS_MAX = 1000
# Looking up a member of an enum is slow in Python 3.10 and 3.11.
_READ = Effect.READ
_RAW_WRITE = Effect.RAW_WRITE


class AsyncClient:
    """A client of a cluster, for asyncio. It connects at its first call.

    `addresses` are stores as HOST:PORT, in a list or separated by commas. `timeout` is the default
    time for a call or a transaction with all its retries. The client leaves a store that answers
    nothing for `failover_after`. Times are in seconds. `family` is the column family of raw keys.

    `certs` is a folder of certificates, by default PINION_CERTS. Without one there is no TLS.
    `token` is a user's token, by default PINION_TOKEN or else the folder's file `token`.

    `name` appears in `pinion cluster clients` and in the stores' logs. With `low_priority`, calls
    wait while a store has other callers.

    The client prefers its addresses in their order, and returns to an earlier one that serves
    again. With `discover` it also learns the other stores, and prefers a random one.

    It stays in the cluster that it finds first, or in that of `cluster_id`, as `pinion init` prints
    it. If only stores of other clusters answer, calls raise a `StoreError` whose code is
    "clusterNotMatch". With `follow_replaced_cluster`, which is for tests, it moves to a cluster
    that has replaced its own.

    The logger `pinion_kv` gets notices at the level INFO, on a thread of the package. A record's
    `kind` is "failover", "move", "cluster_changed", "lease_lost" or "undetermined". Its `address`
    names the new store, or is None.

    Transactions, snapshots, `atomic_write`, leases, locks and the methods with `txn` in their names
    use transactional keys, and the other methods raw keys. These are different keys, even if their
    bytes are equal.
    """

    def __init__(
        self,
        addresses: str | Iterable[str],
        *,
        timeout: float = TIMEOUT_SECONDS,
        failover_after: float = FAILOVER_SECONDS,
        family: Family = "default",
        certs: Folder | None = None,
        token: str | None = None,
        name: str = "",
        low_priority: bool = False,
        discover: bool = False,
        cluster_id: str | None = None,
        follow_replaced_cluster: bool = False,
    ) -> None:
        credentials = Credentials(certs, token, name, low_priority)
        if not isinstance(discover, bool):
            raise TypeError(f"discover must be bool, not {type(discover).__name__}")
        order = EndpointOrder(addresses)
        positive_seconds("failover_after", failover_after)
        cluster = Cluster.parse(cluster_id, follow_replaced_cluster)
        connector = Connector(order, failover_after, credentials, cluster)
        self._timeout = positive_seconds("timeout", timeout)
        self._stores = Stores(connector, self._timeout, discover)
        self._family = to_family(family)
        self._renewals = Renewals(self._stores)
        self._wait_queues = WaitQueues(self._stores, self._timeout)
        self._drivers = Drivers(self._stores)
        self._run: Runner = run_async

    def __del__(self) -> None:
        # The constructor may have failed.
        if hasattr(self, "_stores"):
            self._stores.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes the connections. Calls in flight fail, and open transactions are rolled back.

        Leases that are still held are lost, and end after their time to live.
        """
        self._stores.close()
        call_soon(self._renewals.close)
        # Waits until the I/O thread has closed them, which is not possible in every finalizer.
        with contextlib.suppress(PinionError):
            await self._run(asyncio.sleep(0), self._deadline(None))

    async def get(self, key: Data, *, timeout: float | None = None) -> bytes | None:
        """Returns a raw key's value, or None."""
        key = to_bytes(key)
        end = self._end(timeout)
        driver = self._drivers.current()
        writes = driver.small_writes
        if writes and writes.keys and names_any({"key": key}, writes.keys):
            await writes.wait_in_turn((key,), end)
        if driver.waiting_keys and names_any({"key": key}, driver.waiting_keys):
            request: Struct = {"key": key, "family": self._family}
            return (await driver.call_in_turn("get", request, _READ, end, 0)).get("value")
        # Unlike `_call`, this builds no request before it may pass the gate, which saves memory in
        # a burst.
        if driver.gate.is_full:
            await driver.gate.wait(0, end)
        request = {"key": key, "family": self._family}
        return (await driver.call("raw", "get", request, _READ, end)).get("value")

    async def get_ttl(self, key: Data, *, timeout: float | None = None) -> float | None:
        """Returns the seconds that a raw key has left: `math.inf` without end, None if absent."""
        answer = await self._raw("getTtl", {"key": to_bytes(key)}, Effect.READ, timeout)
        if "remainingMs" in answer:
            return int(answer["remainingMs"]) / 1000
        return math.inf if "forever" in answer else None

    async def put(
        self, key: Data, value: Data, *, ttl: float | None = None, timeout: float | None = None
    ) -> None:
        """Writes a raw key durably. With `ttl`, from 0.001, it expires after so many seconds."""
        key = to_bytes(key)
        end = self._end(timeout)
        driver = self._drivers.current()
        # Text is encoded after the wait, so that waiting puts can share it.
        if type(value) is not bytes and not isinstance(value, str):
            value = to_bytes(value)
        size = len(value)
        seconds = self._timeout if timeout is None else timeout
        writes = driver.small_writes
        if writes and (writes.is_full if size < LARGE_BYTES_MIN else writes.keys):
            await writes.wait_in_turn((key,), end)
        ticket = writes.start(seconds) if writes and size < LARGE_BYTES_MIN else None
        began = time.monotonic()
        is_done = False
        try:
            takes_turn = size >= LARGE_BYTES_MIN or (
                driver.waiting_keys and names_any({"key": key}, driver.waiting_keys)
            )
            if driver.gate.is_full and not takes_turn:
                await driver.gate.wait(size, end)
            request: Struct = {"key": key, "value": value, "family": self._family}
            if ttl is not None:
                request["ttlMs"] = to_ttl_ms(ttl)
            if takes_turn:
                await driver.call_in_turn("put", request, _RAW_WRITE, end, size)
            else:
                if type(value) is not bytes:
                    request["value"] = to_bytes(value)
                await driver.call("raw", "put", request, _RAW_WRITE, end, size)
            is_done = True
        finally:
            if writes and ticket:
                writes.end(ticket, time.monotonic() - began, is_done)

    async def delete(self, key: Data, *, timeout: float | None = None) -> None:
        """Removes a raw key, if it is there."""
        await self._raw("delete", {"key": to_bytes(key)}, Effect.RAW_WRITE, timeout)

    async def delete_range(self, start: Data, end: Data, *, timeout: float | None = None) -> None:
        """Removes the raw keys of `[start, end)`, region by region. An empty `end` is no end."""
        request = range_to_delete(start, end, "delete_all")
        await self._raw("deleteRange", request, Effect.RANGE_WRITE, timeout)

    async def delete_prefix(self, prefix: Data, *, timeout: float | None = None) -> None:
        """Removes the raw keys that begin with `prefix`, which must not be empty."""
        await self.delete_range(*prefix_to_delete(prefix, "delete_all"), timeout=timeout)

    async def delete_all(self, *, timeout: float | None = None) -> None:
        """Removes all raw keys of the client's family, region by region."""
        await self.delete_range(b"", b"", timeout=timeout)

    async def compare_and_swap(
        self,
        key: Data,
        expected: Data | None,
        value: Data,
        *,
        ttl: float | None = None,
        timeout: float | None = None,
    ) -> bool:
        """Writes a raw key if its value is `expected` (None: absent). Returns whether it did."""
        request = {
            "key": to_bytes(key),
            "expected": {"absent": None} if expected is None else {"value": to_bytes(expected)},
            "value": to_bytes(value),
            "ttlMs": to_ttl_ms(ttl),
        }
        answer = await self._raw("compareAndSwap", request, Effect.RAW_WRITE, timeout)
        return bool(answer["outcome"]["swapped"])

    async def batch(
        self,
        operations: Iterable[Get | Put | Delete],
        *,
        ttl: float | None = None,
        return_errors: bool = False,
        timeout: float | None = None,
    ) -> list[bytes | PinionError | None]:
        """Runs operations on raw keys, and returns a value or None for each of them.

        A region's writes are atomic, and a get sees the earlier writes of the batch. Regions fail
        independently. If some operations fail, this raises a `BatchError` with all results. With
        `return_errors` it returns these instead, with an exception for each failed operation.
        A call that fails as a whole has no results, and raises its own error in both cases.
        """
        ttl_ms = to_ttl_ms(ttl)
        encoded = [to_operation(operation, self._family, ttl_ms) for operation in operations]
        deadline = self._deadline(timeout)
        results = await run_batch(
            encoded,
            lambda request, effect: self._call("raw", "batch", request, effect, deadline.end),
            lambda: self._run(deadline.back_off(), deadline),
        )
        if not return_errors:
            raise_failures(encoded, results)
        return results

    async def batch_get(
        self, keys: Iterable[Data], *, timeout: float | None = None
    ) -> list[bytes | None]:
        """Returns the values of raw keys in their order, from one snapshot for each region."""
        gets = map(Get, to_keys(keys))
        return _values(await self.batch(gets, return_errors=True, timeout=timeout))

    async def batch_put(
        self,
        pairs: Mapping[Key, Data] | Iterable[tuple[Data, Data]],
        *,
        per_region: bool = False,
        ttl: float | None = None,
        timeout: float | None = None,
    ) -> None:
        """Writes raw keys of one region atomically.

        With `per_region` the keys may be in any regions. If some of the writes fail, this raises a
        `BatchError` with a result for each pair, as `batch` does.
        """
        ttl_ms = to_ttl_ms(ttl)
        items = pairs.items() if isinstance(pairs, Mapping) else pairs
        encoded = list(map(to_pair, items))
        if per_region:
            puts = [Put(pair["key"], pair["value"]) for pair in encoded]
            await self.batch(puts, ttl=ttl, timeout=timeout)
        elif encoded:
            request = {"pairs": encoded, "ttlMs": ttl_ms}
            await self._raw("batchPut", request, Effect.RAW_WRITE, timeout)

    async def batch_delete(
        self, keys: Iterable[Data], *, per_region: bool = False, timeout: float | None = None
    ) -> None:
        """Removes raw keys of one region atomically. `per_region` is as in `batch_put`."""
        if per_region:
            await self.batch(map(Delete, to_keys(keys)), timeout=timeout)
        elif encoded := to_keys(keys):
            await self._raw("batchDelete", {"keys": encoded}, Effect.RAW_WRITE, timeout)

    async def bulk_load(
        self,
        pairs: Mapping[Key, Data] | Iterable[tuple[Data, Data]] | AsyncIterable[tuple[Data, Data]],
        *,
        ttl: float | None = None,
        timeout: float | None = None,
    ) -> int:
        """Writes any number of raw keys in their order, and returns how many there were.

        It reads `pairs` as it sends them, in chunks that each have their own `timeout`, beside the
        time that they wait for the user's limit. The load is not atomic: after an error, any part
        of it may be written.
        """
        request = {"family": self._family, "ttlMs": to_ttl_ms(ttl)}
        new_deadline = functools.partial(self._deadline, timeout)
        return await bulk_load(self._stores, self._run, new_deadline, request, pairs)

    def scan(
        self,
        start: Data = b"",
        end: Data = b"",
        *,
        prefix: Data = b"",
        limit: int | None = None,
        reverse: bool = False,
        keys_only: bool = False,
        timeout: float | None = None,
    ) -> AsyncIterator[tuple[bytes, bytes]]:
        """Iterates over the raw keys of `[start, end)` that begin with `prefix`, with their values.

        An empty `end` is no end. `keys_only` leaves the values empty. Pages are read as they are
        needed, each with its own snapshot and its own `timeout`.
        """

        async def read_page(request: Struct) -> Struct:
            return await self._raw("scan", request, Effect.READ, timeout)

        bounds = to_bounds(start, end, prefix)
        return scan_pages(read_page, bounds, limit, reverse, keys_only, to_pairs)

    async def estimate(
        self,
        start: Data = b"",
        end: Data = b"",
        *,
        prefix: Data = b"",
        timeout: float | None = None,
    ) -> Usage:
        """Returns the approximate size of a range, for raw and transactional keys together.

        The range is as in `scan`. This needs the right to read it, and no scan or quorum.
        """
        deadline = self._deadline(timeout)
        if (bounds := to_bounds(start, end, prefix)) is None:
            return Usage(0, 0, is_complete=True)
        call = self._stores.call("admin", "usage", {"ranges": [bounds]}, Effect.READ, deadline)
        return to_usage(await self._run(call, deadline))

    async def atomic_write(self, changes: Iterable[Change], *, timeout: float | None = None) -> int:
        """Changes transactional keys if all conditions hold. Returns the commit's timestamp."""
        mutations, deadline = list(map(to_mutation, changes)), self._deadline(timeout)
        gate = self._drivers.current().atomic_writes
        if gate.is_full:
            await gate.wait(0, deadline.end)
        place = deadline.place = Place(self._stores.pauses, deadline, is_nested())
        place.take_slot(gate, deadline.end)
        try:
            write = self._stores.atomic_write(mutations, deadline)
            return await self._run(write, deadline, Effect.COMMIT)
        except UndeterminedError as error:
            notify_if_undetermined(error, "an atomic write")
            raise
        finally:
            place.leave()

    async def txn_get(
        self,
        keys: Iterable[Data],
        *,
        at: int | None = None,
        age_max: float | None = None,
        from_replicas: bool = False,
        timeout: float | None = None,
    ) -> list[bytes | None]:
        """Reads up to 256 transactional keys from one snapshot.

        The snapshot is that of the timestamp `at`, or else of now. It may be `age_max` old.
        """
        request = {"keys": to_keys(keys), **to_snapshot(at, age_max, from_replicas)}
        answer = await self._call("txn", "get", request, Effect.READ, self._end(timeout))
        return [found.get("value") for found in answer["results"]]

    async def txn_get_versioned(
        self,
        keys: Iterable[Data],
        *,
        at: int | None = None,
        age_max: float | None = None,
        from_replicas: bool = False,
        timeout: float | None = None,
    ) -> list[Versioned]:
        """Like `txn_get`, and also returns the version of each key."""
        request = {"keys": to_keys(keys), **to_snapshot(at, age_max, from_replicas)}
        answer = await self._call("txn", "get", request, Effect.READ, self._end(timeout))
        return list(map(to_versioned, answer["results"]))

    def txn_scan(
        self,
        start: Data = b"",
        end: Data = b"",
        *,
        prefix: Data = b"",
        limit: int | None = None,
        reverse: bool = False,
        keys_only: bool = False,
        at: int | None = None,
        age_max: float | None = None,
        from_replicas: bool = False,
        timeout: float | None = None,
    ) -> AsyncIterator[tuple[bytes, bytes]]:
        """Like `scan` for transactional keys. All pages have one snapshot, as in `txn_get`."""
        read_page = self._page_reader(to_snapshot(at, age_max, from_replicas), timeout)
        bounds = to_bounds(start, end, prefix)
        return scan_pages(read_page, bounds, limit, reverse, keys_only, to_pairs)

    def txn_scan_versioned(
        self,
        start: Data = b"",
        end: Data = b"",
        *,
        prefix: Data = b"",
        limit: int | None = None,
        reverse: bool = False,
        keys_only: bool = False,
        at: int | None = None,
        age_max: float | None = None,
        from_replicas: bool = False,
        timeout: float | None = None,
    ) -> AsyncIterator[tuple[bytes, bytes, int]]:
        """Like `txn_scan`, and yields each key with its value and its version."""
        read_page = self._page_reader(to_snapshot(at, age_max, from_replicas), timeout)
        bounds = to_bounds(start, end, prefix)
        return scan_pages(read_page, bounds, limit, reverse, keys_only, to_versioned_pairs)

    def _page_reader(
        self, snapshot: Struct, timeout: float | None
    ) -> Callable[[Struct], Awaitable[Struct]]:
        async def read_page(request: Struct) -> Struct:
            request.update(snapshot)
            answer = await self._call("txn", "scan", request, Effect.READ, self._end(timeout))
            snapshot.update(readTs=answer["readTs"], ageMaxMs=0)
            return answer

        return read_page

    async def snapshot(
        self,
        *,
        at: int | None = None,
        age_max: float | None = None,
        from_replicas: bool = False,
        timeout: float | None = None,
    ) -> AsyncSnapshot:
        """Returns a snapshot, as `txn_get` chooses it. `timeout` also applies to each of its reads.

        It can be read until it is older than the retention.
        """
        choice = to_snapshot(at, age_max, from_replicas)
        request = {"keys": [], **choice}
        answer = await self._call("txn", "get", request, Effect.READ, self._end(timeout))
        choice.update(readTs=cluster_of(answer).note_issued(answer["readTs"]), ageMaxMs=0)
        return AsyncSnapshot(self, choice, timeout)

    async def hold_snapshot(
        self, *, at: int | None = None, from_replicas: bool = False, timeout: float | None = None
    ) -> AsyncSnapshot:
        """Like `snapshot`, but the result stays readable beyond the retention, for a long scan.

        The client renews the hold until the snapshot is released or dropped, or its block ends. If
        the program dies, the hold ends within a minute. It also ends when the snapshot is an hour
        old, unless the cluster's setting `hold_max` is higher. Reads then raise `TooOldError`.
        """
        choice = to_snapshot(at, None, from_replicas)
        deadline = self._deadline(timeout)
        held = Hold(self._stores, at)
        await self._run(held.take(deadline), deadline)
        choice["readTs"] = held.read_ts
        return AsyncSnapshot(self, choice, timeout, held)

    async def timestamp(self, *, ago: float = 0, timeout: float | None = None) -> int:
        """Returns the timestamp of the transactional keys as they are, or were `ago` seconds ago.

        With `ago`, the user needs the right to all keys.
        """
        deadline = self._deadline(timeout)
        if ago == 0:
            answer = await self._call("txn", "get", {"keys": []}, Effect.READ, deadline.end)
            return cluster_of(answer).note_issued(answer["readTs"])
        question = timestamp_ago(self._stores, positive_seconds("ago", ago), deadline)
        return await self._run(question, deadline)

    async def txn_delete_range(
        self, start: Data, end: Data, *, timeout: float | None = None
    ) -> int:
        """Removes the transactional keys of `[start, end)`, and returns how many there were.

        This is not atomic. Each page is one transaction, with its own `timeout`, and earlier pages
        stay removed after an error. An empty `end` is no end.
        """
        request = range_to_delete(start, end, "txn_delete_all")
        deleted = 0
        while True:
            try:
                until = self._end(timeout)
                answer = await self._call("txn", "deleteRange", request, Effect.COMMIT, until)
            except PinionError as error:
                if deleted:
                    error.retryable = False
                    error.args = (f"the range is removed in part ({deleted} keys): {error}",)
                raise
            page = answer["page"]
            deleted += int(page["deleted"])
            if not page.get("resumeKey"):
                return deleted
            request["start"] = page["resumeKey"]
            request["origin"] = cluster_of(answer).id

    async def txn_delete_prefix(self, prefix: Data, *, timeout: float | None = None) -> int:
        """Like `txn_delete_range` for the keys with a prefix, which must not be empty."""
        bounds = prefix_to_delete(prefix, "txn_delete_all")
        return await self.txn_delete_range(*bounds, timeout=timeout)

    async def txn_delete_all(self, *, timeout: float | None = None) -> int:
        """Like `txn_delete_range` for all transactional keys."""
        return await self.txn_delete_range(b"", b"", timeout=timeout)

    async def watch(
        self,
        key: Data | None = None,
        *,
        start: Data = b"",
        end: Data = b"",
        prefix: Data = b"",
        position: bytes | None = None,
        timeout: float | None = None,
    ) -> AsyncWatch:
        """Begins to watch a raw key, or those of `[start, end)` that begin with `prefix`.

        The watch delivers all changes after this call, or after an earlier watch's `position`.
        """
        keys = {"keys": {"raw": self._family}, **_watched(key, start, end, prefix)}
        begin = {"now": None} if position is None else {"position": position}
        return await self._watch(keys, begin, timeout)

    async def txn_watch(
        self,
        key: Data | None = None,
        *,
        start: Data = b"",
        end: Data = b"",
        prefix: Data = b"",
        after: int | None = None,
        timeout: float | None = None,
    ) -> AsyncWatch:
        """Like `watch` for transactional keys. `after` is a timestamp within the retention."""
        keys = {"keys": {"transactional": None}, **_watched(key, start, end, prefix)}
        return await self._watch(
            keys, {"now": None} if after is None else {"afterTs": to_whole(after)}, timeout
        )

    async def _watch(self, keys: Struct, begin: Struct, timeout: float | None) -> AsyncWatch:
        polls = Polls()

        async def ask(position: Struct) -> Struct:
            deadline = self._deadline(timeout)
            request = {**keys, **position, "waitMs": min(deadline.timeout_ms() // 2, _WAIT_MS_MAX)}
            call = functools.partial(
                self._stores.call, "watch", "next", request, Effect.READ, deadline
            )
            try:
                answer = await self._run(polls.run(call), deadline)
            except PinionError as error:
                if error.kind != "tooOld":
                    raise
                raise WatchLostError(str(error)) from None
            keys["origin"] = cluster_of(answer).id
            return answer

        if "position" in begin:
            return AsyncWatch(ask, {"batch": {**begin, "mark": 0}}, polls)
        return AsyncWatch(ask, await ask(begin), polls)

    def begin(
        self,
        *,
        strict: bool = False,
        serializable: bool = False,
        pessimistic: bool = False,
        from_replicas: bool = False,
        timeout: float | None = None,
    ) -> AsyncTransaction:
        """Begins a transaction that is not retried. The options are those of `transact`."""
        options = _begin_options(strict, serializable, pessimistic, from_replicas)
        session = Session(self._stores, self._deadline(timeout), options)
        session.deadline.place = Place(self._stores.pauses, session.deadline, is_nested())
        return AsyncTransaction(session, self._run, self)

    async def transact(
        self,
        function: Callable[[AsyncTransaction], Awaitable[T]],
        *,
        strict: bool = False,
        serializable: bool = False,
        pessimistic: bool = False,
        from_replicas: bool = False,
        timeout: float | None = None,
    ) -> T:
        """Runs `function` in a transaction, commits, and returns the function's result.

        The function runs again after a conflict or the loss of a store, so it should have no other
        effects. After a conflict the store first waits for the keys that were used. If a
        commit gets no answer, the client asks for its outcome. It raises `UndeterminedError` only
        if no store can tell in time.

        With `strict` the commit's timestamp is above those of all commits that ended before it
        began. With `serializable` the commit fails if anything that was read has changed. With
        `pessimistic` each get locks its keys. With `from_replicas` followers answer the reads.
        """
        options = _begin_options(strict, serializable, pessimistic, from_replicas)
        session = Session(self._stores, self._deadline(timeout), options, may_restart=True)
        driver = self._drivers.current()
        scope = Scope()
        gate = driver.nested_transactions(scope.depth) if scope.depth else driver.transactions
        if gate.is_full:
            try:
                await gate.wait(0, session.deadline.end)
            except BaseException:
                scope.close()
                raise
        place = Place(self._stores.pauses, session.deadline, scope.depth > 0)
        session.deadline.place = place
        place.take_slot(gate, session.deadline.end)
        try:
            first_try = None
            if not pessimistic:
                first_try = FirstTry(session, self._stores, self._drivers, self._run)
            while True:
                try:
                    async with AsyncTransaction(session, self._run, self, first_try) as transaction:
                        return await call_async(function, transaction)
                except PinionError as error:
                    # The function may have committed by itself, and failed in another call.
                    if not error.retryable or error._is_overload or session.may_be_committed:
                        raise
                    if first_try:
                        first_try.hand_over()
                        first_try = None
                    following = await self._run(session.next_try(error), session.deadline)
                    if not following:
                        raise
                    session = following
        finally:
            scope.close()
            session.close_soon()
            place.leave()

    async def outcome(
        self, name: TransactionName | str, *, timeout: float | None = None
    ) -> int | None:
        """Returns the timestamp of a transaction's commit, or None if it will never have one.

        The question bars a commit that has not arrived, so it takes the right to write the name's
        key. No exception says anything about the transaction, not even `TooOldError`.
        """
        parsed = name if isinstance(name, TransactionName) else TransactionName.parse(name)
        deadline = self._deadline(timeout)
        return await self._run(ask_outcome(self._stores, parsed, deadline), deadline)

    async def grant_lease(self, ttl: float, *, timeout: float | None = None) -> int:
        """Returns the id of a new lease of a second to 30 days, which the caller keeps alive."""
        deadline = self._deadline(timeout)
        return await self._run(lease_calls.grant(self._stores, ttl, deadline), deadline)

    async def keep_alive(
        self, ids: Iterable[LeaseRef], *, return_errors: bool = False, timeout: float | None = None
    ) -> list[LeaseInfo | LeaseError]:
        """Prolongs leases, and returns a description of each of them.

        Each that lives has its time to live from when this call began, unless it is revoked. If a
        lease has ended or is another user's, this prolongs the others and raises its `LeaseError`.
        With `return_errors` it returns such errors in place of the descriptions.
        """
        numbers, deadline = list(map(to_lease_id, ids)), self._deadline(timeout)
        states = await self._run(lease_calls.keep_alive(self._stores, numbers, deadline), deadline)
        for state in states:
            if isinstance(state, LeaseError) and not return_errors:
                raise state
        return states

    async def revoke_lease(self, lease: LeaseRef, *, timeout: float | None = None) -> None:
        """Ends a lease and deletes its keys. It may be repeated after `UndeterminedError`."""
        deadline = self._deadline(timeout)
        number = to_lease_id(lease)
        call_soon(functools.partial(self._renewals.note_revocation, number))
        call = lease_calls.revoke(self._stores, number, deadline)
        try:
            await self._run(call, deadline, Effect.RAW_WRITE)
        except UndeterminedError as error:
            notify_if_undetermined(error, f"the revocation of lease {number}")
            raise

    async def describe_lease(self, lease: LeaseRef, *, timeout: float | None = None) -> LeaseInfo:
        """Returns a lease with its keys, or raises a `LeaseError`."""
        number, deadline = to_lease_id(lease), self._deadline(timeout)
        return await self._run(lease_calls.describe(self._stores, number, deadline), deadline)

    async def lease_of(self, key: Data, *, timeout: float | None = None) -> LeaseInfo | None:
        """Returns the lease to which a key belongs. It may take a call for each of `leases`."""
        name, deadline = to_bytes(key), self._deadline(timeout)
        return await self._run(lease_calls.find(self._stores, name, deadline), deadline)

    async def leases(self, *, timeout: float | None = None) -> list[LeaseInfo]:
        """Returns the user's leases without their keys. An administrator gets all leases."""
        deadline = self._deadline(timeout)
        return await self._run(lease_calls.list_all(self._stores, deadline), deadline)

    async def hold_lease(self, ttl: float, *, timeout: float | None = None) -> AsyncLease:
        """Grants a lease, and keeps it alive in the background. Dropping the result revokes it."""
        return await hold(self, self._own_renewals(), ttl, timeout)

    async def lock(
        self,
        name: Data,
        *,
        ttl: float | None = None,
        lease: LeaseRef | None = None,
        wait: float | None = None,
        value: Data = b"",
    ) -> AsyncLock:
        """Waits until the transactional key `name` is absent, and puts it with a lease.

        That is a new one with `ttl`, 10 s by default, or else the existing `lease`. The lock keeps
        that alive while it waits or is held, never revokes it, and excludes its other callers too.

        It raises `LockHeldError` after `wait`: 0 makes one try, and None waits for ever. Waiters
        are served in the order of their arrival, and outlast times in which the cluster is away.
        Without a `wait`, it fails if the client has never reached its cluster, and cannot now.
        Dropping the result releases the lock.
        """
        shared = None if lease is None else to_lease_id(lease)
        return await Waiter(self, to_bytes(name), ttl, shared, wait).acquire(to_bytes(value))

    def election(self, name: Data) -> AsyncElection:
        """Returns the election whose leader holds the lock `name`."""
        return AsyncElection(self, to_bytes(name))

    def _own_renewals(self) -> Renewals:
        if self._renewals.is_inherited():
            self._renewals = Renewals(self._stores)
        return self._renewals

    def _deadline(self, timeout: float | None) -> Deadline:
        return Deadline(self._timeout if timeout is None else timeout)

    def _end(self, timeout: float | None) -> float:
        """Returns the monotonic time of a call's deadline."""
        seconds = self._timeout if timeout is None else positive_seconds("timeout", timeout)
        return time.monotonic() + seconds

    def _raw(
        self, method: str, request: Struct, effect: Effect, timeout: float | None
    ) -> Awaitable[Struct]:
        request["family"] = self._family
        return self._call("raw", method, request, effect, self._end(timeout))

    async def _call(
        self, target: str, method: str, request: Struct, effect: Effect, end: float
    ) -> Struct:
        size = 0 if effect is Effect.READ else written_bytes(request)
        driver = self._drivers.current()
        writes = driver.small_writes if target == "raw" else None
        ticket = None
        if writes:
            timeout = end - time.monotonic()
            counts = size < LARGE_BYTES_MIN and effect in (_RAW_WRITE, Effect.BATCH_WRITE)
            follows = writes.keys and (effect is not _READ or names_any(request, writes.keys))
            if follows or (counts and writes.is_full):
                await writes.wait_in_turn(keys_of(request), end)
            ticket = writes.start(timeout) if counts else None
        began = time.monotonic()
        is_done = False
        try:
            waiting = driver.waiting_keys if target == "raw" else None
            if size >= LARGE_BYTES_MIN or (waiting and names_any(request, waiting)):
                answer = await driver.call_in_turn(method, request, effect, end, size)
            else:
                if driver.gate.is_full:
                    await driver.gate.wait(size, end)
                answer = await driver.call(target, method, request, effect, end, size)
            is_done = True
            return answer
        finally:
            if writes and ticket:
                writes.end(ticket, time.monotonic() - began, is_done)


def _watched(key: Data | None, start: Data, end: Data, prefix: Data) -> Struct:
    """Returns the bounds of a watch."""
    if key is not None and (start or end or prefix or not key):
        raise InvalidArgumentError("a watch needs a key that is not empty, or else a range")
    if key is not None:
        return {"start": to_bytes(key), "end": to_bytes(key) + b"\0"}
    if (bounds := to_bounds(start, end, prefix)) is None:
        raise InvalidArgumentError("the range to watch is empty")
    return bounds


def _begin_options(strict: bool, serializable: bool, pessimistic: bool, replicas: bool) -> Struct:
    return {
        "strict": bool(strict),
        "serializable": bool(serializable),
        "pessimistic": bool(pessimistic),
        "fromReplica": bool(replicas),
    }


def _values(results: list[bytes | PinionError | None]) -> list[bytes | None]:
    """Returns the values of a batch of reads, or raises its first error."""
    if errors := [result for result in results if isinstance(result, PinionError)]:
        raise errors[0]
    return [result for result in results if not isinstance(result, PinionError)]

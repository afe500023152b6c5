"""The blocking client: the methods of the asyncio client, with a `Runner` that blocks."""

from __future__ import annotations

import functools
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, TypeVar, cast

from ._client import FAILOVER_SECONDS, TIMEOUT_SECONDS, AsyncClient, Key
from ._kv.operations import Data, Family, LeaseRef
from ._kv.watch import AsyncWatch, Batch
from ._leases.election import AsyncElection
from ._leases.lease import AsyncLease
from ._leases.lock import AsyncLock
from ._runtime.thread import run_blocking
from ._transport.credentials import Folder
from ._txn.functions import call_blocking
from ._txn.snapshot import AsyncSnapshot
from ._txn.transaction import AsyncTransaction

if TYPE_CHECKING:
    from typing_extensions import Self

P = ParamSpec("P")
T = TypeVar("T")


def _finish(work: Awaitable[T]) -> T:
    """Runs a coroutine that never suspends, and so needs no event loop."""
    try:
        next(work.__await__())
    except StopIteration as end:
        return cast(T, end.value)
    raise AssertionError("the blocking client has suspended")


def _plain(method: Callable[Concatenate[Any, P], T]) -> Callable[Concatenate[Any, P], T]:
    @functools.wraps(method)
    def call(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return method(self._inner, *args, **kwargs)

    return call


def _blocking(
    method: Callable[Concatenate[Any, P], Awaitable[T]],
) -> Callable[Concatenate[Any, P], T]:
    # The method's attributes may mark it as a coroutine function, so they are not copied.
    @functools.wraps(method, updated=())
    def call(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return _finish(method(self._inner, *args, **kwargs))

    return call


def _iterating(
    method: Callable[Concatenate[Any, P], AsyncIterator[T]],
) -> Callable[Concatenate[Any, P], Iterator[T]]:
    @functools.wraps(method)
    def call(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> Iterator[T]:
        # A transaction's scan begins at the call, and not with its first item.
        return _iterate(method(self._inner, *args, **kwargs), self)

    return call


def _iterate(items: AsyncIterator[T], _owner: object) -> Iterator[T]:
    """Yields the items, and keeps their client or transaction from being freed meanwhile."""
    try:
        while True:
            yield _finish(anext(items))
    except StopAsyncIteration:
        return


class Transaction:
    """The blocking form of `AsyncTransaction`, from `Client.transact` or `Client.begin`."""

    def __init__(self, inner: AsyncTransaction) -> None:
        self._inner = inner

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        _finish(self._inner.__aexit__(kind))

    get = _blocking(AsyncTransaction.get)
    batch_get = _blocking(AsyncTransaction.batch_get)
    get_versioned = _blocking(AsyncTransaction.get_versioned)
    lock = _blocking(AsyncTransaction.lock)
    lock_free = _blocking(AsyncTransaction.lock_free)
    scan = _iterating(AsyncTransaction.scan)
    scan_versioned = _iterating(AsyncTransaction.scan_versioned)
    put = _plain(AsyncTransaction.put)
    delete = _plain(AsyncTransaction.delete)
    check = _plain(AsyncTransaction.check)
    compute = _plain(AsyncTransaction.compute)
    demand_lease = _plain(AsyncTransaction.demand_lease)
    name = _blocking(AsyncTransaction.name)
    commit = _blocking(AsyncTransaction.commit)
    rollback = _plain(AsyncTransaction.rollback)

    def demand_lock(self, lock: Lock) -> None:
        """Makes the transaction commit while the lock is held. See `AsyncTransaction`."""
        _finish(self._inner.demand_lock(lock._inner))


class Snapshot:
    """The blocking form of `AsyncSnapshot`, from `Client.snapshot` or `Client.hold_snapshot`."""

    def __init__(self, inner: AsyncSnapshot) -> None:
        self._inner = inner

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        _finish(self._inner.__aexit__())

    @property
    def timestamp(self) -> int:
        """The snapshot's timestamp."""
        return self._inner.timestamp

    get = _blocking(AsyncSnapshot.get)
    batch_get = _blocking(AsyncSnapshot.batch_get)
    get_versioned = _blocking(AsyncSnapshot.get_versioned)
    scan = _iterating(AsyncSnapshot.scan)
    scan_versioned = _iterating(AsyncSnapshot.scan_versioned)
    release = _blocking(AsyncSnapshot.release)


class Watch:
    """The blocking form of `AsyncWatch`, from `Client.watch` or `Client.txn_watch`."""

    def __init__(self, inner: AsyncWatch) -> None:
        self._inner = inner

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Batch:
        try:
            return _finish(anext(self._inner))
        except StopAsyncIteration:
            raise StopIteration from None

    @property
    def position(self) -> bytes:
        """Where another watch of the same raw keys can go on."""
        return self._inner.position

    @property
    def mark(self) -> int:
        """Where another watch of the same transactional keys can go on."""
        return self._inner.mark

    poll = _blocking(AsyncWatch.poll)
    close = _blocking(AsyncWatch.close)


class Lease:
    """The blocking form of `AsyncLease`, from `Client.hold_lease`."""

    def __init__(self, inner: AsyncLease) -> None:
        self._inner = inner

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        _finish(self._inner.__aexit__(kind))

    @property
    def id(self) -> int:
        """The lease's number."""
        return self._inner.id

    is_lost = _plain(AsyncLease.is_lost)
    wait_lost = _blocking(AsyncLease.wait_lost)
    revoke = _blocking(AsyncLease.revoke)


class Lock:
    """The blocking form of `AsyncLock`, from `Client.lock` or `Election.campaign`."""

    def __init__(self, inner: AsyncLock) -> None:
        self._inner = inner
        self.lease, self.fence = Lease(inner.lease), inner.fence

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        _finish(self._inner.__aexit__(kind))

    proclaim = _blocking(AsyncLock.proclaim)
    release = _blocking(AsyncLock.release)


class Election:
    """The blocking form of `AsyncElection`, from `Client.election`."""

    def __init__(self, inner: AsyncElection) -> None:
        self._inner = inner

    def campaign(
        self,
        value: Data,
        *,
        ttl: float | None = None,
        lease: LeaseRef | None = None,
        wait: float | None = None,
    ) -> Lock:
        """Waits until this candidate leads. The arguments are those of the client's `lock`."""
        return Lock(_finish(self._inner.campaign(value, ttl=ttl, lease=lease, wait=wait)))

    proclaim = _blocking(AsyncElection.proclaim)
    resign = _blocking(AsyncElection.resign)
    leader = _blocking(AsyncElection.leader)
    observe = _iterating(AsyncElection.observe)


class Client:
    """The blocking form of `AsyncClient`, with the same arguments. Threads may share it."""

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
        self._inner = AsyncClient(
            addresses,
            timeout=timeout,
            failover_after=failover_after,
            family=family,
            certs=certs,
            token=token,
            name=name,
            low_priority=low_priority,
            discover=discover,
            cluster_id=cluster_id,
            follow_replaced_cluster=follow_replaced_cluster,
        )
        self._inner._run = run_blocking
        self._inner._drivers.block()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    close = _blocking(AsyncClient.close)
    get = _blocking(AsyncClient.get)
    get_ttl = _blocking(AsyncClient.get_ttl)
    put = _blocking(AsyncClient.put)
    delete = _blocking(AsyncClient.delete)
    delete_range = _blocking(AsyncClient.delete_range)
    delete_prefix = _blocking(AsyncClient.delete_prefix)
    delete_all = _blocking(AsyncClient.delete_all)
    compare_and_swap = _blocking(AsyncClient.compare_and_swap)
    batch = _blocking(AsyncClient.batch)
    batch_get = _blocking(AsyncClient.batch_get)
    batch_put = _blocking(AsyncClient.batch_put)
    batch_delete = _blocking(AsyncClient.batch_delete)
    scan = _iterating(AsyncClient.scan)
    estimate = _blocking(AsyncClient.estimate)
    atomic_write = _blocking(AsyncClient.atomic_write)
    txn_get = _blocking(AsyncClient.txn_get)
    txn_get_versioned = _blocking(AsyncClient.txn_get_versioned)
    txn_scan = _iterating(AsyncClient.txn_scan)
    txn_scan_versioned = _iterating(AsyncClient.txn_scan_versioned)
    timestamp = _blocking(AsyncClient.timestamp)
    txn_delete_range = _blocking(AsyncClient.txn_delete_range)
    txn_delete_prefix = _blocking(AsyncClient.txn_delete_prefix)
    txn_delete_all = _blocking(AsyncClient.txn_delete_all)
    outcome = _blocking(AsyncClient.outcome)
    grant_lease = _blocking(AsyncClient.grant_lease)
    keep_alive = _blocking(AsyncClient.keep_alive)
    revoke_lease = _blocking(AsyncClient.revoke_lease)
    describe_lease = _blocking(AsyncClient.describe_lease)
    lease_of = _blocking(AsyncClient.lease_of)
    leases = _blocking(AsyncClient.leases)

    def bulk_load(
        self,
        pairs: Mapping[Key, Data] | Iterable[tuple[Data, Data]],
        *,
        ttl: float | None = None,
        timeout: float | None = None,
    ) -> int:
        """Writes any number of raw keys. See `AsyncClient.bulk_load`."""
        if not isinstance(pairs, Iterable):
            raise TypeError(f"expected an iterable of pairs, not {type(pairs).__name__}")
        items = pairs.items() if isinstance(pairs, Mapping) else pairs
        return _finish(self._inner.bulk_load(iter(items), ttl=ttl, timeout=timeout))

    def snapshot(
        self,
        *,
        at: int | None = None,
        age_max: float | None = None,
        from_replicas: bool = False,
        timeout: float | None = None,
    ) -> Snapshot:
        """Returns a snapshot. See `AsyncClient.snapshot`."""
        taken = self._inner.snapshot(
            at=at, age_max=age_max, from_replicas=from_replicas, timeout=timeout
        )
        return Snapshot(_finish(taken))

    def hold_snapshot(
        self, *, at: int | None = None, from_replicas: bool = False, timeout: float | None = None
    ) -> Snapshot:
        """Returns a snapshot that outlasts the retention. See `AsyncClient.hold_snapshot`."""
        held = self._inner.hold_snapshot(at=at, from_replicas=from_replicas, timeout=timeout)
        return Snapshot(_finish(held))

    def hold_lease(self, ttl: float, *, timeout: float | None = None) -> Lease:
        """Grants a lease, and keeps it alive in the background. Dropping the result revokes it."""
        return Lease(_finish(self._inner.hold_lease(ttl, timeout=timeout)))

    def lock(
        self,
        name: Data,
        *,
        ttl: float | None = None,
        lease: LeaseRef | None = None,
        wait: float | None = None,
        value: Data = b"",
    ) -> Lock:
        """Waits for a lock. See `AsyncClient.lock`."""
        return Lock(_finish(self._inner.lock(name, ttl=ttl, lease=lease, wait=wait, value=value)))

    def election(self, name: Data) -> Election:
        """Returns the election whose leader holds the lock `name`."""
        return Election(self._inner.election(name))

    def watch(
        self,
        key: Data | None = None,
        *,
        start: Data = b"",
        end: Data = b"",
        prefix: Data = b"",
        position: bytes | None = None,
        timeout: float | None = None,
    ) -> Watch:
        """Begins to watch raw keys. See `AsyncClient.watch`."""
        begun = self._inner.watch(
            key, start=start, end=end, prefix=prefix, position=position, timeout=timeout
        )
        return Watch(_finish(begun))

    def txn_watch(
        self,
        key: Data | None = None,
        *,
        start: Data = b"",
        end: Data = b"",
        prefix: Data = b"",
        after: int | None = None,
        timeout: float | None = None,
    ) -> Watch:
        """Begins to watch transactional keys. See `AsyncClient.txn_watch`."""
        begun = self._inner.txn_watch(
            key, start=start, end=end, prefix=prefix, after=after, timeout=timeout
        )
        return Watch(_finish(begun))

    def begin(
        self,
        *,
        strict: bool = False,
        serializable: bool = False,
        pessimistic: bool = False,
        from_replicas: bool = False,
        timeout: float | None = None,
    ) -> Transaction:
        """Begins a transaction that is not retried. The options are those of `transact`."""
        inner = self._inner.begin(
            strict=strict,
            serializable=serializable,
            pessimistic=pessimistic,
            from_replicas=from_replicas,
            timeout=timeout,
        )
        return Transaction(inner)

    def transact(
        self,
        function: Callable[[Transaction], T],
        *,
        strict: bool = False,
        serializable: bool = False,
        pessimistic: bool = False,
        from_replicas: bool = False,
        timeout: float | None = None,
    ) -> T:
        """Runs `function` in a transaction on the caller's thread. See `AsyncClient.transact`."""

        async def attempt(transaction: AsyncTransaction) -> T:
            return call_blocking(function, Transaction(transaction))

        tries = self._inner.transact(
            attempt,
            strict=strict,
            serializable=serializable,
            pessimistic=pessimistic,
            from_replicas=from_replicas,
            timeout=timeout,
        )
        return _finish(tries)

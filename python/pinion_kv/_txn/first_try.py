"""The first try of `transact`, on the caller's own loop or thread.

An optimistic try has no lock to keep alive, so no store has to keep it. Its first read reserves
the snapshot's timestamp, later reads name that timestamp, and one call commits.

The gets that a loop starts together share the first read. Otherwise all but one of them would have
to wait for its timestamp.

A method returns None if it cannot do its work in this way. The caller then calls `hand_over`, and
the try goes on in its `Session`, with the same snapshot and the same name.
"""

from __future__ import annotations

import asyncio
import contextlib
import os

from .._backpressure.pause import Place
from .._calls.drivers import Driver, Drivers, LoopDriver
from .._calls.retry import Effect
from .._calls.stores import Stores
from .._cluster.identity import cluster_of
from .._errors import (
    InvalidArgumentError,
    PermissionDeniedError,
    PinionError,
    TimedOutError,
    TooOldError,
    UndeterminedError,
)
from .._rpc.wire import Struct
from .._runtime.thread import Runner
from .name import TransactionName
from .reservation import Reservation
from .session import Session

# The store's limit for the keys that a commit has read.
_READ_KEYS_MAX = 256
# A larger transaction sends its writes in several calls.
_COMMIT_BYTES_MAX = 512 * 1024
# Looking up a member of an enum is slow in Python 3.10 and 3.11.
_READ = Effect.READ
_COMMIT = Effect.COMMIT


class FirstTry:
    """It shares the buffered writes of `session`, which it leaves unsent."""

    def __init__(self, session: Session, stores: Stores, drivers: Drivers, run: Runner) -> None:
        self._session = session
        self._stores = stores
        self._drivers = drivers
        self._run = run
        self._reservation = session.reservation = Reservation()
        session.needs_close = False
        # The latest change of each key, other than a check.
        self._changes: dict[bytes, Struct] = {}
        # For a driver with a first read in flight, the reads that wait for its snapshot.
        self._followers: dict[Driver, list[asyncio.Future[None]]] = {}
        # The keys that wait for the first read, as an ordered set, and what that has found.
        self._first_keys: dict[bytes, None] = {}
        self._first_found: dict[bytes, Struct] = {}
        # The task of `transact`, on a loop. A reference would keep it alive with its transaction.
        is_on_loop = isinstance(drivers.current(), LoopDriver)
        self._task_id = id(asyncio.current_task()) if is_on_loop else 0

    def note(self, mutation: Struct) -> None:
        """Notes a write that the session has buffered."""
        if not (self._reservation.is_closed or "check" in mutation) and "key" in mutation:
            self._changes[mutation["key"]] = mutation

    def hand_over(self) -> None:
        """Leaves all further calls to the session."""
        self._session.needs_close = True
        self._reservation.is_closed = True
        self._changes = {}

    def end(self) -> None:
        """Keeps the reads in flight from returning their values."""
        self._reservation.is_closed = True

    async def find(self, keys: list[bytes], has_company: bool) -> list[Struct] | None:
        """Returns a `Found` of txn.capnp for each key. Another open step is company."""
        if self._reservation.is_closed:
            return None
        if not keys:
            return []
        changes = self._changes
        own = {key: changes[key] for key in keys if key in changes} if changes else None
        if not own:
            return await self._read(keys, has_company)
        # The store computes the other changes.
        if not all("put" in change or "delete" in change for change in own.values()):
            return None
        unchanged = [key for key in keys if key not in own]
        if (results := await self._read(unchanged, has_company)) is None:
            return None
        others = iter(results)
        return [_as_found(own[key]) if key in own else next(others) for key in keys]

    async def name(self) -> TransactionName | None:
        key = self._session.changed_key
        if self._reservation.is_closed or not key or await self._read([]) is None:
            return None
        return TransactionName._of_cluster(self._reservation.start_ts(), key, self._session.origin)

    async def commit(self) -> int | None:
        session = self._session
        reservation = self._reservation
        was_closed = reservation.is_closed
        reservation.is_closed = True
        # A try that has read nothing takes a spare timestamp of the I/O thread, and so commits in
        # one round trip.
        if was_closed or not (start_ts := reservation.start_ts()):
            return None
        if not session.unsent:
            return start_ts
        read_keys = list(reservation.reads)
        size = session.buffered_bytes + sum(map(len, read_keys))
        if size > _COMMIT_BYTES_MAX or len(read_keys) > _READ_KEYS_MAX:
            return None
        home = reservation.home()
        assert home
        request = {
            "header": {"observedTs": home.cluster.latest_commit_ts},
            "origin": session.origin,
            "reservation": reservation.proof(),
            "readKeys": read_keys,
            "mutations": list(session.unsent),
            "strict": session.options["strict"],
            "serializable": session.options["serializable"],
        }
        session.start_ts = start_ts
        session.may_be_committed = True
        try:
            return home.cluster.note_commit(await self._commit(request, size))
        except PinionError as error:
            session.may_be_committed = isinstance(error, UndeterminedError)
            raise

    async def _commit(self, request: Struct, size: int) -> int:
        session = self._session
        process = os.getpid()
        try:
            return int((await self._send_commit(request, size))["committedTs"])
        except UndeterminedError as doubt:
            # The question of a forked child would bar the commit of its parent.
            if process != os.getpid():
                raise
            try:
                commit_ts = await self._run(session.find_out(doubt), session.deadline, _COMMIT)
            except UndeterminedError:
                raise
            except PinionError as refusal:
                raise doubt from refusal
            if not commit_ts:
                raise session.not_committed(doubt) from None
            return commit_ts

    async def _send_commit(self, request: Struct, size: int) -> Struct:
        session = self._session
        driver = self._drivers.current()
        # A commit waits for the keys that it has not read. The I/O thread queues a burst
        # of such commits by their keys, so that they do not take all calls of the loop.
        if not driver.is_busy() or self._changes.keys() <= self._reservation.reads.keys():
            # The size counts twice, so that the gate's bound stays below that of the store.
            end = session.deadline.end
            home = self._reservation.home()
            sent = driver.try_call("commit", request, _COMMIT, end, 2 * size, home)
            if answer := await sent:
                return answer
        return await driver.fall_back(session.commit_reserved(request), session.deadline, _COMMIT)

    async def _read(self, keys: list[bytes], has_company: bool = False) -> list[Struct] | None:
        """Reads keys from the snapshot, which it takes if there is none."""
        driver = self._drivers.current()
        if isinstance(driver, LoopDriver):
            if has_company or id(asyncio.current_task(driver.loop)) != self._task_id:
                return await self._read_in_company(driver, keys)
            await self._follow_first_read(driver)
        return await self._read_now(driver, keys)

    async def _read_in_company(self, driver: LoopDriver, keys: list[bytes]) -> list[Struct] | None:
        """Lets the loop's other steps start first. They may add keys, or hand the try over."""
        reservation = self._reservation
        if not reservation.start_ts():
            self._first_keys.update(dict.fromkeys(keys))
        await asyncio.sleep(0)
        await self._follow_first_read(driver)
        shared = list(self._first_keys)
        self._first_keys = {}
        if shared and not reservation.start_ts():
            # Such an error may be that of another step's key, so each step then asks for itself.
            with contextlib.suppress(InvalidArgumentError, PermissionDeniedError):
                if (results := await self._read_now(driver, shared)) is None:
                    return None
                self._first_found = dict(zip(shared, results, strict=True))
        found = self._first_found
        if found and not reservation.is_closed and all(key in found for key in keys):
            return [found[key] for key in keys]
        return await self._read_now(driver, keys)

    async def _follow_first_read(self, driver: LoopDriver) -> None:
        while driver in self._followers:
            waiter = driver.loop.create_future()
            self._followers[driver].append(waiter)
            await waiter

    async def _read_now(self, driver: Driver, keys: list[bytes]) -> list[Struct] | None:
        reservation = self._reservation
        if reservation.is_closed or len(reservation.reads) + len(keys) > _READ_KEYS_MAX:
            return None
        request: Struct = {"keys": keys, "fromReplica": self._session.options["fromReplica"]}
        try:
            if not (start_ts := reservation.start_ts()):
                answer = await self._reserve(driver, request)
            elif keys:
                request["readTs"] = start_ts
                request["origin"] = self._session.origin
                answer = await self._send_read(driver, request)
            else:
                return []
        except TimedOutError as error:
            # A read of the session may take longer than the store allows this one.
            if error.kind != "timedOut" or self._session.deadline.is_near():
                raise
            return None
        except TooOldError as error:
            # The store does not know that the snapshot is a transaction's, which may run again.
            error.retryable = True
            raise
        if not (answer and reservation.accept(keys, answer)):
            return None
        results: list[Struct] = answer["results"]
        return results

    async def _reserve(self, driver: Driver, request: Struct) -> Struct | None:
        """Makes the first read. At most a part of a loop's calls are such reads."""
        gate = driver.first_reads
        deadline = self._session.deadline
        place = deadline.place
        assert place
        self._followers[driver] = []
        try:
            while True:
                if gate.is_full:
                    await gate.wait(0, deadline.end)
                if place.try_enter():
                    break
                await self._run(place.wait(), deadline)
            generation = gate.enter(0)
            try:
                return await self._send_first_read(driver, request, place)
            finally:
                gate.leave(0, generation, deadline.end)
        finally:
            for waiter in self._followers.pop(driver, ()):
                # The garbage collector ends the calls of a closed loop.
                if not (waiter.done() or waiter.get_loop().is_closed()):
                    waiter.set_result(None)

    async def _send_first_read(
        self, driver: Driver, request: Struct, place: Place
    ) -> Struct | None:
        request["reserve"] = True
        try:
            answer = await self._send_read(driver, request, place)
        except PinionError as error:
            # The connection may have ended while it was idle. The function need not run again.
            if error._is_disconnected:
                return None
            raise
        self._session.origin = self._session.origin or cluster_of(answer).id
        return answer

    async def _send_read(
        self, driver: Driver, request: Struct, place: Place | None = None
    ) -> Struct:
        deadline = self._session.deadline
        if answer := await driver.try_call("get", request, _READ, deadline.end, place=place):
            return answer
        read = self._stores.try_call("get", request, _READ, deadline)
        return await driver.fall_back(read, deadline, _READ)


def _as_found(change: Struct) -> Struct:
    """Returns what a store would answer for a transaction's own put or delete."""
    return {"value": change.get("put"), "commitTs": 0}

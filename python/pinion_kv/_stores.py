"""Fail-over between a client's stores, and retries. The methods run on the I/O thread."""

from __future__ import annotations

import asyncio
import os
import weakref
from collections import defaultdict
from collections.abc import Collection, Coroutine, Iterable
from contextlib import ExitStack
from typing import Any

from ._admission import Admission
from ._answers import Effect, Struct
from ._channel import Standing
from ._connection import Connection
from ._credentials import Credentials
from ._deadline import Deadline, positive_seconds, set_timeout
from ._errors import (
    ClosedError,
    InvalidArgumentError,
    PermissionDeniedError,
    PinionError,
    TimedOutError,
    TlsError,
    UnavailableError,
)
from ._limit import RecentLimit
from ._network import Endpoint
from ._operations import size_of
from ._overflow import Overflow
from ._pool import Pool
from ._race import open_first, race
from ._stall import to_identity
from ._thread import call_soon, spawn

# The share of `failover_after` for which a store is tried alone: 0.25 s by default.
_HEAD_START_SHARE = 1 / 12
# A store reads no further call of a connection that has so many in flight.
_CONNECTION_CALLS_MAX = 1024


class Stores:
    """Uses one store until it fails, and then the next one of the list."""

    def __init__(
        self, addresses: str | Iterable[str], failover_after: float, credentials: Credentials
    ) -> None:
        self.pool = Pool()
        self.limit = RecentLimit()
        # A store orders only the commits of one connection. So each commit names the latest one.
        self.latest_commit_ts = 0
        self._credentials = credentials
        self._listed = addresses.split(",") if isinstance(addresses, str) else list(addresses)
        self._addresses = [_parse(address) for address in self._listed]
        if not self._addresses:
            raise InvalidArgumentError("a client needs the address of at least one store")
        self._failover_after = positive_seconds("failover_after", failover_after)
        self._current: Connection | None = None
        self._connections: weakref.WeakSet[Connection] = weakref.WeakSet()
        self._overflow = Overflow()
        self._connecting: _Attempt | None = None
        self._failures: dict[tuple[str, int], PinionError] = {}
        # By process: a forked child must not wait behind its parent's calls.
        self._admissions: defaultdict[int, Admission] = defaultdict(Admission)
        self._is_closed = False

    def close(self) -> None:
        """Refuses new calls, and has the connections closed. Any thread may call this."""
        self._is_closed = True
        self._retire()
        call_soon(self._close_connections)

    def others(self, first: str, skipped: int) -> Stores:
        """Returns the same stores with connections of their own.

        They begin with `first` if it is given, and go on `skipped` places after the present store.
        """
        if self._is_closed:
            raise ClosedError("the client is closed")
        others = Stores(self._listed, self._failover_after, self._credentials)
        # The present store is the last of the list.
        start = (skipped - 1) % len(self._addresses)
        others._addresses = self._addresses[start:] + self._addresses[:start]
        if first:
            others._addresses.insert(0, _parse(first))
        return others

    async def connection(self, deadline: Deadline, in_order: bool = False) -> Connection:
        """Returns a usable connection. Concurrent callers share one attempt to connect.

        Callers that are `in_order` get the same connection, even if it is crowded.
        """
        if self._connecting and self._connecting.is_waking():
            await self._connecting.follow_waiters()
        is_retry = False
        while not self._is_closed:
            if (main := self._current) and main.is_usable():
                if chosen := main if in_order else self._overflow.find(main):
                    return chosen
                if deadline.seconds_left() <= 0:
                    raise self.limit.late_in_line()
                await self._overflow.grow(main, self._new_connection, deadline)
                is_retry = False
                continue
            if is_retry and (refusal := self._refusal()):
                raise refusal
            if is_retry and not await deadline.back_off():
                failures = "; ".join(map(str, self._failures.values())) or "no answer in time"
                raise UnavailableError(f"cannot reach a store: {failures}")
            if not (self._connecting and self._connecting.is_running()):
                self._connecting = _Attempt(self._connect(deadline))
            await self._connecting.wait(deadline)
            is_retry = True
        raise ClosedError("the client is closed")

    async def call(
        self,
        target: str,
        method: str,
        request: Struct,
        effect: Effect,
        deadline: Deadline,
        in_order: bool = False,
    ) -> Struct:
        """Makes a call, and repeats it only after errors that say that nothing was changed."""
        while True:
            connection = await self.connection(deadline, in_order)
            in_order = False
            timed = request.copy()
            set_timeout(target, timed, deadline.seconds_left())
            try:
                return await connection.call(target, method, timed, effect, deadline)
            except PinionError as error:
                self.limit.note(error)
                if not (error.retryable and await deadline.back_off(error)):
                    raise

    async def take_over(
        self,
        target: str,
        method: str,
        request: Struct,
        effect: Effect,
        deadline: Deadline,
        refusal: PinionError | None,
        in_order: bool = False,
    ) -> Struct:
        """Makes a call for a driver that has no channel, or whose try has changed nothing."""
        if refusal:
            self.limit.note(refusal)
            await deadline.back_off(refusal)
        # A client that makes only one call needs only one connection.
        elif self._current and self._current.is_usable():
            self.pool.grow(self._current)
        return await self.call(target, method, request, effect, deadline, in_order)

    async def probe(self) -> Struct | None:
        """Returns the result of a `Probe` of the main connection."""
        try:
            # The callers in flight may be transactions that have made no call yet.
            main = await self.connection(Deadline(self._failover_after), in_order=True)
        except PinionError:
            return None
        if len(main.channel.questions.calls) >= _CONNECTION_CALLS_MAX:
            return {}
        return to_identity(await main.send("pinion", "identity", {}, Effect.READ))

    async def try_call(
        self, method: str, request: Struct, effect: Effect, deadline: Deadline
    ) -> Struct:
        """Sends a call of a first try once, for a driver that has no channel."""
        connection = await self.connection_for(request, deadline)
        set_timeout("txn", request, deadline.seconds_left())
        return await connection.call("txn", method, request, effect, deadline)

    async def connection_for(self, request: Struct, deadline: Deadline) -> Connection:
        """Returns the connection for a call of a first try."""
        if current := self._current:
            channel = current.channel
            if current.is_usable():
                self.pool.grow(current)
            # The next connection may lead to a store that does not know the reservation.
            elif not ("reserve" in request or channel.standing.is_retired):
                raise UnavailableError(f"{channel.name}: {channel.end_reason}")
        return await self.connection(deadline)

    def standing(self) -> Standing | None:
        """Returns what is known of the present store. Any thread may call this."""
        current = self._current
        return current.channel.standing if current else None

    def may_reserve(self) -> bool:
        """Returns False if the present store is too old for a `FirstTry`. Any thread may ask."""
        standing = self.standing()
        return not standing or standing.has_reservations

    async def turn(self, mutations: Collection[Struct], deadline: Deadline) -> ExitStack:
        """Admits a call that may wait for the keys of `mutations`. Its caller must hold no lock."""
        keys = (mutation["key"] for mutation in mutations if "key" in mutation)
        size = sum(map(size_of, mutations))
        try:
            return await self._admissions[os.getpid()].turn(keys, size, deadline)
        except TimedOutError:
            raise self.limit.late_in_line() from None

    def may_have_limit(self) -> bool:
        """Only users have limits. Any thread may call this."""
        return self._credentials.has_identity()

    async def has_limit(self, deadline: Deadline) -> bool:
        """Asks whether the client's user has a limit on its calls or bytes a second."""
        identity = await self.call("pinion", "identity", {}, Effect.READ, deadline)
        return bool(identity["callsPerSecond"] or identity["bytesPerSecond"])

    async def atomic_write(self, mutations: list[Struct], deadline: Deadline) -> int:
        request = {"header": {"observedTs": self.latest_commit_ts}, "mutations": mutations}
        with await self.turn(mutations, deadline):
            answer = await self.call("txn", "atomicWrite", request, Effect.COMMIT, deadline)
        return self.note_commit(answer["committedTs"])

    def note_commit(self, commit_ts: int) -> int:
        """Returns its argument. Any thread may call this."""
        # Unlike a call of `max`, these lines do not let another thread in between.
        if commit_ts > self.latest_commit_ts:  # noqa: PLR1730
            self.latest_commit_ts = commit_ts
        return commit_ts

    def _retire(self) -> None:
        if current := self._current:
            current.channel.standing.is_retired = True

    def _close_connections(self) -> None:
        for connection in self._connections:
            connection.close("the client is closed")
        self.pool.close("the client is closed")

    def _refusal(self) -> PinionError | None:
        """Returns the error of the latest attempt to connect, if another one would not help."""
        failures = [self._failures.get(address) for address in self._addresses]
        for failure in failures:
            if isinstance(failure, PermissionDeniedError):
                return PermissionDeniedError(str(failure))
        if all(isinstance(failure, TlsError) for failure in failures):
            return TlsError("; ".join(dict.fromkeys(map(str, failures))))
        return None

    async def _connect(self, deadline: Deadline) -> None:
        """Tries each address once."""
        self._failures = {
            address: failure for address, failure in self._failures.items() if failure.retryable
        }
        # Even the last address gets more than half of the caller's time.
        turn = deadline.seconds_left() / (2 * len(self._addresses) + 1)
        head_start = min(self._failover_after * _HEAD_START_SHARE, turn)
        addresses = self._addresses
        # A store closes this thread's connection when it is idle. If a loop then had to change
        # its channel, new calls could overtake those in flight. A first try can be handed over
        # only at the store of its reservation. The present store is the last.
        if self.pool.has_usable():
            addresses = addresses[-1:] + addresses[:-1]
        if won := await race(addresses, lambda it: self._open(it, head_start), head_start):
            address, connection = won
            previous = self._current if self.pool.serves_a_loop() else None
            if not (previous and connection.inherit_standing(previous)):
                self._retire()
            self._current = connection
            self._current.spares.order()
            following = self._addresses.index(address) + 1
            self._addresses = self._addresses[following:] + self._addresses[:following]
            self._failures.clear()

    async def _open(self, address: tuple[str, int], head_start: float) -> Connection | None:
        if self._is_closed:
            return None
        opened = await open_first(*address, self._failover_after, self._new_connection, head_start)
        if isinstance(opened, PinionError):
            self._failures[address] = opened
            return None
        if self._is_closed:
            opened.close()
        return opened if opened.is_usable() else None

    def _new_connection(self, endpoint: Endpoint) -> Connection:
        connection = Connection(endpoint, self._failover_after, self._credentials)
        self._connections.add(connection)
        return connection


class _Attempt:
    """An attempt to connect. Its waiters go on in the order of their arrival."""

    def __init__(self, connect: Coroutine[Any, Any, None]) -> None:
        # The keys are an ordered set. A waiter removes its event when it runs again.
        self._waiters: dict[asyncio.Event, None] = {}
        self._followers = 0
        self._task = spawn(self._run(connect))

    def is_running(self) -> bool:
        # After a fork the task belongs to the parent's loop.
        return not self._task.done() and self._task.get_loop() is asyncio.get_running_loop()

    def is_waking(self) -> bool:
        """Returns whether the attempt has ended, and some of its callers have yet to run."""
        return bool(self._waiters or self._followers) and self._task.done()

    async def wait(self, deadline: Deadline) -> None:
        """Waits for the end of the attempt or for the deadline."""
        woken = asyncio.Event()
        timer = asyncio.get_running_loop().call_later(deadline.seconds_left(), woken.set)
        self._waiters[woken] = None
        try:
            await woken.wait()
        finally:
            del self._waiters[woken]
            timer.cancel()
        if self._task.done():
            self._task.result()

    async def follow_waiters(self) -> None:
        """Lets the earlier callers run first. All of them are in the loop's queue."""
        self._followers += 1
        try:
            await asyncio.sleep(0)
        finally:
            self._followers -= 1

    async def _run(self, connect: Coroutine[Any, Any, None]) -> None:
        try:
            await connect
        finally:
            for woken in self._waiters:
                woken.set()


def _parse(address: str) -> tuple[str, int]:
    host, _, port = str(address).strip().rpartition(":")
    if not host or "/" in host or not port.isdecimal() or not 0 < int(port) < 2**16:
        raise InvalidArgumentError(f"{address!r} is not an address of the form HOST:PORT")
    return host.strip("[]"), int(port)

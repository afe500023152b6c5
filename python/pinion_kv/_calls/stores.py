"""A client's calls to its stores, with their retries. The methods run on the I/O thread."""

from __future__ import annotations

import asyncio
import os
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection
from contextlib import ExitStack

from .._backpressure.admission import Admission
from .._backpressure.key_pauses import KeyPauses
from .._backpressure.large_writes import LARGE_BYTES_MIN, LargeWrites
from .._backpressure.rate_limit import RecentLimit
from .._backpressure.stall import to_identity
from .._backpressure.tries import Tries
from .._cluster.failover import Failover
from .._cluster.identity import cluster_of
from .._cluster.search import Connector
from .._cluster.spare import SpareConnection
from .._cluster.store_state import StoreState
from .._errors import PinionError, TimedOutError, UnavailableError
from .._kv.operations import size_of
from .._rpc.wire import Struct
from .._runtime.thread import spawn
from .._transport.connection import Connection
from .._transport.pool import Pool
from .deadline import Deadline, set_timeout
from .retry import Effect

# A store reads no further call of a connection that has so many in flight.
_CONNECTION_CALLS_MAX = 1024


class Stores:
    """Sends calls to the store of its `Failover`."""

    def __init__(self, connector: Connector, timeout: float, discovers: bool) -> None:
        self.connector = connector
        self.pool = Pool()
        self.limit = RecentLimit()
        self.failover = Failover(connector, self.pool, self.limit, timeout, discovers)
        self.standby = SpareConnection(self.failover, connector, self.limit)
        self.connection = self.failover.connection
        self.store_state = self.failover.store_state
        self.close = self.failover.close
        self.pauses = self.failover.pauses
        self.key_pauses = KeyPauses()
        # By process: a forked child must not wait behind its parent's calls.
        self._admissions: defaultdict[int, Admission] = defaultdict(Admission)
        self._large_writes: dict[int, LargeWrites] = {}

    @property
    def _current(self) -> Connection | None:
        return self.failover.current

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
            if effect is Effect.COMMIT:
                timed["header"]["observedTs"] = (
                    connection.channel.store_state.cluster.latest_commit_ts
                )
            try:
                return await connection.call(target, method, timed, effect, deadline)
            except PinionError as error:
                self.limit.note(error)
                if error._is_overload or not (error.retryable and await deadline.back_off(error)):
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

    async def write_in_turn(
        self, method: str, request: Struct, effect: Effect, deadline: Deadline, size: int
    ) -> Struct:
        """Makes a large write, raw or atomic, when the I/O thread's window has room for it.

        The result is empty if a pause then holds an atomic write back.
        """
        if (queue := self._large_writes.get(os.getpid())) is None:
            queue = LargeWrites(asyncio.get_running_loop(), self.limit, self._start_probe)
            self._large_writes[os.getpid()] = queue
        target = "txn" if effect is Effect.COMMIT else "raw"

        async def send(tries: Tries | None) -> Struct:
            if deadline.place and not deadline.place.try_enter():
                return {}
            return await self.call(target, method, request, effect, deadline.with_tries(tries))

        return await queue.run((), size, deadline.end, send)

    def _start_probe(self, tell: Callable[[Struct | None], None]) -> None:
        async def ask() -> None:
            tell(await self.probe())

        spawn(ask())

    async def probe(self) -> Struct | None:
        """Returns the result of a `Probe` of the main connection."""
        try:
            # The callers in flight may be transactions that have made no call yet.
            main = await self.failover.main(Deadline(self.connector.failover_after))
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

    async def connection_at(self, home: StoreState | None, deadline: Deadline) -> Connection:
        """Returns a connection to the store of a reservation, unless that has failed."""
        former = home.former if home else None
        return (former and await former.connection(deadline)) or await self.connection(deadline)

    async def connection_for(
        self, request: Struct, deadline: Deadline, home: StoreState | None = None
    ) -> Connection:
        """Returns the connection for a call of a first try. Its commit needs its `home`."""
        if home and home.former:
            return await self.connection_at(home, deadline)
        if current := self._current:
            channel = current.channel
            if current.is_usable():
                self.pool.grow(current)
            # The next connection may lead to a store that does not know the reservation.
            elif not ("reserve" in request or channel.store_state.is_retired):
                raise UnavailableError(f"{channel.name}: {channel.end_reason}")
        return await self.connection(deadline)

    def acquire(self, mutations: Collection[Struct], deadline: Deadline) -> Awaitable[ExitStack]:
        """Admits a call that may wait for the keys of `mutations`. Its caller must hold no lock."""
        return self._admit(mutations, sum(map(size_of, mutations)), deadline)

    async def _admit(
        self, mutations: Collection[Struct], size: int, deadline: Deadline
    ) -> ExitStack:
        place = deadline.place
        while True:
            keys = (mutation["key"] for mutation in mutations if "key" in mutation)
            try:
                permit = await self._admissions[os.getpid()].acquire(keys, size, deadline)
            except TimedOutError:
                raise self.limit.late_in_queue() from None
            if not place or place.try_enter():
                return permit
            permit.close()
            await place.wait()

    def may_have_limit(self) -> bool:
        """Only users have limits. Any thread may call this."""
        return self.connector.credentials.has_identity()

    async def has_limit(self, deadline: Deadline) -> bool:
        """Asks whether the client's user has a limit on its calls or bytes a second."""
        identity = await self.call("pinion", "identity", {}, Effect.READ, deadline)
        return bool(identity["callsPerSecond"] or identity["bytesPerSecond"])

    async def atomic_write(self, mutations: list[Struct], deadline: Deadline) -> int:
        """The deadline must have a place, which the caller leaves afterwards."""
        assert deadline.place
        request = {"mutations": mutations}
        if (size := sum(map(size_of, mutations))) >= LARGE_BYTES_MIN:
            turn = ("atomicWrite", request, Effect.COMMIT, deadline, size)
            while not (answer := await self.write_in_turn(*turn)):
                await deadline.place.wait()
        else:
            with await self._admit(mutations, size, deadline):
                answer = await self.call("txn", "atomicWrite", request, Effect.COMMIT, deadline)
        return cluster_of(answer).note_commit(answer["committedTs"])

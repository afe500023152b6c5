"""The store that a client uses, as "Choosing a store" in tests/clients/rules.md says.

The methods run on the I/O thread. All connections to the present store share one `StoreState`. So
when the client leaves the store, the pool's channels and the overflow connections follow.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable

from .._backpressure.pause import Pauses
from .._backpressure.rate_limit import RecentLimit
from .._calls.deadline import Deadline
from .._errors import ClosedError, PinionError, UnavailableError
from .._runtime.notices import notify
from .._runtime.thread import call_soon
from .._transport.connection import Connection
from .._transport.overflow import Overflow
from .._transport.pool import Pool
from .attempt import Attempt
from .endpoints import Candidate
from .failback import Failback
from .former_store import FormerStore
from .identity import ClusterAwayError
from .rescue import Rescue
from .search import Connector, Search
from .store_state import TIMEOUT, StoreState

_CLOSED = "the client is closed"
# After a short stay at each endpoint, the client stays for a while despite `notLeader`.
_SHORT_STAY_SECONDS = 2.0
_STAY_SECONDS_MIN = 0.5
# Timeouts make it leave an endpoint at most once in this time. The store may be overloaded, and the
# new connections of many clients would then take all its time.
_PATIENT_SECONDS = 10.0
# A move holds ordered calls back for so long at most, or for this share of their time.
_DRAIN_SECONDS_MAX = 0.25
_DRAIN_SHARE_MAX = 1 / 4
_DRAIN_CHECK_SECONDS = 0.002
# In a longer gap between two searches, the client's cluster may have served.
_SEARCH_GAP_SECONDS_MAX = 1.0


class Failover:
    """`timeout` is how long the client's cluster may be away before it may follow another."""

    def __init__(
        self, connector: Connector, pool: Pool, limit: RecentLimit, timeout: float, discovers: bool
    ) -> None:
        self.current: Connection | None = None
        # Runs when the client has followed another cluster.
        self.on_follow: Callable[[], None] = lambda: None
        self.pauses = Pauses()
        self._connector = connector
        self._pool = pool
        self._limit = limit
        self._timeout = timeout
        self._overflow = Overflow()
        self._rescue = Rescue(self, connector, limit)
        self._failback = Failback(self, connector, discovers)
        self._connecting: Attempt | None = None
        self._search: Search | None = None
        # The latest search before that one in which an endpoint has failed.
        self._earlier_search: Search | None = None
        # While a move waits for the ordered calls in flight, the time at which it gives up.
        self._drain_until = 0.0
        self._arrived_at = 0.0
        self._short_stays = 0
        # By the label of a connection, until when timeouts are no reason to leave it.
        self._patient_until: dict[str, float] = {}
        # For how long searches have met no store of the cluster, and the end of the last one.
        self._away_seconds = 0.0
        self._away_at = 0.0

    def close(self) -> None:
        """Refuses new calls, and has the connections closed. Any thread may call this."""
        self._connector.is_closed = True
        self.pauses.is_closed = True
        if store_state := self.store_state():
            store_state.retire(_CLOSED)
        call_soon(lambda: self._close_connections(_CLOSED))

    def store_state(self) -> StoreState | None:
        """Returns what is known of the present store. Any thread may call this."""
        current = self.current
        return current.channel.store_state if current else None

    async def main(self, deadline: Deadline) -> Connection:
        """Returns the first connection to the present store, even if it is crowded."""
        return await self.connection(deadline, in_order=True)

    async def connection(self, deadline: Deadline, in_order: bool = False) -> Connection:
        """Returns a usable connection. Concurrent callers share one attempt to connect.

        Callers that are `in_order` get the same connection, even if it is crowded.
        """
        if self._connecting and self._connecting.is_waking():
            await self._connecting.follow_waiters()
        if in_order and self._drain_until:
            await self._wait_for_move(deadline)
        is_retry = False
        while not self._connector.is_closed:
            if (main := self.current) and main.is_usable():
                if chosen := main if in_order else self._overflow.find(main):
                    return chosen
                if deadline.seconds_left() <= 0:
                    raise self._limit.late_in_queue()
                await self._overflow.grow(main, self._connector.new_connection, deadline)
                is_retry = False
                continue
            if is_retry and self._search and (refusal := self._search.refusal()):
                raise refusal
            if is_retry and not await deadline.back_off():
                raise self._unreachable()
            if not (self._connecting and self._connecting.is_running()):
                self._connecting = Attempt(self._connect(deadline))
            await self._connecting.wait(deadline)
            is_retry = True
        raise ClosedError(_CLOSED)

    def has_connected(self) -> bool:
        """Returns whether the client has ever reached its cluster. Any thread may call this."""
        return self.current is not None

    def adopt(self, connection: Connection) -> None:
        """Makes a new connection the main one, after the failure or the end of the last."""
        if not self._may_use(connection):
            connection.close()
            return
        previous = self.current
        if previous and self._keeps_store_state(previous, connection):
            self._set_current(connection)
            return
        if previous:
            self._leave(previous, connection)
        self._arrive(connection)

    async def move(self, previous: Connection, connection: Connection) -> bool:
        """Leaves a healthy store. Returns False if that would change the order of calls."""
        if self._connecting and (self._connecting.is_running() or self._connecting.is_waking()):
            return False
        self._drain_until = time.monotonic() + _DRAIN_SECONDS_MAX
        self._connecting = Attempt(self._move(previous, connection))
        await self._connecting.wait()
        return self.current is connection

    def follow(self, cluster_id: int) -> None:
        """Changes to another cluster, and ends all that belongs to the present one."""
        connector = self._connector
        change = f"from cluster {connector.cluster.id:016x} to {cluster_id:016x}"
        reason = f"the client has changed {change}"
        connector.cluster = connector.cluster.successor(cluster_id)
        connector.order.learn([])
        self._away_seconds = 0.0
        if store_state := self.store_state():
            store_state.retire(reason)
        self._close_connections(reason)
        notify("cluster_changed", reason)
        self.on_follow()

    def _unreachable(self) -> PinionError:
        """Returns the error of a call whose time is over. The last search may be incomplete."""
        searches = [each for each in (self._search, self._earlier_search) if each]
        foreign = next(filter(Search.has_met_only_others, searches), None)
        if foreign and not (searches[0].has_met_own or self._connector.cluster.may_follow):
            return ClusterAwayError(f"only stores of another cluster answer: {foreign.failures()}")
        failures = next(filter(None, map(Search.failures, searches)), "no answer in time")
        return UnavailableError(f"cannot reach a store: {failures}")

    async def _connect(self, deadline: Deadline) -> None:
        """Tries each endpoint once, and once more if the cluster was replaced."""
        previous = self.current
        while True:
            if self._search and self._search.failures():
                self._earlier_search = self._search
            search = self._search = Search(self._connector, deadline.seconds_left())
            found = await self._find(search, previous)
            # A rescue may have been faster.
            if self.current and self.current.is_usable():
                if found:
                    found.close()
            elif found:
                self.adopt(found)
            elif cluster_id := search.other_cluster(self._count_away(search) >= self._timeout):
                self.follow(cluster_id)
                continue
            return

    async def _find(self, search: Search, previous: Connection | None) -> Connection | None:
        if not previous or previous.channel.store_state.cluster is not self._connector.cluster:
            return await search.anywhere()
        if previous.channel.store_state.is_retired:
            return await search.anywhere(after=previous)
        # A store closes this thread's connection when it is idle. If a loop then had to change
        # its channel, new calls could overtake those in flight. A first try can be handed over
        # only at the store of its reservation.
        return await search.anywhere(first=Candidate.of(previous.endpoint), after=previous)

    def _count_away(self, search: Search) -> float:
        """Returns for how long the client has tried to reach its cluster."""
        now = time.monotonic()
        since = search.began
        if self._away_seconds:
            since = max(self._away_at, since - _SEARCH_GAP_SECONDS_MAX)
        self._away_seconds = 0.0 if search.has_met_own else self._away_seconds + now - since
        self._away_at = now
        return self._away_seconds

    async def _wait_for_move(self, deadline: Deadline) -> None:
        # A forked child has no task for its parent's move.
        if self._connecting and self._connecting.is_running():
            latest = time.monotonic() + deadline.seconds_left() * _DRAIN_SHARE_MAX
            self._drain_until = min(self._drain_until, latest)
            await self._connecting.wait(deadline)

    async def _move(self, previous: Connection, connection: Connection) -> None:
        channel = previous.channel
        while channel.has_raw_calls() and time.monotonic() < self._drain_until:
            await asyncio.sleep(_DRAIN_CHECK_SECONDS)
        self._drain_until = 0.0
        store_state = channel.store_state
        is_unchanged = self.current is previous and not store_state.is_retired
        if is_unchanged and self._may_use(connection) and not channel.has_raw_calls():
            store_state.former = FormerStore(self._connector, previous)
            store_state.is_retired = True
            self._short_stays = 0
            self._arrive(connection)
            text = f"moved from {previous.label} to {connection.label}, which the client prefers"
            notify("move", text, connection.label)

    def _may_use(self, connection: Connection) -> bool:
        cluster = self._connector.cluster
        is_own = connection.channel.store_state.cluster is cluster
        is_usable = connection.is_usable() and not self._connector.is_closed
        return is_own and is_usable and cluster.admits(connection.cluster_id)

    def _keeps_store_state(self, previous: Connection, connection: Connection) -> bool:
        is_healthy = not previous.channel.store_state.is_retired
        return is_healthy and self._pool.serves_a_loop() and connection.inherit_state(previous)

    def _leave(self, previous: Connection, connection: Connection) -> None:
        store_state = previous.channel.store_state
        has_failed = store_state.is_retired or previous.endpoint != connection.endpoint
        store_state.retire(previous.channel.end_reason)
        if not has_failed or store_state.cluster is not self._connector.cluster:
            return
        now = time.monotonic()
        self._patient_until = {key: end for key, end in self._patient_until.items() if now < end}
        if store_state.failure == TIMEOUT:
            self._patient_until[previous.label] = now + _PATIENT_SECONDS
        is_short = now - self._arrived_at < _SHORT_STAY_SECONDS
        self._short_stays = self._short_stays + 1 if is_short else 0
        if self._short_stays >= self._connector.order.count():
            connection.channel.store_state.stays_until = now + _STAY_SECONDS_MIN
        self._failback.note_failover()
        text = f"failed over from {previous.label} to {connection.label}: {store_state.failure}"
        notify("failover", text, connection.label)

    def _arrive(self, connection: Connection) -> None:
        store_state = connection.channel.store_state
        store_state.rescue = self._rescue.request
        store_state.patient_until = self._patient_until.get(connection.label, 0.0)
        store_state.cluster.id = store_state.cluster.id or connection.cluster_id
        self._arrived_at = time.monotonic()
        self._set_current(connection)
        self._pool.close_retired()

    def _set_current(self, connection: Connection) -> None:
        self.current = connection
        self.pauses.note_main(connection.channel, connection.label)
        self._search = None
        self._earlier_search = None
        self._away_seconds = 0.0
        self._drain_until = 0.0
        connection.spare_timestamps.order()
        self._failback.start()

    def _close_connections(self, reason: str) -> None:
        self._failback.stop()
        self.pauses.wake_all()
        for connection in list(self._connector.connections):
            connection.close(reason)
        self._pool.close(reason)

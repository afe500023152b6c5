"""Answers the requests of silent channels with one search at a time, on the I/O thread."""

from __future__ import annotations

import asyncio
import functools
from typing import TYPE_CHECKING

from .._backpressure.rate_limit import RecentLimit
from .._runtime.thread import call_soon, is_running, spawn
from .health_check import RescueRequest, silence
from .search import Connector, Search

if TYPE_CHECKING:
    from .failover import Failover


class Rescue:
    """A request is granted once the client has left its store for a connection that serves."""

    def __init__(self, failover: Failover, connector: Connector, limit: RecentLimit) -> None:
        self._failover = failover
        self._connector = connector
        self._limit = limit
        self._requests: list[RescueRequest] = []
        self._task: asyncio.Task[None] | None = None

    def request(self, request: RescueRequest) -> None:
        """Any thread may call this."""
        call_soon(functools.partial(self._add, request))

    def _add(self, request: RescueRequest) -> None:
        if not is_running(self._task):
            self._requests = []
            self._task = spawn(self._run())
        self._requests.append(request)

    async def _run(self) -> None:
        has_way = False
        try:
            # The store may be silent because the user's limit holds its calls back.
            has_way = not self._limit.is_recent() and await self._find_way()
        finally:
            for request in self._requests:
                request.is_granted = has_way and request.store_state.is_retired
            self._requests = []

    async def _find_way(self) -> bool:
        failover = self._failover
        current = failover.current
        assert current
        store_state = current.channel.store_state
        has_left = all(request.store_state is not store_state for request in self._requests)
        if has_left and current.is_usable() and await current.serves():
            return True
        search = Search(self._connector, needs_probe=True)
        found = await search.anywhere(after=current)
        has_moved = (
            failover.current is not None and failover.current.channel.store_state is not store_state
        )
        if has_moved or not any(request.is_open() for request in self._requests):
            if found:
                found.close()
            return has_moved and found is not None
        if cluster_id := search.other_cluster(is_own_lost=False):
            failover.follow(cluster_id)
        # The calls are sent again in both cases, and a refusal then reaches their callers.
        elif found or search.refusal():
            store_state.retire(silence(self._connector.failover_after))
            if found:
                failover.adopt(found)
            return True
        return False

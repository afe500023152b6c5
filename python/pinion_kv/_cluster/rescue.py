"""Answers the pleas of silent channels with one search at a time, on the I/O thread."""

from __future__ import annotations

import asyncio
import functools
from typing import TYPE_CHECKING

from .._backpressure.rate_limit import RecentLimit
from .._runtime.thread import call_soon, is_running, spawn
from .health_check import Plea, silence
from .search import Connector, Search

if TYPE_CHECKING:
    from .failover import Choice


class Rescue:
    """A plea is granted once the client has left its store for a connection that serves."""

    def __init__(self, choice: Choice, connector: Connector, limit: RecentLimit) -> None:
        self._choice = choice
        self._connector = connector
        self._limit = limit
        self._pleas: list[Plea] = []
        self._task: asyncio.Task[None] | None = None

    def plead(self, plea: Plea) -> None:
        """Any thread may call this."""
        call_soon(functools.partial(self._add, plea))

    def _add(self, plea: Plea) -> None:
        if not is_running(self._task):
            self._pleas = []
            self._task = spawn(self._run())
        self._pleas.append(plea)

    async def _run(self) -> None:
        has_way = False
        try:
            # The store may be silent because the user's limit holds its calls back.
            has_way = not self._limit.is_recent() and await self._find_way()
        finally:
            for plea in self._pleas:
                plea.is_granted = has_way and plea.standing.is_retired
            self._pleas = []

    async def _find_way(self) -> bool:
        choice = self._choice
        current = choice.current
        assert current
        standing = current.channel.standing
        has_left = all(plea.standing is not standing for plea in self._pleas)
        if has_left and current.is_usable() and await current.serves():
            return True
        search = Search(self._connector, needs_probe=True)
        found = await search.anywhere(after=current)
        has_moved = choice.current is not None and choice.current.channel.standing is not standing
        if has_moved or not any(plea.is_open() for plea in self._pleas):
            if found:
                found.close()
            return has_moved and found is not None
        if cluster_id := search.other_cluster(is_own_lost=False):
            choice.follow(cluster_id)
        # The calls are sent again in both cases, and a refusal then reaches their callers.
        elif found or search.refusal():
            standing.retire(silence(self._connector.failover_after))
            if found:
                choice.adopt(found)
            return True
        return False

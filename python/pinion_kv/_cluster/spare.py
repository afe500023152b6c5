"""A spare connection for calls that may be repeated. All this runs on the I/O thread.

A slow call is sent again on it, while the first request stays open: a hedged request (Dean and
Barroso, "The Tail at Scale"). The spare connection also passes the client's own uploads.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, TypeVar

from .._backpressure.rate_limit import RecentLimit
from .._calls.deadline import Deadline
from .._errors import ClosedError, UnavailableError
from .._runtime.thread import is_running, spawn
from .._transport.connection import Connection
from .failover import Failover
from .search import Connector, Search
from .store_state import StoreState

T = TypeVar("T")
Connect = Callable[[Deadline], Awaitable[Connection]]

_IDLE_CHECK_SECONDS = 10.0
# The stores may all refuse calls or connections, and must not get a storm of new ones.
_PAUSE_SECONDS = 0.25


class SpareConnection:
    """It leads to another endpoint than the main connection, if there is one."""

    def __init__(self, failover: Failover, connector: Connector, limit: RecentLimit) -> None:
        self._failover = failover
        self._connector = connector
        self._limit = limit
        self._connection: Connection | None = None
        # The store state of the main connection when the spare one was opened.
        self._beside: StoreState | None = None
        self._opening: asyncio.Task[None] | None = None

    async def hedge(
        self,
        ask: Callable[[Connect], Coroutine[Any, Any, T]],
        patience: float,
        keeps_second: bool = False,
    ) -> T:
        """Runs `ask`, and after `patience` also on the spare connection. Returns the first result.

        Only the errors of the first run count. With `keeps_second`, the second one always goes on.
        """
        first = _spawn_quietly(ask(self._failover.connection))
        second: asyncio.Task[T] | None = None
        try:
            await asyncio.wait([first], timeout=patience)
            if not first.done() and self._failover.current and not self._limit.is_recent():
                second = _spawn_quietly(ask(self._connect))
                await asyncio.wait([first, second], return_when=asyncio.FIRST_COMPLETED)
                if second.done() and not first.done() and not second.exception():
                    return second.result()
            return await first
        finally:
            first.cancel()
            if second and not keeps_second:
                second.cancel()
            # An error's traceback has this frame, which must not refer to the error.
            del first, second

    async def _connect(self, deadline: Deadline) -> Connection:
        if self._connector.is_closed:
            raise ClosedError("the client is closed")
        if self._connection and self._beside is not self._failover.store_state():
            self._connection.channel.store_state.retire("the client has moved")
            self._connection = None
        if not (self._connection and self._connection.is_usable()):
            if not (self._opening and is_running(self._opening)):
                self._opening = spawn(self._open(deadline))
            await asyncio.wait([self._opening], timeout=deadline.seconds_left())
        if self._connection and self._connection.is_usable():
            return self._connection
        raise UnavailableError("cannot open a spare connection")

    async def _open(self, deadline: Deadline) -> None:
        beside = self._failover.store_state()
        after = self._failover.current
        if self._connection and self._connection.channel.store_state.failure:
            after = self._connection
            await asyncio.sleep(_PAUSE_SECONDS)
        if found := await Search(self._connector, deadline.seconds_left()).anywhere(after=after):
            self._connection = found
            self._beside = beside
            spawn(_close_when_idle(found))
        else:
            await asyncio.sleep(_PAUSE_SECONDS)


def _spawn_quietly(work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    """asyncio logs an exception that nobody has asked for."""
    task = spawn(work)
    task.add_done_callback(lambda done: done.cancelled() or done.exception())
    return task


async def _close_when_idle(connection: Connection) -> None:
    channel = connection.channel
    seen = None
    while channel.is_open and (channel.is_needed() or seen != channel.store_state.last_deadline):
        seen = channel.store_state.last_deadline
        await asyncio.sleep(_IDLE_CHECK_SECONDS)
    connection.close()

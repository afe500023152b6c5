"""Further connections of the I/O thread to its store. The methods run on that thread.

A store bounds the calls and the transactions of each connection. Watches, open transactions and
calls for a lost range may wait for long, so they must not fill the only connection.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections.abc import Callable

from .._calls.deadline import Deadline
from .._errors import PinionError
from .._runtime.thread import spawn
from .connection import Connection
from .network import Endpoint

# Half of what a store takes. Transactions that have begun need capacity for their calls.
_LOAD_MAX = 512
_CONNECTIONS_MAX = 32
# A store may refuse more connections, or the process may lack descriptors.
_PAUSE_SECONDS_AFTER_FAILURE = 1.0
_IDLE_CHECK_SECONDS = 10.0

_Factory = Callable[[Endpoint], Connection]


class Overflow:
    """The connections share the store state of the main one, and so are retired with it."""

    def __init__(self) -> None:
        self._connections: list[Connection] = []
        self._opening: asyncio.Task[None] | None = None
        self._waiters = 0
        self._paused_until = 0.0

    def find(self, main: Connection) -> Connection | None:
        """Returns the connection for a call, or None if the caller should wait for `grow`."""
        if main.load() < _LOAD_MAX:
            return main
        self._connections = [each for each in self._connections if each.is_usable()]
        for connection in self._connections:
            if connection.load() < _LOAD_MAX:
                return connection
        if len(self._connections) >= _CONNECTIONS_MAX or time.monotonic() < self._paused_until:
            return main
        return None

    async def grow(self, main: Connection, new: _Factory, deadline: Deadline) -> None:
        """Waits for an attempt to open connections for all waiters, or for the deadline."""
        task = self._opening
        # After a fork the task belongs to the parent's loop.
        if not task or task.done() or task.get_loop() is not asyncio.get_running_loop():
            task = self._opening = spawn(self._open_all(main, new))
        self._waiters += 1
        try:
            await asyncio.wait([task], timeout=deadline.seconds_left())
        finally:
            self._waiters -= 1

    async def _open_all(self, main: Connection, new: _Factory) -> None:
        wanted = math.ceil(self._waiters / _LOAD_MAX)
        count = min(wanted, _CONNECTIONS_MAX - len(self._connections))
        await asyncio.gather(*(self._open(main, new(main.endpoint)) for _ in range(count)))

    async def _open(self, main: Connection, connection: Connection) -> None:
        with contextlib.suppress(PinionError):
            await connection.open()
        if not connection.is_usable():
            connection.close()
            self._paused_until = time.monotonic() + _PAUSE_SECONDS_AFTER_FAILURE
            return
        connection.inherit_state(main)
        self._connections.append(connection)
        spawn(_close_when_idle(connection))


async def _close_when_idle(connection: Connection) -> None:
    await asyncio.sleep(_IDLE_CHECK_SECONDS)
    while connection.channel.is_open and connection.load():
        await asyncio.sleep(_IDLE_CHECK_SECONDS)
    connection.close()

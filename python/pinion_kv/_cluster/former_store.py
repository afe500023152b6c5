"""The way back to a store that the client has left without a failure. Runs on the I/O thread.

Only the store that has reserved a first try's timestamp can commit it. Nothing counts the first
tries, so the old connection closes when it is idle, and a late one opens another.
"""

from __future__ import annotations

import asyncio
import contextlib

from .._calls.deadline import Deadline
from .._errors import PinionError
from .._runtime.thread import is_running, spawn
from .._transport.connection import Connection
from .search import Connector


class FormerStore:
    def __init__(self, connector: Connector, connection: Connection) -> None:
        self._connector = connector
        self._connection = connection
        self._opening: asyncio.Task[None] | None = None

    async def connection(self, deadline: Deadline) -> Connection | None:
        """Returns an open connection, or None if the store cannot be reached."""
        if not self._connection.channel.is_open and not self._connector.is_closed:
            if not (self._opening and is_running(self._opening)):
                self._opening = spawn(self._open())
            await asyncio.wait([self._opening], timeout=deadline.seconds_left())
        return self._connection if self._connection.channel.is_open else None

    async def _open(self) -> None:
        previous = self._connection
        store_state = previous.channel.store_state
        connection = self._connector.new_connection(previous.endpoint)
        with contextlib.suppress(PinionError):
            await connection.open()
        is_own = store_state.cluster is self._connector.cluster and not self._connector.is_closed
        if is_own and connection.is_usable() and connection.inherit_state(previous):
            self._connection = connection
        else:
            connection.close()
            store_state.retire("the store cannot be reached")

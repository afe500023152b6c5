"""The channels that callers drive themselves. They lead to the store that the I/O thread uses.

The I/O thread opens them. A caller takes one with a single `pop`, and then has it alone. So a
signal handler or a finalizer that interrupts the caller gets another channel, or none.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
import weakref

from .._calls.retry import Effect
from .._errors import PinionError
from .._runtime.thread import spawn
from .channel import Channel
from .connection import Connection

# Further threads and loops share the I/O thread's connection.
_CHANNELS_MAX = 16
# A store may refuse more connections, or the process may lack descriptors.
_PAUSE_SECONDS_AFTER_FAILURE = 1.0
# Counting the channels is too slow for each call of the threads that find none.
_PAUSE_SECONDS_WHEN_FULL = 0.05


class Pool:
    def __init__(self) -> None:
        self._idle: list[Channel] = []
        self._channels: weakref.WeakSet[Channel] = weakref.WeakSet()
        self._opening: asyncio.Task[None] | None = None
        self._full_until = 0.0

    def has_idle(self) -> bool:
        """Returns whether `take` would find a channel now. Any thread may call this."""
        return any(channel.is_usable() for channel in self._idle.copy())

    def has_usable(self) -> bool:
        """Returns whether a channel is usable, idle or not. Runs on the I/O thread."""
        return any(channel.is_usable() for channel in self._channels)

    def serves_a_loop(self) -> bool:
        """Returns whether an event loop drives a usable channel. Runs on the I/O thread."""
        return any(channel.on_close and channel.is_usable() for channel in self._channels)

    def suffices_for(self, callers: int) -> bool:
        """Returns whether each of so many callers can have a channel."""
        return callers <= _CHANNELS_MAX

    def take(self) -> Channel | None:
        """Returns a usable channel, if one is idle. Any thread may call this."""
        while self._idle:
            try:
                channel = self._idle.pop()
            except IndexError:
                break
            # C code can fork without Python's handlers, as uWSGI does.
            if channel.is_usable() and channel.process == os.getpid():
                return channel
            channel.close()
        return None

    def put_back(self, channel: Channel) -> None:
        """Takes a channel from its driver. Any thread may call this."""
        # The rest of an interrupted write must not be sent at some later time.
        if channel.stream.unsent or not channel.is_usable():
            channel.close()
        else:
            self._idle.append(channel)

    def grow(self, beside: Connection) -> None:
        """Opens another channel in the background, within the limits. Runs on the I/O thread."""
        now = time.monotonic()
        if now < self._full_until:
            return
        task = self._opening
        # After a fork the task belongs to the parent's loop.
        if task and not task.done() and task.get_loop() is asyncio.get_running_loop():
            return
        if sum(each.is_usable() for each in self._channels) >= _CHANNELS_MAX:
            self._full_until = now + _PAUSE_SECONDS_WHEN_FULL
        elif not self.has_idle():
            self._opening = spawn(self._open(beside))

    def close_retired(self) -> None:
        """Closes the idle channels to a store that the client has left. Runs on the I/O thread."""
        with contextlib.suppress(IndexError):
            for _ in range(len(self._idle)):
                self.put_back(self._idle.pop(0))

    def close(self, reason: str) -> None:
        """Ends all channels, also those in use. Runs on the I/O thread."""
        for channel in self._channels:
            channel.interrupt(reason)
        self.take()

    async def _open(self, beside: Connection) -> None:
        connection = beside.another()
        with contextlib.suppress(PinionError):
            await connection.open()
            # Calls are cheaper for the store once their capability has arrived.
            connection.channel.questions.prepare("raw")
            connection.channel.questions.prepare("txn")
            await connection.send("pinion", "limits", {}, Effect.READ)
        if not connection.is_usable():
            connection.close()
            await asyncio.sleep(_PAUSE_SECONDS_AFTER_FAILURE)
            return
        channel = connection.detach()
        channel.store_state = beside.channel.store_state
        self._channels.add(channel)
        self.put_back(channel)

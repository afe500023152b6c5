"""The raw calls that the I/O thread makes for an event loop that has no channel yet.

A call on a second connection could overtake these. So the loop takes a channel only when all of
them have ended. A busy loop never gets there by itself, and therefore pauses its gate. It does
the same before it leaves its channel to a store from which the client has moved.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import time
from collections.abc import Awaitable, Callable

from .._backpressure.gate import Gate
from .._rpc.wire import Struct
from .._runtime.thread import call_soon, run_async
from .._transport.channel import Channel
from .deadline import Deadline
from .retry import Effect

# A call may wait long for its region. The other calls then go on through the I/O thread.
_PAUSE_SECONDS_MAX = 0.25
_SECONDS_BETWEEN_PAUSES = 2.5
# The I/O thread has ended a call so long after its deadline.
_OVERDUE_SECONDS = 1.0
_DRAIN_CHECK_SECONDS = 0.002


class Relay:
    """The methods run on the caller's loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop, gate: Gate) -> None:
        self._loop = loop
        self._gate = gate
        self._calls: set[_RelayedCall] = set()
        self._next_pause_at = 0.0

    def is_busy(self) -> bool:
        return bool(self._calls)

    async def run(
        self, work: Callable[[], Awaitable[Struct]], deadline: Deadline, effect: Effect
    ) -> Struct:
        """Has the I/O thread make a call."""
        call = _RelayedCall(deadline)
        is_cancelled = False
        try:
            self._calls.add(call)
            return await run_async(call.run(work), deadline, effect)
        except asyncio.CancelledError:
            is_cancelled = True
            raise
        finally:
            if is_cancelled and effect is not Effect.READ:
                # The write may still be on its way to the store.
                call_soon(lambda: call.when_ended(functools.partial(self._remove_soon, call)))
            else:
                self._remove(call)

    def drain(self) -> None:
        """Makes further calls wait for the relayed ones, unless that has failed recently."""
        now = time.monotonic()
        if now >= self._next_pause_at:
            self._next_pause_at = now + _SECONDS_BETWEEN_PAUSES
            self._gate.pause(_PAUSE_SECONDS_MAX)
            # An exception such as `KeyboardInterrupt` can prevent the removal of a call.
            for call in list(self._calls):
                if call.deadline.end + _OVERDUE_SECONDS < now:
                    self._remove(call)

    def drain_channel(self, channel: Channel) -> None:
        """Makes further calls wait for a channel's raw calls, unless that has failed recently."""
        now = time.monotonic()
        if now >= self._next_pause_at:
            self.drain()
            self._resume_after(channel, now + _PAUSE_SECONDS_MAX)

    def _resume_after(self, channel: Channel, end: float) -> None:
        if not channel.has_raw_calls():
            self._next_pause_at = 0.0
            self._gate.resume()
        elif time.monotonic() < end:
            self._loop.call_later(_DRAIN_CHECK_SECONDS, self._resume_after, channel, end)

    def _remove_soon(self, call: _RelayedCall) -> None:
        """Any thread may call this, also after the loop was closed."""
        with contextlib.suppress(RuntimeError):
            self._loop.call_soon_threadsafe(self._remove, call)

    def _remove(self, call: _RelayedCall) -> None:
        self._calls.discard(call)
        if not self._calls:
            self._next_pause_at = 0.0
            self._gate.resume()


class _RelayedCall:
    """The methods run on the I/O thread."""

    def __init__(self, deadline: Deadline) -> None:
        self.deadline = deadline
        self._task: asyncio.Task[object] | None = None

    async def run(self, work: Callable[[], Awaitable[Struct]]) -> Struct:
        self._task = asyncio.current_task()
        try:
            return await work()
        finally:
            self._task = None

    def when_ended(self, callback: Callable[[], None]) -> None:
        """Takes the callback of a cancelled call, which cannot start any more."""
        if self._task:
            self._task.add_done_callback(lambda _: callback())
        else:
            callback()

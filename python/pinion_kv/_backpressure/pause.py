"""A client's half of load shedding: the pause that an overloaded store asks for.

During a pause the client has no more work in flight than it had at the refusal, and the place of
each refused call stays empty. So admitted work still makes room for new work, and the store stays
busy without refusing more. After the pause the bound doubles step by step, or the client would
flood the store until the next refusal. Work is a transaction or an atomic write.

Work enters and leaves on any thread, without a lock, and waits on the I/O thread. So threads that
race may each pass the bound by one.
"""

from __future__ import annotations

import asyncio
import copy
import math
import time
from typing import TYPE_CHECKING, Protocol

from .._errors import ClosedError, PinionError

if TYPE_CHECKING:
    from .._calls.deadline import Deadline
    from .._rpc.wire import Struct
    from .._transport.channel import Channel

# A store gives a call with a header at most this time.
_HEADER_TIMEOUT_MS_MAX = 60_000
# A retry may have less time than the short pause of a store that finds no leader.
_RETRY_PAUSE_MS_MIN = 150
# After a pause, its bound rises in so many steps within the pause's length, and then ends.
_STEPS = 8
# Work may be held back for one part in so many of its timeout.
_HELD_PART = 4


class _Slots(Protocol):
    """The gate of a loop, or that of the blocking client."""

    def enter(self, size: int) -> int: ...

    def leave(self, size: int, generation: int, end: float) -> None: ...

    def leave_soon(self, size: int, generation: int, end: float) -> None: ...


class _Pause:
    """It holds nothing back while the channel is lost, because only new work replaces that."""

    def __init__(self, refusal: PinionError, channel: Channel, bound: int) -> None:
        # The original will get a traceback, which keeps its caller's objects alive.
        self.refusal = copy.copy(refusal)
        self.end = time.monotonic() + refusal._retry_after
        self.bound = bound
        self.channel = channel

    def bound_at(self, now: float) -> tuple[float, float]:
        """Returns the bound, which is infinite once it is gone, and when it rises."""
        if now < self.end:
            return self.bound, self.end
        step_seconds = self.refusal._retry_after / _STEPS
        if now >= self.end + _STEPS * step_seconds:
            return math.inf, now
        step = int((now - self.end) / step_seconds)
        return (self.bound + 1) << step, self.end + (step + 1) * step_seconds


class Pauses:
    """Counts a client's work in flight, and holds new work back during a pause."""

    def __init__(self) -> None:
        self.is_closed = False
        self._in_flight: set[Place] = set()
        self._latest: _Pause | None = None
        self._main: Channel | None = None
        self._store = ""
        self._waiters: set[asyncio.Future[None]] = set()

    def note_main(self, channel: Channel, store: str) -> None:
        """Notes the client's new main connection. A move to another store ends the pause."""
        if store != self._store:
            self._latest = None
        elif pause := self._latest:
            pause.channel = channel
        self._main = channel
        self._store = store
        self.wake_all()

    def wake_all(self) -> None:
        """Lets the waiters look whether their pause has ended."""
        loop = asyncio.get_running_loop()
        for waiter in list(self._waiters):
            # A forked child must not wake the waiters of its parent's loop.
            if waiter.get_loop() is loop:
                _wake(waiter)

    def _holds(self) -> bool:
        pause = self._latest
        if not (pause and pause.channel.is_usable()):
            return False
        return len(self._in_flight) >= pause.bound_at(time.monotonic())[0]

    def _note_refusal(self, refusal: PinionError, channel: Channel) -> None:
        if not channel.is_usable():
            return
        pause = self._latest
        present = pause.bound_at(time.monotonic())[0] if pause else math.inf
        bound = int(min(present, len(self._in_flight)))
        # Only the I/O thread notices the end of a connection that has no call.
        watched = self._main if self._main and self._main.is_usable() else channel
        self._latest = _Pause(refusal, watched, max(bound - 1, 0))

    async def _wait_for_rise(self, latest: float) -> None:
        pause = self._latest
        if pause and not self.is_closed:
            now = time.monotonic()
            rises_at = pause.bound_at(now)[1]
            loop = asyncio.get_running_loop()
            waiter = loop.create_future()
            timer = loop.call_later(min(rises_at, latest) - now, _wake, waiter)
            self._waiters.add(waiter)
            try:
                await waiter
            finally:
                self._waiters.discard(waiter)
                timer.cancel()
            if self._latest and not self.is_closed and latest < min(rises_at, time.monotonic()):
                raise copy.copy(pause.refusal)
        if self.is_closed:
            raise ClosedError("the client is closed")


class Place:
    """One transaction with all its tries, or one atomic write.

    No pause holds back work that `is_nested` in a transaction, because that one waits for it.
    """

    __slots__ = (
        "_began",
        "_end",
        "_has_left",
        "_is_nested",
        "_pause_seconds_min",
        "_pauses",
        "_slots",
    )

    def __init__(self, pauses: Pauses, deadline: Deadline, is_nested: bool) -> None:
        self._pauses = pauses
        # The deadline refers to the place, so a reference to it would make a cycle.
        self._began = deadline.began
        self._end = deadline.end
        self._is_nested = is_nested
        self._has_left = False
        # A store that refuses the latest try for overload asks for at least this pause.
        self._pause_seconds_min = math.inf
        # At most one. The thread that pops it leaves the gate.
        self._slots: list[tuple[_Slots, int, float]] = []

    def take_slot(self, gate: _Slots, end: float) -> None:
        """Enters the gate of the caller's loop, until `leave` or a wait in a pause."""
        self._slots.append((gate, gate.enter(0), end))

    def try_enter(self) -> bool:
        """Counts the work as in flight, unless it is new and a pause holds it back."""
        pauses = self._pauses
        if self in pauses._in_flight:
            return True
        if not self._is_nested and pauses._holds():
            return False
        pauses._in_flight.add(self)
        # Its caller may have been cancelled on another thread.
        if self._has_left:
            pauses._in_flight.discard(self)
        return True

    async def wait(self) -> None:
        """Waits on the I/O thread until the bound may have risen, after `try_enter` has failed.

        It raises the store's refusal unless that is early in the work's time. Work that is sent
        late would only be refused.
        """
        self.step_aside()
        await self._pauses._wait_for_rise(self._began + (self._end - self._began) / _HELD_PART)

    def step_aside(self) -> None:
        """Lets other work have the place and its slot. Any thread may call this."""
        self._pauses._in_flight.discard(self)
        if slot := self._pop_slot():
            gate, generation, end = slot
            gate.leave_soon(0, generation, end)

    def note_header(self, request: Struct) -> None:
        """Notes the time that the store gives a call with a header."""
        self.note_timeout(min(request["header"]["timeoutMs"], _HEADER_TIMEOUT_MS_MAX))

    def note_timeout(self, timeout_ms: int) -> None:
        """Notes the time that the store gives a try."""
        if self._pause_seconds_min < math.inf:
            timeout_ms = max(timeout_ms, _RETRY_PAUSE_MS_MIN)
        self._pause_seconds_min = timeout_ms / 1000

    def note_error(self, error: PinionError, channel: Channel) -> bool:
        """Returns whether the store is overloaded. It then starts or tightens the pause."""
        is_busy = error.kind == "serverBusy" and not error.code
        if not is_busy or error._retry_after < self._pause_seconds_min:
            return False
        error._is_overload = True
        # Each call that is pipelined on a transaction gets its refusal.
        if self in self._pauses._in_flight:
            self._pauses._note_refusal(error, channel)
            self._pauses._in_flight.discard(self)
        return True

    def leave(self) -> None:
        """Ends the work. If it has taken a slot, this must run on that loop."""
        self._has_left = True
        pauses = self._pauses
        pause = pauses._latest
        # The refusal of work that times out during a pause is probably on its way.
        if pause and self in pauses._in_flight and self._end <= time.monotonic() < pause.end:
            pause.bound = max(pause.bound - 1, 0)
        pauses._in_flight.discard(self)
        if slot := self._pop_slot():
            gate, generation, end = slot
            gate.leave(0, generation, end)

    def _pop_slot(self) -> tuple[_Slots, int, float] | None:
        try:
            return self._slots.pop()
        except IndexError:
            return None


def _wake(waiter: asyncio.Future[None]) -> None:
    if not waiter.done():
        waiter.set_result(None)

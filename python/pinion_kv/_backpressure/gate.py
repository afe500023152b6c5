"""Bounds the calls that one event loop has in flight. A call that waits is not yet encoded.

Calls pass in the order of their arrival.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections import deque

from .._calls.deadline import TRY_SECONDS_MIN
from .pace import Pace
from .rate_limit import RecentLimit
from .stall import Probe, Stall

_BYTES_MAX = 16 << 20
# Looking at all waiters takes a tenth of this for each, so deadlines cost little in a long queue.
_LATENESS_SECONDS_FOR_WAITER = 1e-6
_LATENESS_SECONDS_MIN = 0.025
# The share of a waiter's remaining time that a pause may take.
_PAUSE_SHARE_MAX = 1 / 4


class Gate:
    """A caller awaits `wait` if the gate `is_full`. It calls `enter` before it waits again."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        calls_max: int,
        limit: RecentLimit,
        probe: Probe = lambda tell: tell(None),
    ) -> None:
        self.stall = Stall(loop, probe, lambda: bool(self._waiters), self._set_aside)
        # The holders of earlier generations are set aside.
        self._generation = 0
        self.is_full = False
        self._loop = loop
        self.calls_max = calls_max
        self._limit = limit
        self._calls = 0
        self._bytes = 0
        # Each with its bytes and its deadline.
        self._waiters: deque[tuple[asyncio.Future[None], int, float]] = deque()
        # Whether callers wait because of the bounds, and not only to keep their order.
        self._is_crowded = False
        self._pace = Pace(0.0)
        self._admission: asyncio.Handle | None = None
        self._paused_until = 0.0
        self._pause_timer: asyncio.TimerHandle | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = math.inf

    def wait(self, size: int, end: float) -> asyncio.Future[None]:
        """Returns a future that ends when the caller may pass, or with a `TimedOutError`."""
        permit = self._loop.create_future()
        if not self._waiters:
            self._pace = Pace(time.monotonic())
        self._waiters.append((permit, size, end))
        if end < self._timer_at:
            self._expire_at(end)
            if self._paused_until:
                self.pause(self._paused_until - time.monotonic())
        self._admit_soon()
        self._watch()
        return permit

    def enter(self, size: int) -> int:
        """Returns the generation for `leave`."""
        self._calls += 1
        self._bytes += size
        if self._calls >= self.calls_max or self._bytes >= _BYTES_MAX:
            self.is_full = self._is_crowded = True
        return self._generation

    def leave(self, size: int, generation: int, end: float) -> None:
        if generation != self._generation:
            self.stall.note_aside_end(end)
            return
        self._calls -= 1
        self._bytes -= size
        if self.is_full:
            self.stall.has_moved = True
            self._admit_soon()

    def leave_soon(self, size: int, generation: int, end: float) -> None:
        """Like `leave`, for another thread."""
        # The loop may be closed by now.
        with contextlib.suppress(RuntimeError):
            self._loop.call_soon_threadsafe(self.leave, size, generation, end)

    def free_slots(self) -> int:
        """Returns how many more calls may enter."""
        return max(self.calls_max - self._calls, 0)

    def pause(self, seconds: float) -> None:
        """Makes further callers wait until `resume`, but for at most `seconds`."""
        now = time.monotonic()
        seconds = min(seconds, (self._timer_at - now) * _PAUSE_SHARE_MAX)
        if self._pause_timer:
            self._pause_timer.cancel()
        self._pause_timer = self._loop.call_later(seconds, self.resume)
        self._paused_until = now + seconds
        self.is_full = True

    def resume(self) -> None:
        if self._pause_timer:
            self._paused_until = 0.0
            self._admit_soon()
            self._pause_timer.cancel()
            self._pause_timer = None

    def _watch(self) -> None:
        self.stall.watch()

    def _set_aside(self) -> None:
        # More calls would not get past a pause or the user's limit either.
        if self._is_crowded and not self._limit.is_recent():
            self.stall.aside_count += self._calls
            self._generation += 1
            self._calls = self._bytes = 0
            self._admit_soon()

    def _admit_soon(self) -> None:
        # The garbage collector ends the calls of a closed loop.
        if not self._admission and not self._loop.is_closed():
            self._admission = self._loop.call_soon(self._admit)

    def _admit(self) -> None:
        """Wakes the waiters that fit. They have entered or given up when this runs again."""
        self._admission = None
        now = time.monotonic()
        if now < self._paused_until:
            return
        calls, size = self._calls, self._bytes
        too_late = now + TRY_SECONDS_MIN if self._is_crowded else now
        if self._waiters:
            too_late = max(too_late, now + self._pace.needed_seconds(self._waiters[-1][2] - now))
        while self._waiters and calls < self.calls_max and size < _BYTES_MAX:
            permit, more, end = self._waiters.popleft()
            if end < too_late:
                self._expire(permit)
            elif not permit.done():
                permit.set_result(None)
                calls += 1
                size += more
        self._is_crowded = calls >= self.calls_max or size >= _BYTES_MAX
        self._pace.count(now, calls - self._calls, calls)
        has_woken = calls > self._calls
        # A new caller may run before the woken ones, and must not pass them.
        self.is_full = self._is_crowded or has_woken
        if has_woken:
            self._admit_soon()

    def _expire_at(self, end: float) -> None:
        if self._timer:
            self._timer.cancel()
        self._timer_at = end
        self._timer = self._loop.call_later(end - time.monotonic(), self._expire_waiters)

    def _expire_waiters(self) -> None:
        self._timer_at = math.inf
        now = time.monotonic()
        for permit, _, end in self._waiters:
            if end <= now:
                self._expire(permit)
        self._waiters = deque(waiter for waiter in self._waiters if not waiter[0].done())
        if self._waiters:
            lateness = _LATENESS_SECONDS_MIN + _LATENESS_SECONDS_FOR_WAITER * len(self._waiters)
            self._expire_at(max(min(end for _, _, end in self._waiters), now + lateness))
        # An exception such as `KeyboardInterrupt` can make the loop drop the callback.
        if self._admission:
            self._admission.cancel()
            self._admission = None
        self._admit_soon()

    def _expire(self, permit: asyncio.Future[None]) -> None:
        if not permit.done():
            permit.set_exception(self._limit.late_in_queue())

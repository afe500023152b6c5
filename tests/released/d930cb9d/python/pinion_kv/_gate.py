"""Bounds the calls that one event loop has in flight. A call that waits is not yet encoded."""

from __future__ import annotations

import asyncio
import math
import time
from collections import deque

from ._deadline import TRY_SECONDS_MIN
from ._errors import TimedOutError

_BYTES_MAX = 16 << 20
# Looking at all waiters takes a tenth of this for each, so deadlines cost little in a long queue.
_LATENESS_SECONDS_FOR_WAITER = 1e-6
_LATENESS_SECONDS_MIN = 0.025


class Gate:
    """A caller awaits `wait` if the gate `is_full`. It calls `enter` before it waits again."""

    def __init__(self, loop: asyncio.AbstractEventLoop, calls_max: int) -> None:
        self.is_full = False
        self._loop = loop
        self._calls_max = calls_max
        self._calls = 0
        self._bytes = 0
        # Each with its bytes and its deadline.
        self._waiters: deque[tuple[asyncio.Future[None], int, float]] = deque()
        self._is_admitting = False
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = math.inf

    def wait(self, size: int, end: float) -> asyncio.Future[None]:
        """Returns a future that ends when it is the caller's turn, or with a `TimedOutError`."""
        turn = self._loop.create_future()
        self._waiters.append((turn, size, end))
        if end < self._timer_at:
            self._expire_at(end)
        self._admit_soon()
        return turn

    def enter(self, size: int) -> None:
        self._calls += 1
        self._bytes += size
        if self._calls >= self._calls_max or self._bytes >= _BYTES_MAX:
            self.is_full = True

    def leave(self, size: int) -> None:
        self._calls -= 1
        self._bytes -= size
        if self.is_full:
            self._admit_soon()

    def _admit_soon(self) -> None:
        # The garbage collector ends the calls of a closed loop.
        if not self._is_admitting and not self._loop.is_closed():
            self._loop.call_soon(self._admit)
            self._is_admitting = True

    def _admit(self) -> None:
        """Wakes the waiters that fit. They have entered or given up when this runs again."""
        self._is_admitting = False
        calls, size = self._calls, self._bytes
        too_late = time.monotonic() + TRY_SECONDS_MIN
        while self._waiters and calls < self._calls_max and size < _BYTES_MAX:
            turn, more, end = self._waiters.popleft()
            if end < too_late:
                _expire(turn)
            elif not turn.done():
                turn.set_result(None)
                calls += 1
                size += more
        self.is_full = bool(self._waiters) or calls >= self._calls_max or size >= _BYTES_MAX
        if calls > self._calls:
            self._admit_soon()

    def _expire_at(self, end: float) -> None:
        if self._timer:
            self._timer.cancel()
        self._timer_at = end
        self._timer = self._loop.call_later(end - time.monotonic(), self._expire_waiters)

    def _expire_waiters(self) -> None:
        self._timer_at = math.inf
        now = time.monotonic()
        for turn, _, end in self._waiters:
            if end <= now:
                _expire(turn)
        self._waiters = deque(waiter for waiter in self._waiters if not waiter[0].done())
        if self._waiters:
            lateness = _LATENESS_SECONDS_MIN + _LATENESS_SECONDS_FOR_WAITER * len(self._waiters)
            self._expire_at(max(min(end for _, _, end in self._waiters), now + lateness))
        self._admit()


def _expire(turn: asyncio.Future[None]) -> None:
    if not turn.done():
        turn.set_exception(TimedOutError("the time ran out behind the client's other calls"))

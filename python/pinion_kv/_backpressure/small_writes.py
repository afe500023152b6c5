"""The queue of one event loop's small raw writes. They wait for their window, and reads pass them.

A call that the window does not count waits here too if it could otherwise overtake a write: any
other raw write, and a read of a key that a waiting call names.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection

from .gate import Gate
from .rate_limit import RecentLimit
from .small_window import SmallWindow, Ticket


class SmallWrites(Gate):
    """A write awaits `wait_in_turn` if the queue `is_full`, and then calls `start` and `end`."""

    def __init__(self, loop: asyncio.AbstractEventLoop, size_max: int, limit: RecentLimit) -> None:
        self._window = SmallWindow(size_max)
        super().__init__(loop, self._window.slots, limit)
        # How many waiting calls name each key.
        self.keys: dict[bytes, int] = {}
        self._is_watched = False

    async def wait_in_turn(self, keys: Collection[bytes], end: float) -> None:
        for key in keys:
            self.keys[key] = self.keys.get(key, 0) + 1
        try:
            await self.wait(0, end)
        finally:
            for key in keys:
                if count := self.keys.pop(key) - 1:
                    self.keys[key] = count

    def start(self, timeout: float) -> Ticket:
        ticket = self._window.start(time.monotonic(), timeout)
        self._calls += 1
        self.calls_max = self._window.slots
        if self._calls >= self.calls_max:
            self.is_full = self._is_crowded = True
        return ticket

    def end(self, ticket: Ticket, took: float, is_done: bool) -> None:
        self._window.end(ticket, took, is_done)
        self._follow_window()

    def _follow_window(self) -> None:
        self._calls = self._window.open
        self.calls_max = self._window.slots
        if self.is_full:
            self._admit_soon()
        elif self._calls >= self.calls_max:
            self.is_full = self._is_crowded = True

    def _watch(self) -> None:
        if not self._is_watched:
            self._is_watched = True
            self._loop.call_later(self._window.begin_ticks(), self._tick)

    def _tick(self) -> None:
        self._is_watched = bool(self._waiters)
        if self._is_watched:
            self._loop.call_later(self._window.tick(), self._tick)
            self._follow_window()

"""Start timestamps that a connection reserves in advance. All of this runs on the I/O thread.

With one of them, a transaction that reads nothing knows its name without a round trip.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Awaitable, Callable

from .._runtime.thread import spawn

# The retention counts from a timestamp's issue.
_AGE_SECONDS_MAX = 5.0
_REFRESH_SECONDS = 3.0
_REFRESH_FOR_SECONDS = 60.0
# The store keeps 1,024.
_SPARES_MAX = 256


class SpareTimestamps:
    """`reserve` returns a new timestamp, or 0 after any failure."""

    def __init__(self, reserve: Callable[[], Awaitable[int]]) -> None:
        self._reserve = reserve
        # Each timestamp with the time of its request, oldest first.
        self._ready: deque[tuple[int, float]] = deque(maxlen=_SPARES_MAX)
        self._in_flight = 0
        self._wanted_at = 0.0
        self._is_refreshing = False

    def order(self) -> None:
        """Asks for one more in the background."""
        if self._in_flight < _SPARES_MAX:
            self._in_flight += 1
            spawn(self._fetch())

    def take(self) -> int:
        """Returns a fresh timestamp or 0, and orders another one in both cases."""
        self._wanted_at = time.monotonic()
        self.order()
        if not self._is_refreshing:
            self._is_refreshing = True
            spawn(self._refresh())
        while self._ready:
            start_ts, asked_at = self._ready.popleft()
            if self._wanted_at - asked_at < _AGE_SECONDS_MAX:
                return start_ts
        return 0

    def stop(self) -> None:
        """Ends the refreshing."""
        self._wanted_at -= _REFRESH_FOR_SECONDS

    async def _fetch(self) -> None:
        asked_at = time.monotonic()
        if start_ts := await self._reserve():
            self._ready.append((start_ts, asked_at))
        self._in_flight -= 1

    async def _refresh(self) -> None:
        while time.monotonic() - self._wanted_at < _REFRESH_FOR_SECONDS:
            await asyncio.sleep(_REFRESH_SECONDS)
            self.order()
        self._is_refreshing = False

"""Lets a late waiter give way to newer ones.

When more calls arrive than the store can serve, the first in the queue has little time left. If it
went ahead, all calls would end just after their deadlines.
"""

from __future__ import annotations

# A slow lap fades in about this time. Under a quota most laps are quick, but few calls are.
_MEMORY_SECONDS = 1.0
# A waiter needs the time of so many laps, because those of a busy store vary widely.
_LAPS_NEEDED = 4


class Pace:
    """Measures how long calls stay in flight while others wait.

    That is the time of a lap, in which as many calls pass as there are in flight.
    """

    def __init__(self, now: float) -> None:
        self._passed = 0
        self._lap_start = now
        self._longest_lap = 0.0
        # The second longest recent lap. After one slow lap, the queue may move quickly again.
        self._took = 0.0

    def needed_seconds(self, newest_left: float) -> float:
        """Returns the time that a waiter must have left. All waiters of a burst have that much."""
        return min(_LAPS_NEEDED * self._took, newest_left / 2)

    def count(self, now: float, passed: int, slots: int) -> None:
        """Notes that so many waiters have passed, and that there are so many calls in flight."""
        self._passed += passed
        if passed and self._passed >= slots:
            lap = now - self._lap_start
            kept = 1 - lap / _MEMORY_SECONDS
            self._took = max(min(lap, self._longest_lap), self._took * kept)
            self._longest_lap = max(lap, self._longest_lap * kept)
            self._lap_start = now
            self._passed = 0

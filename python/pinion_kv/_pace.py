"""Lets a late waiter give way to newer ones.

When more calls arrive than the store can serve, the first in line has little time left. If it took
its turn, all calls would end just after their deadlines.
"""

from __future__ import annotations


class Pace:
    """Measures how long calls stay in flight while others wait.

    That is the time of a lap, in which as many calls pass as there are in flight.
    """

    def __init__(self, now: float) -> None:
        self._passed = 0
        self._lap_start = now
        self._last_lap = 0.0
        # The shorter of the last two laps. After one slow lap, the line may move quickly again.
        self._took = 0.0

    def needed_seconds(self, newest_left: float) -> float:
        """Returns the time that a waiter must have left. All waiters of a burst have that much."""
        return min(1.5 * self._took, newest_left / 2)

    def count(self, now: float, passed: int, places: int) -> None:
        """Notes that so many waiters have passed, and that there are so many calls in flight."""
        self._passed += passed
        if passed and self._passed >= places:
            lap = now - self._lap_start
            self._took = min(lap, self._last_lap)
            self._last_lap = lap
            self._lap_start = now
            self._passed = 0

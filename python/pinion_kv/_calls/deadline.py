"""Deadlines, and the pauses between tries."""

from __future__ import annotations

import asyncio
import copy
import math
import random
import time

from .._backpressure.pause import Place
from .._backpressure.tries import Tries
from .._errors import InvalidArgumentError, PinionError
from .._rpc.wire import Struct

_PAUSE_SECONDS_MIN = 0.004
_PAUSE_SECONDS_MAX = 0.25
# A store may ask for a longer pause, but its user's limit may be raised meanwhile.
_RETRY_AFTER_SECONDS_MAX = 1.0
# A try with less time would probably turn a definite refusal into an unknown outcome.
TRY_SECONDS_MIN = 0.05
_TIMEOUT_MS_MAX = 2**32 - 1
_AGE_US_MAX = 2**32 - 1


def positive_seconds(name: str, seconds: float) -> float:
    """Checks a duration that the caller has given."""
    if not 0 < seconds < math.inf:
        raise InvalidArgumentError(f"{name} must be a positive number of seconds, not {seconds}")
    return seconds


def end_of_wait(name: str, seconds: float | None) -> float:
    """Returns the monotonic time at which a wait ends. None waits for ever."""
    if seconds is not None and not seconds >= 0:
        raise InvalidArgumentError(f"{name} must be None or at least 0 seconds, not {seconds}")
    return math.inf if seconds is None else time.monotonic() + seconds


def set_timeout(target: str, request: Struct, seconds: float) -> None:
    """Tells the store how much time a call of a capability has."""
    milliseconds = int(seconds * 1000) + 1
    if not 0 < milliseconds <= _TIMEOUT_MS_MAX:
        milliseconds = min(max(milliseconds, 1), _TIMEOUT_MS_MAX)
    fields = request if target != "txn" else request.setdefault("header", {})
    fields["timeoutMs"] = milliseconds


class Deadline:
    """The time that all tries of a call or a transaction share."""

    # No retry begins with less time. A large write needs more.
    try_seconds = TRY_SECONDS_MIN
    # Only the deadline of a large write has these.
    tries: Tries | None = None
    # Only the deadline of a transaction or an atomic write has this.
    place: Place | None = None

    def __init__(self, timeout: float) -> None:
        self.began = time.monotonic()
        self.end = self.began + positive_seconds("timeout", timeout)
        self._pause = _PAUSE_SECONDS_MIN

    @classmethod
    def until(cls, end: float) -> Deadline:
        """Returns the deadline at a monotonic time, which may have passed."""
        deadline = cls(1)
        deadline.end = end
        return deadline

    def with_tries(self, tries: Tries | None) -> Deadline:
        """Returns the same deadline for a large write, if there are `tries`."""
        if not tries:
            return self
        deadline = copy.copy(self)
        deadline.tries = tries
        deadline.try_seconds = max(tries.needed_seconds, TRY_SECONDS_MIN)
        return deadline

    def seconds_left(self) -> float:
        return self.end - time.monotonic()

    def age_us(self) -> int:
        """Returns the time since the first try began, as an `ageUs`, in which 0 means no retry."""
        return min(int((time.monotonic() - self.began) * 1e6) + 1, _AGE_US_MAX)

    def timeout_ms(self) -> int:
        """Returns the time left as a `timeoutMs`, in which 0 has another meaning."""
        return min(max(math.ceil(self.seconds_left() * 1000), 1), _TIMEOUT_MS_MAX)

    def is_near(self) -> bool:
        """Returns whether the next `back_off` may find no time for another try."""
        return self.seconds_left() < self.margin()

    def margin(self) -> float:
        """Returns the time left below which the deadline `is_near`."""
        return self._pause + TRY_SECONDS_MIN + self.try_seconds

    def allows_retry(self) -> bool:
        """Returns whether there is time for a pause and another try."""
        return self.seconds_left() >= self._pause + self.try_seconds

    async def back_off(self, after: PinionError | None = None) -> bool:
        """Pauses before the next try. Returns False if there is no time for one."""
        pause = random.uniform(self._pause / 2, self._pause)
        if after:
            pause = max(pause, min(after._retry_after, _RETRY_AFTER_SECONDS_MAX))
        self._pause = min(2 * self._pause, _PAUSE_SECONDS_MAX)
        if self.seconds_left() < pause + self.try_seconds:
            return False
        await asyncio.sleep(pause)
        return True

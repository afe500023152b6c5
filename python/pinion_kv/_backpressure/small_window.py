"""A congestion window for small raw writes, which no store refuses for load.

Its size follows from Little's law: it is the number of writes that the store answers in a sixth of
their timeout. tests/clients/rules.md has the rules, which all clients share.
"""

from __future__ import annotations

import math

# Many clients send so many writes each before the first answer tells them of an overload.
_SIZE_FIRST = 16
# In a smaller window, writes share few packets and syncs. So it lets them take so many times their
# target.
_SIZE_EFFICIENT = 24
_PATIENT_TARGETS = 2.5
# A write should take one part in so many of its timeout.
_TARGET_PART = 6
# No further write starts after a silence of the least latency and one part in so many of the
# target. The waiters then leave together, which costs an overloaded store far less.
_SILENCE_PART = 4
# The bounds of the time without an end after which a probe is sent. After the longer one, the
# writes in flight no longer count.
_PROBE_SECONDS_MIN = 0.03
_STUCK_SECONDS = 0.5

# A write's number, the writes that counted at its start with itself, its target in seconds, and the
# time of its start.
Ticket = tuple[int, int, float, float]


class SmallWindow:
    """A write may start while `open` is less than `slots`."""

    def __init__(self, size_max: int) -> None:
        # The newest writes, which count.
        self.open = 0
        self.slots = _SIZE_FIRST
        self._size: float = _SIZE_FIRST
        self._size_max = size_max
        # The numbers of the newest writes that have started and ended.
        self._started = 0
        self._ended = 0
        # The latest latency and the least one, and the target of the latest write.
        self._latency = 0.0
        self._fastest = 0.0
        self._target = 0.0
        # When the latest answer came, or a write started while none was open.
        self._heard_at = 0.0
        # For how many ticks no write has ended, and whether one has since the last tick.
        self._ticks = 0
        self._has_moved = False

    def start(self, now: float, timeout: float) -> Ticket:
        self._started += 1
        self.open += 1
        self._target = timeout / _TARGET_PART
        if self.open == 1:
            self._heard_at = now
        elif now - self._heard_at > self._fastest + self._target / _SILENCE_PART:
            self.slots = min(self.slots, self.open)
        return self._started, self.open, self._target, now

    def end(self, ticket: Ticket, took: float, is_done: bool) -> None:
        number, was_open, target, started_at = ticket
        # A write that a later one has overtaken has waited for something else than the store's
        # queue.
        if number <= self._ended:
            return
        if is_done:
            self._latency = took
            self._heard_at = started_at + took
            if took < self._fastest or not self._fastest:
                self._fastest = took
            if took > target or self._size <= 2 * was_open:
                self._resize(ticket, number - self._ended, took)
        elif took > target:
            # Its answer would have come later, by an unknown time.
            self._resize(ticket, 1, 2 * took)
        self._ended = number
        later = self._started - number
        if later < self.open:
            self.open = later
        elif not is_done:
            return
        self.slots = math.ceil(self._size)
        self._has_moved = True

    def begin_ticks(self) -> float:
        """Notes that writes begin to wait. Returns the seconds until the first tick."""
        self._ticks = 0
        self._has_moved = False
        return self._period()

    def tick(self) -> float:
        """Lets writes pass stuck ones. Returns the seconds until the next tick.

        Ticks are counted, so that a pause of this process is no stall.
        """
        if self._has_moved:
            return self.begin_ticks()
        self._ticks += 1
        still = self._ticks * self._period()
        if still < _STUCK_SECONDS:
            # The time between probes doubles.
            if not self._ticks & (self._ticks - 1):
                self.slots += 1
            return self._period()
        if still < self._target:
            # No write is late yet, so a long queue of stuck ones may pass quickly.
            self._size = min(2 * self._size, self._size_max)
        else:
            # The stuck writes may still be in the store's queue, so few replace them.
            self._size = max(min(self._size, self.open * self._target / (2 * still)), 1)
            self._ticks = 0
        self.open = 0
        self.slots = math.ceil(self._size)
        return self._period()

    def _period(self) -> float:
        return min(max(2 * self._latency, _PROBE_SECONDS_MIN), _STUCK_SECONDS)

    def _resize(self, ticket: Ticket, answers: int, latency: float) -> None:
        """Moves half of the way to the fitting size in a window's worth of answers."""
        _, was_open, target, _ = ticket
        size = self._size
        patient = _PATIENT_TARGETS * target
        if was_open <= _SIZE_EFFICIENT:
            target = patient
        if latency > target:
            least = 1 if latency > patient else min(size, _SIZE_EFFICIENT)
            size = min(size, was_open)
            excess = max(size - was_open * target / latency, 0)
            self._size = max(size - excess * min(answers / size, 1) / 2, least)
        elif size < self._size_max and size <= 2 * was_open:
            fitting = was_open * target / latency if latency else math.inf
            lack = min(max(fitting - size, 0), size)
            self._size = min(size + lack * min(answers / size, 1) / 2, self._size_max)

"""Lowers the bound on a loop's transactions while the store is overloaded.

Each refusal costs the store a part of a commit. So the excess should fail in the client's queue.
"""

from __future__ import annotations

import asyncio
import enum
import math
import time

from .._calls.deadline import Deadline
from .._calls.retry import is_shed
from .._errors import PinionError
from .gate import Gate

_SLOTS_MIN = 16
# A refusal takes its own slot, and this share of the free ones.
_FREE_SHARE = 1 / 8
# The slots that a prompt transaction gives back.
_SLOTS_FOR_END = 1 / 2
# All slots come back after this time without a refusal or a late answer.
_WITHHELD_SECONDS = 2.0
# Late answers have other causes too, such as locks. They count only so long after a refusal.
_REFUSAL_HOLDS_SECONDS = 60.0
# A first answer is late after this share of the transaction's time.
_LATE_SHARE = 1 / 4


class Welcome(enum.Enum):
    """How the store has answered the first call of a transaction."""

    PROMPT = enum.auto()
    LATE = enum.auto()
    REFUSED = enum.auto()

    @classmethod
    def of(cls, error: PinionError | None, seconds: float, deadline: Deadline) -> Welcome:
        """Judges a call that has just ended. The store was told that it has so many `seconds`."""
        if error and is_shed(error, seconds):
            return cls.REFUSED
        return cls.LATE if deadline.seconds_left() < seconds * (1 - _LATE_SHARE) else cls.PROMPT


class ConcurrencyLimit:
    """Sets the bound of a gate."""

    def __init__(self, loop: asyncio.AbstractEventLoop, gate: Gate) -> None:
        self._loop = loop
        self._gate = gate
        self._bound_max = gate.calls_max
        self._refused_at = -math.inf
        self._timer: asyncio.TimerHandle | None = None

    def note(self, welcome: Welcome | None) -> None:
        """Notes the end of a transaction, before it leaves the gate."""
        gate = self._gate
        if gate.calls_max == self._bound_max and welcome is not Welcome.REFUSED:
            return
        if welcome is Welcome.PROMPT:
            gate.set_bound(min(gate.calls_max + _SLOTS_FOR_END, self._bound_max))
        # The garbage collector ends the calls of a closed loop.
        elif welcome and not self._loop.is_closed():
            self._withhold(welcome)

    def _withhold(self, welcome: Welcome) -> None:
        gate = self._gate
        gate.set_bound(max(gate.calls_max - 1 - gate.free_slots() * _FREE_SHARE, _SLOTS_MIN))
        now = time.monotonic()
        if welcome is Welcome.REFUSED:
            self._refused_at = now
        if now - self._refused_at < _REFUSAL_HOLDS_SECONDS:
            if self._timer:
                self._timer.cancel()
            self._timer = self._loop.call_later(_WITHHELD_SECONDS, gate.set_bound, self._bound_max)

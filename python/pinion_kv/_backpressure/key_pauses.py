"""The pause of a key whose lock has too long a queue. All of this runs on the I/O thread.

During the pause, the client has no more transactions at that key than the store has accepted, and
refuses further ones by itself.
"""

from __future__ import annotations

import copy
import random
import time
from dataclasses import dataclass

from .._errors import PinionError

_PAUSE_SECONDS_MAX = 1.0
_PAUSED_KEYS_MAX = 1024
# As at the store, a refusal takes one part in so many of the time left, up to a bound. That slows
# a program which begins the next transaction at once.
_DELAY_PART = 16
_DELAY_SECONDS_MAX = 0.1


@dataclass(slots=True)
class _KeyPause:
    refusal: PinionError
    bound: int
    end: float
    # That of the refused transaction.
    timeout: float


class KeyPauses:
    """The paused keys of one client. An `owner` is any object that stands for one transaction."""

    def __init__(self) -> None:
        # The key that the first step of a transaction waits for or holds, and the count by key.
        self._keys: dict[object, bytes] = {}
        self._in_flight: dict[bytes, int] = {}
        self._paused: dict[bytes, _KeyPause] = {}

    def refusal(self, key: bytes, timeout: float) -> PinionError | None:
        """Returns the store's error if the key's pause holds a new transaction back."""
        pause = self._paused.get(key)
        # A transaction with much more time may fit the queue.
        if not pause or timeout > 2 * pause.timeout or time.monotonic() >= pause.end:
            return None
        return pause.refusal if self._in_flight.get(key, 0) >= pause.bound else None

    def enter(self, owner: object, key: bytes) -> None:
        self.leave(owner)
        self._keys[owner] = key
        self._in_flight[key] = self._in_flight.get(key, 0) + 1

    def leave(self, owner: object) -> None:
        """This may be repeated."""
        key = self._keys.pop(owner, None)
        if key is not None and (count := self._in_flight.pop(key) - 1):
            self._in_flight[key] = count

    def note_refusal(self, refusal: PinionError, timeout: float) -> None:
        """Pauses the key of the refusal. The refused transaction must have left."""
        key = refusal.key or b""
        now = time.monotonic()
        self._paused.pop(key, None)
        if len(self._paused) >= _PAUSED_KEYS_MAX:
            self._paused = {key: it for key, it in self._paused.items() if now < it.end}
        if len(self._paused) < _PAUSED_KEYS_MAX:
            end = now + min(timeout, _PAUSE_SECONDS_MAX) * random.uniform(0.5, 1)
            bound = self._in_flight.get(key, 0)
            # The original has a traceback, which keeps its caller's objects alive.
            self._paused[key] = _KeyPause(copy.copy(refusal), bound, end, timeout)


def refusal_delay(seconds_left: float) -> float:
    """Returns the seconds after which a transaction that is held back fails."""
    return min(seconds_left / _DELAY_PART, _DELAY_SECONDS_MAX)

"""Lets large transactions share the memory that a store gives to their connection.

The store refuses a write beyond that memory, and the whole transaction is then sent again. So a
large transaction waits here before it sends its writes, and the oldest goes first. A holder may be
idle, or may itself wait for a transaction in this queue. So holders count only while one of them
makes progress. All but `Share.count` runs on the I/O thread.
"""

from __future__ import annotations

import asyncio
import bisect
import time
from typing import NamedTuple

from .._calls.deadline import Deadline
from .._errors import TimedOutError
from .._kv.operations import size_of
from .._rpc.wire import Struct

# The store's limit for all transactions of a connection, and its charge for each change.
_BYTES_MAX = 16 << 20
_ENTRY_BYTES = 128
# A transaction up to this size neither waits nor counts.
_SMALL_BYTES_MAX = 64 << 10
# Only the oldest transaction may go beyond this share. The rest lets it grow, and small ones pass.
_COMMON_SHARE = 3 / 4
_STALL_SECONDS = 1.0
# A waiter with less time than this gives up, because its answer would probably be late.
_TRY_SECONDS_MIN = 0.1


class Share:
    """The bytes of one try. All tries of a transaction have the same `began`."""

    def __init__(self, began: float) -> None:
        self.began = began
        # What the store will hold once it has all buffered writes.
        self.bytes = 0
        self.budget: MemoryBudget | None = None
        self._of_keys: dict[bytes, int] = {}

    def count(self, mutation: Struct) -> int:
        """Adds a buffered write, and returns its bytes. The caller's thread calls this."""
        size = size_of(mutation) + _ENTRY_BYTES
        self.bytes += size
        if "put" in mutation or "delete" in mutation:
            key = mutation["key"]
            self.bytes -= self._of_keys.get(key, 0)
            self._of_keys[key] = size
        return size

    def note_progress(self) -> None:
        """Notes that the store has answered a call of the try."""
        if self.budget:
            self.budget.note_progress(self)

    def leave(self) -> None:
        """Gives the bytes back, and ends the try's waits."""
        budget, self.budget = self.budget, None
        if budget:
            budget.remove(self)


class _Waiter(NamedTuple):
    # Holders come first, because their ends free the memory. The oldest of each kind comes first.
    rank: tuple[bool, float]
    share: Share
    grant: asyncio.Future[None]


class MemoryBudget:
    """The large transactions of one connection."""

    def __init__(self) -> None:
        self._bytes_max = _BYTES_MAX
        # The bytes that each holder may have sent.
        self._held: dict[Share, int] = {}
        # The holders that do not count until their next progress.
        self._stalled: set[Share] = set()
        # In the order of their ranks.
        self._waiters: list[_Waiter] = []
        self._progress_at = 0.0
        self._timer: asyncio.TimerHandle | None = None

    def lower_bound(self, bytes_max: int) -> None:
        self._bytes_max = min(self._bytes_max, bytes_max)

    async def wait(self, share: Share, deadline: Deadline) -> None:
        """Waits until a try may send its buffered writes, or has left."""
        if share.bytes <= _SMALL_BYTES_MAX and not share.budget:
            return
        share.budget = self
        rank = (share not in self._held, share.began)
        waiter = _Waiter(rank, share, asyncio.get_running_loop().create_future())
        bisect.insort(self._waiters, waiter, key=lambda each: each.rank)
        self._admit()
        if waiter.grant.done():
            return
        try:
            await asyncio.wait([waiter.grant], timeout=deadline.seconds_left() - _TRY_SECONDS_MIN)
        finally:
            if waiter.grant.cancel():
                self._waiters.remove(waiter)
                self._admit()
        if waiter.grant.cancelled():
            raise TimedOutError("the time ran out behind the client's other large transactions")

    def note_progress(self, share: Share) -> None:
        if share in self._held:
            self._stalled.discard(share)
            self._progress_at = time.monotonic()

    def remove(self, share: Share) -> None:
        self.note_progress(share)
        self._held.pop(share, None)
        for waiter in [each for each in self._waiters if each.share is share]:
            self._waiters.remove(waiter)
            waiter.grant.set_result(None)
        self._admit()

    def _admit(self) -> None:
        while self._waiters and self._fits(self._waiters[0].share):
            _, share, grant = self._waiters.pop(0)
            self._held[share] = share.bytes
            self.note_progress(share)
            grant.set_result(None)
        if self._waiters and not self._timer:
            seconds = self._progress_at + _STALL_SECONDS - time.monotonic()
            self._timer = asyncio.get_running_loop().call_later(seconds, self._look_for_stall)

    def _fits(self, share: Share) -> bool:
        """Returns whether the first waiter may go on."""
        others = [each for each in self._held if each is not share and each not in self._stalled]
        total = share.bytes + sum(self._held[each] for each in others)
        is_oldest = all(share.began <= each.began for each in others)
        if total <= self._bytes_max * (1 if is_oldest else _COMMON_SHARE):
            return True
        # No memory becomes free while all holders wait here.
        return {waiter.share for waiter in self._waiters}.issuperset(others)

    def _look_for_stall(self) -> None:
        self._timer = None
        if time.monotonic() - self._progress_at >= _STALL_SECONDS:
            self._stalled.update(self._held)
        self._admit()

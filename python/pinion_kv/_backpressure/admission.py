"""Queues a burst of calls for one key in the client. All of this runs on the I/O thread.

A store reads a crowded connection late, and refuses its waiters. Their retries would slow down the
key's owner, and a write that is unread at its deadline would be undetermined. Only callers without
locks wait here, and only behind calls for a key of their own.
"""

from __future__ import annotations

import asyncio
import itertools
import os
from collections import deque
from collections.abc import Iterable
from contextlib import ExitStack

from .._calls.deadline import Deadline
from .._errors import TimedOutError

# A call waits if so many are in flight for all keys, and so many for its busiest key.
_IN_FLIGHT_MAX = 256
_IN_FLIGHT_OF_KEY_MAX = 4
# A call counts once more for each such part of its size.
_CALL_BYTES = 16 * 1024
_KEYS_OF_CALL_MAX = 16
# A waiter with less time than this gives up, because its answer would probably be late.
_TRY_SECONDS_MIN = 0.1


class _Queue:
    def __init__(self) -> None:
        # All callers with this key, also those who wait in the queue of another key.
        self.users = 0
        self.in_flight = 0
        self.waiters: deque[tuple[asyncio.Future[None], int]] = deque()


class Admission:
    """The queues of one client."""

    def __init__(self) -> None:
        self._queues: dict[bytes, _Queue] = {}
        self._in_flight = 0
        self._process = os.getpid()

    async def acquire(self, keys: Iterable[bytes], size: int, deadline: Deadline) -> ExitStack:
        """Waits until a call of `size` bytes may be sent. Closing the result returns the permit."""
        named = itertools.islice(keys, _KEYS_OF_CALL_MAX)
        queues = {key: self._queues.get(key) or _Queue() for key in named}
        self._queues.update(queues)
        for queue in queues.values():
            queue.users += 1
        busiest = max(queues.values(), key=lambda queue: queue.users) if queues else _Queue()
        admitted, weight = asyncio.get_running_loop().create_future(), 1 + size // _CALL_BYTES

        def leave() -> None:
            # A forked child must not wake the waiters of its parent's loop.
            if self._process != os.getpid():
                return
            if not admitted.cancel():
                self._in_flight -= weight
                busiest.in_flight -= weight
                self._admit(busiest)
            for key, queue in queues.items():
                queue.users -= 1
                if not queue.users:
                    del self._queues[key]

        with ExitStack() as permit:
            permit.callback(leave)
            busiest.waiters.append((admitted, weight))
            self._admit(busiest)
            if not admitted.done():
                await asyncio.wait([admitted], timeout=deadline.seconds_left() - _TRY_SECONDS_MIN)
                if not admitted.done() or deadline.seconds_left() < _TRY_SECONDS_MIN:
                    raise TimedOutError("the time ran out behind the client's other calls")
            return permit.pop_all()

    def _admit(self, queue: _Queue) -> None:
        while queue.waiters and (
            self._in_flight < _IN_FLIGHT_MAX or queue.in_flight < _IN_FLIGHT_OF_KEY_MAX
        ):
            waiter, weight = queue.waiters.popleft()
            if not waiter.cancelled():
                self._in_flight += weight
                queue.in_flight += weight
                waiter.set_result(None)

"""A client's part of the wait queues of locks. All but `WaitQueues.enter` runs on the I/O thread.

One task asks the stores for all waiters of a lock. It names only the earliest ones, so the cost of
a call does not grow with the crowd.
"""

from __future__ import annotations

import asyncio
import bisect
import contextlib
import copy
import os
from collections.abc import Iterator
from typing import Any

from .._calls.deadline import Deadline
from .._calls.idempotent import Question
from .._calls.stores import Stores
from .._cluster.identity import ClusterAwayError
from .._errors import ConflictError, LeaseError, PinionError, TimedOutError, UnavailableError
from .._rpc.wire import Struct
from .._runtime.thread import call_soon, spawn
from .lease_calls import _state

# After these errors nothing was put, and a later try with the same lease may succeed.
KEEPS_LEASE = (ClusterAwayError, ConflictError, TimedOutError, UnavailableError)

# The store's limits.
_NAMED_MAX = 16
_WAIT_MS_MAX = 750
# The wait of a call that needs its answer at once. With 0 the call would be a try.
_WAIT_MS_MIN = 1
# The time for a call that waits. After a quarter of it, a second store is asked too.
_WAITING_CALL_SECONDS = 6.0
# Calls that wait at most: a quarter of a connection's. Further queues pause between their calls.
_WAITING_CALLS_MAX = 256


class Ticket:
    """A lease's position in a queue."""

    def __init__(self) -> None:
        self._status: bool | PinionError = False
        self._is_told = asyncio.Event()
        self._is_due = asyncio.Event()

    async def is_first(self, seconds: float) -> bool:
        """Waits for `seconds` to be first, and in any case for one answer."""
        if not self._is_due.is_set():
            with contextlib.suppress(asyncio.TimeoutError):
                await asyncio.wait_for(self._is_due.wait(), seconds)
        await self._is_told.wait()
        if isinstance(self._status, PinionError):
            raise copy.copy(self._status)
        return self._status

    def tell(self, status: bool | PinionError) -> None:
        self._status = status
        self._is_told.set()
        if status is False or isinstance(status, KEEPS_LEASE):
            self._is_due.clear()
        else:
            self._is_due.set()


class _Queue:
    def __init__(self) -> None:
        self.tickets: dict[int, Ticket] = {}
        self.leases: list[int] = []
        # Done once the earliest waiters are others than those of the last call.
        self.changed: asyncio.Future[None] = asyncio.Future()

    def add(self, lease: int, ticket: Ticket) -> None:
        self.tickets[lease] = ticket
        self.leases.insert(self._change_at(lease), lease)
        if self.leases[0] != lease:
            ticket.tell(False)

    def remove(self, lease: int) -> None:
        if self.tickets.pop(lease, None):
            del self.leases[self._change_at(lease)]

    def _change_at(self, lease: int) -> int:
        index = bisect.bisect_left(self.leases, lease)
        if index < _NAMED_MAX and not self.changed.done():
            self.changed.set_result(None)
        return index


class WaitQueues:
    """The locks for which a client has waiters."""

    def __init__(self, stores: Stores, timeout: float) -> None:
        self._stores, self._timeout = stores, timeout
        # By process: a forked child has neither the waiters nor the tasks of its parent.
        self._queues: dict[tuple[int, bytes], _Queue] = {}
        self._waiting_calls = 0

    @contextlib.contextmanager
    def enter(self, key: bytes, lease: int) -> Iterator[Ticket]:
        """Lets a lease wait in the queue until the end of the block."""
        ticket = Ticket()
        try:
            call_soon(lambda: self._queue(key).add(lease, ticket))
            yield ticket
        finally:
            call_soon(lambda: self._queue(key).remove(lease))

    async def is_first_for_try(self, key: bytes, lease: int) -> bool:
        """Asks whether a lease is first among the waiters that have asked lately."""
        [status] = await self._ask({"key": key, "waiting": [lease]}, self._timeout)
        if isinstance(status, PinionError):
            raise status
        return status is True

    def _queue(self, key: bytes) -> _Queue:
        if not (queue := self._queues.get((os.getpid(), key))):
            queue = self._queues[os.getpid(), key] = _Queue()
            spawn(self._run(key, queue))
        return queue

    async def _run(self, key: bytes, queue: _Queue) -> None:
        named: list[int] = []
        may_wait = False
        while named or queue.leases:
            before, named, queue.changed = named, queue.leases[:_NAMED_MAX], asyncio.Future()
            leaving = [lease for lease in before if lease not in named]
            # Earlier waiters may have displaced the first one, and no further answer names it.
            for displaced in filter(None, map(queue.tickets.get, leaving)):
                displaced.tell(False)
            request = {"key": key, "waiting": named, "leaving": leaving}
            # A call with news neither waits nor is given up, so constant changes starve nobody.
            if may_wait and named == before:
                call = spawn(self._ask({**request, "waitMs": _WAIT_MS_MAX}, _WAITING_CALL_SECONDS))
                self._waiting_calls += 1
                ends: list[asyncio.Future[Any]] = [call, queue.changed]
                await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
                self._waiting_calls -= 1
                if call.cancel():
                    may_wait = False
                    continue
                statuses = call.result()
            else:
                statuses = await self._ask({**request, "waitMs": _WAIT_MS_MIN}, self._timeout)
            for lease, status in zip(named, statuses, strict=False):
                if ticket := queue.tickets.get(lease):
                    ticket.tell(status)
            may_wait = not any(statuses) and self._waiting_calls < _WAITING_CALLS_MAX
            if not may_wait:
                await asyncio.wait([queue.changed], timeout=_WAIT_MS_MAX / 1000)
        del self._queues[os.getpid(), key]

    async def _ask(self, request: Struct, seconds: float) -> list[bool | PinionError]:
        """Returns for each waiter whether it is first, or why the call could not tell."""
        indexes = range(len(request["waiting"]))
        try:
            answer = await Question(self._stores, "lease", {"line": request}).ask(Deadline(seconds))
        except PinionError as error:
            return [copy.copy(error) for _ in indexes]
        # If the stores keep no queue, the earliest waiter of each client tries.
        return list(map(_status, answer.get("leases", []))) or [index == 0 for index in indexes]


def _status(lease: Struct) -> bool | PinionError:
    state = _state(lease)
    return state if isinstance(state, LeaseError) else bool(lease["alive"]["first"])

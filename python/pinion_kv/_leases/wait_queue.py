"""A client's part of the lines for locks. All but `Lines.enter` runs on the I/O thread.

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
# Calls that wait at most: a quarter of a connection's. Further lines pause between their calls.
_WAITING_CALLS_MAX = 256


class Ticket:
    """A lease's position in a line."""

    def __init__(self) -> None:
        self._turn: bool | PinionError = False
        self._is_told = asyncio.Event()
        self._is_due = asyncio.Event()

    async def is_first(self, seconds: float) -> bool:
        """Waits for `seconds` to be first, and in any case for one answer."""
        if not self._is_due.is_set():
            with contextlib.suppress(asyncio.TimeoutError):
                await asyncio.wait_for(self._is_due.wait(), seconds)
        await self._is_told.wait()
        if isinstance(self._turn, PinionError):
            raise copy.copy(self._turn)
        return self._turn

    def tell(self, turn: bool | PinionError) -> None:
        self._turn = turn
        self._is_told.set()
        if turn is False or isinstance(turn, KEEPS_LEASE):
            self._is_due.clear()
        else:
            self._is_due.set()


class _Line:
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


class Lines:
    """The locks for which a client has waiters."""

    def __init__(self, stores: Stores, timeout: float) -> None:
        self._stores, self._timeout = stores, timeout
        # By process: a forked child has neither the waiters nor the tasks of its parent.
        self._lines: dict[tuple[int, bytes], _Line] = {}
        self._waiting_calls = 0

    @contextlib.contextmanager
    def enter(self, key: bytes, lease: int) -> Iterator[Ticket]:
        """Lets a lease stand in line until the end of the block."""
        ticket = Ticket()
        try:
            call_soon(lambda: self._line(key).add(lease, ticket))
            yield ticket
        finally:
            call_soon(lambda: self._line(key).remove(lease))

    async def is_first_for_try(self, key: bytes, lease: int) -> bool:
        """Asks whether a lease is first among the waiters that have asked lately."""
        [turn] = await self._ask({"key": key, "waiting": [lease]}, self._timeout)
        if isinstance(turn, PinionError):
            raise turn
        return turn is True

    def _line(self, key: bytes) -> _Line:
        if not (line := self._lines.get((os.getpid(), key))):
            line = self._lines[os.getpid(), key] = _Line()
            spawn(self._run(key, line))
        return line

    async def _run(self, key: bytes, line: _Line) -> None:
        named: list[int] = []
        may_wait = False
        while named or line.leases:
            before, named, line.changed = named, line.leases[:_NAMED_MAX], asyncio.Future()
            leaving = [lease for lease in before if lease not in named]
            request = {"key": key, "waiting": named, "leaving": leaving}
            # A call with news neither waits nor is given up, so constant changes starve nobody.
            if may_wait and named == before:
                call = spawn(self._ask({**request, "waitMs": _WAIT_MS_MAX}, _WAITING_CALL_SECONDS))
                self._waiting_calls += 1
                ends: list[asyncio.Future[Any]] = [call, line.changed]
                await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
                self._waiting_calls -= 1
                if call.cancel():
                    may_wait = False
                    continue
                turns = call.result()
            else:
                turns = await self._ask({**request, "waitMs": _WAIT_MS_MIN}, self._timeout)
            for lease, turn in zip(named, turns, strict=False):
                if ticket := line.tickets.get(lease):
                    ticket.tell(turn)
            may_wait = not any(turns) and self._waiting_calls < _WAITING_CALLS_MAX
            if not may_wait:
                await asyncio.wait([line.changed], timeout=_WAIT_MS_MAX / 1000)
        del self._lines[os.getpid(), key]

    async def _ask(self, request: Struct, seconds: float) -> list[bool | PinionError]:
        """Returns for each waiter whether it is first, or why the call could not tell."""
        indexes = range(len(request["waiting"]))
        try:
            answer = await Question(self._stores, "lease", {"line": request}).ask(Deadline(seconds))
        except PinionError as error:
            return [copy.copy(error) for _ in indexes]
        # If the stores keep no line, the earliest waiter of each client tries.
        return list(map(_turn, answer.get("leases", []))) or [index == 0 for index in indexes]


def _turn(lease: Struct) -> bool | PinionError:
    state = _state(lease)
    return state if isinstance(state, LeaseError) else bool(lease["alive"]["first"])

"""Sends the steps of a try in the order in which they have started.

A step takes its turn on its caller's thread, and ends it when its last call is sent. So a step that
still waits, for example for a connection, is passed neither by later steps nor by later writes.
A read of a `FirstTry` keeps its turn until its answer, because the session may have to repeat it.

The threads share no lock. Each method of a deque is atomic.
"""

from __future__ import annotations

import asyncio
from collections import deque
from typing import TYPE_CHECKING

from .._calls.deadline import Deadline
from .._errors import TimedOutError
from .._runtime.thread import call_soon

if TYPE_CHECKING:
    from typing_extensions import Self


class Turn:
    """The place of one step in `line`, which has the turns of a try that have not ended."""

    __slots__ = ("_has_ended", "_line", "_woken", "position")

    def __init__(self, line: deque[Turn], position: int) -> None:
        # How many mutations were made before the step.
        self.position = position
        self._line = line
        self._has_ended = False
        self._woken: asyncio.Future[None] | None = None
        line.append(self)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.end()

    async def wait(self, deadline: Deadline) -> None:
        """Waits on the I/O thread until all earlier turns have ended."""
        if self._may_go():
            return
        self._woken = asyncio.get_running_loop().create_future()
        # Another thread may have ended the last earlier turn before it could see the future.
        if not self._may_go():
            await asyncio.wait([self._woken], timeout=deadline.seconds_left())
        if not self._may_go():
            raise TimedOutError("the time ran out behind the transaction's earlier steps")

    def end(self) -> None:
        """Lets the next step go. Any thread may call this, also again."""
        if self._has_ended:
            return
        self._has_ended = True
        # The caller's thread and the I/O thread may both get here.
        try:
            self._line.remove(self)
        except ValueError:
            return
        if self._line and (first := self._first()) and first._woken:
            call_soon(first._wake)

    def _may_go(self) -> bool:
        # A caller ends its turn early only if it drops the step, and then nothing is committed.
        return self._first() is self or self._has_ended

    def _first(self) -> Turn | None:
        try:
            return self._line[0]
        except IndexError:
            return None

    def _wake(self) -> None:
        if self._woken and not self._woken.done():
            self._woken.set_result(None)

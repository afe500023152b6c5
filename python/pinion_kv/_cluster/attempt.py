"""A change of a client's connection, for which callers wait. It runs on the I/O thread."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any

from .._calls.deadline import Deadline
from .._runtime.thread import is_running, spawn


class Attempt:
    """An attempt to connect. Its waiters go on in the order of their arrival."""

    def __init__(self, connect: Coroutine[Any, Any, None]) -> None:
        # The keys are an ordered set. A waiter removes its event when it runs again.
        self._waiters: dict[asyncio.Event, None] = {}
        self._followers = 0
        self._task = spawn(self._run(connect))

    def is_running(self) -> bool:
        return is_running(self._task)

    def is_waking(self) -> bool:
        """Returns whether the attempt has ended, and some of its callers have yet to run."""
        return bool(self._waiters or self._followers) and self._task.done()

    async def wait(self, deadline: Deadline | None = None) -> None:
        """Waits for the end of the attempt or for the deadline."""
        woken = asyncio.Event()
        loop = asyncio.get_running_loop()
        timer = loop.call_later(deadline.seconds_left(), woken.set) if deadline else None
        self._waiters[woken] = None
        try:
            await woken.wait()
        finally:
            del self._waiters[woken]
            if timer:
                timer.cancel()
        if self._task.done():
            self._task.result()

    async def follow_waiters(self) -> None:
        """Lets the earlier callers run first. All of them are in the loop's queue."""
        self._followers += 1
        try:
            await asyncio.sleep(0)
        finally:
            self._followers -= 1

    async def _run(self, connect: Coroutine[Any, Any, None]) -> None:
        try:
            await connect
        finally:
            for woken in self._waiters:
                woken.set()

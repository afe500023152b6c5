"""Connects through the first of several endpoints at which a store answers (RFC 8305)."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine, Iterable
from typing import Any

from .._runtime.thread import spawn
from .._transport.connection import Connection

# How long an endpoint of a name is tried alone at most, if the name has another one.
_NAME_HEAD_START_SECONDS_MAX = 0.25

# A try gives a connection, None after a failure, or the tries for the endpoints of a name.
Try = Callable[[], Coroutine[Any, Any, "Connection | list[Try] | None"]]


async def race(tries: Iterable[Try], head_start: float) -> Connection | None:
    """Begins the next try after each failure or `head_start`. Returns the first connection."""
    # Each try with the head start of the one before it.
    untried = deque((each, head_start) for each in tries)
    within_name = min(head_start, _NAME_HEAD_START_SECONDS_MAX)
    running: list[asyncio.Task[Connection | list[Try] | None]] = []
    try:
        while untried or running:
            if untried:
                running.append(spawn(untried.popleft()[0]()))
            timeout = untried[0][1] if untried else None
            await asyncio.wait(running, timeout=timeout, return_when=asyncio.FIRST_COMPLETED)
            for done in [each for each in running if each.done()]:
                running.remove(done)
                if isinstance(result := done.result(), Connection):
                    return result
                untried.extendleft((each, within_name) for each in reversed(result or []))
        return None
    finally:
        for loser in running:
            loser.add_done_callback(_close)


def _close(loser: asyncio.Task[Connection | list[Try] | None]) -> None:
    if isinstance(connection := loser.result(), Connection):
        connection.close()

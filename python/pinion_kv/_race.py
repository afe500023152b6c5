"""Connects to a name through the first of its addresses at which a store answers (RFC 8305)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from ._connection import Connection
from ._errors import PermissionDeniedError, PinionError, TlsError, UnavailableError
from ._network import Endpoint, resolve
from ._thread import spawn

# How long an address is tried alone.
_HEAD_START_SECONDS = 0.25


async def open_first(
    host: str, port: int, patience: float, make: Callable[[Endpoint], Connection]
) -> Connection | PinionError:
    """Returns an open connection, or why there is none. Must not be cancelled."""
    try:
        untried = await asyncio.wait_for(resolve(host, port), patience)
    except (OSError, UnicodeError, asyncio.TimeoutError) as error:
        return UnavailableError(f"{host}:{port}: {str(error) or 'no answer from the resolver'}")
    attempts: dict[asyncio.Task[PinionError | None], Connection] = {}
    failures: list[PinionError] = []
    try:
        while untried or attempts:
            if untried:
                connection = make(untried.pop(0))
                attempts[spawn(_open(connection))] = connection
            timeout = _HEAD_START_SECONDS if untried else None
            await asyncio.wait(attempts, timeout=timeout, return_when=asyncio.FIRST_COMPLETED)
            for attempt in [each for each in attempts if each.done()]:
                connection = attempts.pop(attempt)
                if (failure := attempt.result()) is None:
                    return connection
                failures.append(failure)
    finally:
        for attempt, loser in attempts.items():
            spawn(_close_after(attempt, loser))
    # What a store has said matters more than an address at which there is none.
    said = (each for each in failures if isinstance(each, PermissionDeniedError | TlsError))
    return next(said, UnavailableError("; ".join(dict.fromkeys(map(str, failures)))))


async def _open(connection: Connection) -> PinionError | None:
    try:
        await connection.open()
    except (UnavailableError, PermissionDeniedError, TlsError) as error:
        # A copy, because the traceback would keep objects of pycapnp.
        return type(error)(str(error))
    return None


async def _close_after(attempt: asyncio.Task[PinionError | None], loser: Connection) -> None:
    await asyncio.wait([attempt])
    loser.close()

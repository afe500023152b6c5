"""Connects through the first of several addresses at which a store answers (RFC 8305)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterable
from typing import Any, TypeVar

from ._connection import Connection
from ._errors import PermissionDeniedError, PinionError, TlsError, UnavailableError
from ._network import Endpoint, resolve
from ._thread import spawn

T = TypeVar("T")

# How long an address of a name is tried alone.
_HEAD_START_SECONDS = 0.25


async def open_first(
    host: str,
    port: int,
    patience: float,
    make: Callable[[Endpoint], Connection],
    head_start: float = _HEAD_START_SECONDS,
) -> Connection | PinionError:
    """Returns an open connection to a name, or why there is none. Must not be cancelled."""
    try:
        endpoints = await asyncio.wait_for(resolve(host, port), patience)
    except (OSError, UnicodeError, asyncio.TimeoutError) as error:
        return UnavailableError(f"{host}:{port}: {str(error) or 'no answer from the resolver'}")
    failures: list[PinionError] = []

    async def attempt(endpoint: Endpoint) -> Connection | None:
        connection = make(endpoint)
        try:
            await connection.open()
        except (UnavailableError, PermissionDeniedError, TlsError) as error:
            failures.append(error.with_traceback(None))
            return None
        return connection

    if won := await race(endpoints, attempt, min(head_start, _HEAD_START_SECONDS)):
        return won[1]
    # What a store has said matters more than an address at which there is none.
    said = (each for each in failures if isinstance(each, PermissionDeniedError | TlsError))
    return next(said, UnavailableError("; ".join(dict.fromkeys(map(str, failures)))))


async def race(
    addresses: Iterable[T],
    attempt: Callable[[T], Coroutine[Any, Any, Connection | None]],
    head_start: float,
) -> tuple[T, Connection] | None:
    """Tries the next address after each failure or `head_start`. Returns the first that opens."""
    untried = list(addresses)
    attempts: dict[asyncio.Task[Connection | None], T] = {}
    try:
        while untried or attempts:
            if untried:
                address = untried.pop(0)
                attempts[spawn(attempt(address))] = address
            timeout = head_start if untried else None
            await asyncio.wait(attempts, timeout=timeout, return_when=asyncio.FIRST_COMPLETED)
            for done in [each for each in attempts if each.done()]:
                address = attempts.pop(done)
                if connection := done.result():
                    return address, connection
        return None
    finally:
        for loser in attempts:
            loser.add_done_callback(_close)


def _close(loser: asyncio.Task[Connection | None]) -> None:
    if connection := loser.result():
        connection.close()

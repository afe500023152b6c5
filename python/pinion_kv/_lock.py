"""Locks. The holder has put the key of that name with a lease of its own, as in the Rust client."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from ._deadline import Deadline
from ._lease import AsyncLease

if TYPE_CHECKING:
    from typing_extensions import Self

    from ._client import AsyncClient

TTL_SECONDS = 10.0
_PAUSE_SECONDS = 0.2


class AsyncLock:
    """A lock that is held, or an election that is won. The end of its block releases it."""

    lease: AsyncLease
    """A transaction that demands this lease commits before those of any later holder."""

    fence: int
    """The fencing number, which is larger than that of every earlier holder."""

    def __init__(self, lease: AsyncLease, fence: int) -> None:
        self.lease, self.fence = lease, fence

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        await self.lease.__aexit__(kind)

    async def release(self, *, timeout: float | None = None) -> None:
        """Revokes its lease. `LeaseEndedError` says that the lock was lost before."""
        await self.lease.revoke(timeout=timeout)


async def pause(client: AsyncClient, seconds: float = _PAUSE_SECONDS) -> None:
    """Sleeps in the way of the client: it blocks the thread, or suspends the task."""
    if seconds > 0:
        await client._run(asyncio.sleep(seconds), Deadline(seconds))

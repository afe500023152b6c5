"""Elections: a lock whose value names the leader."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import TYPE_CHECKING

from ._answers import Effect
from ._errors import ConflictError, TimedOutError, UnavailableError, WatchLostError
from ._lock import TTL_SECONDS, AsyncLock, pause
from ._operations import Data

if TYPE_CHECKING:
    from ._client import AsyncClient


@dataclass(frozen=True)
class Leader:
    """The value with which the leader has campaigned, and its fencing number."""

    value: bytes
    fence: int


class AsyncElection:
    """An election as one candidate or observer sees it, from `AsyncClient.election`."""

    def __init__(self, client: AsyncClient, name: bytes) -> None:
        self._client = client
        self._name = name
        self._won: AsyncLock | None = None

    async def campaign(
        self, value: Data, *, ttl: float = TTL_SECONDS, wait: float | None = None
    ) -> AsyncLock:
        """Waits until this candidate leads. The arguments are those of the client's `lock`."""
        self._won = won = await self._client.lock(self._name, ttl=ttl, wait=wait, value=value)
        return won

    async def resign(self) -> None:
        """Releases the lock of the last campaign, unless it was released before."""
        won, self._won = self._won, None
        if won:
            await won.__aexit__(None)

    async def leader(self, *, timeout: float | None = None) -> Leader | None:
        """Returns the present leader, or None."""
        return (await self._read(timeout))[0]

    async def observe(self) -> AsyncIterator[Leader | None]:
        """Yields the present leader or None, and then each change.

        It outlasts times in which the cluster is away, and may skip the leaders of such a time.
        """
        known, read_ts = await self._read(None)
        yield known
        while True:
            try:
                if not read_ts:
                    leader, read_ts = await self._read(None)
                    if leader != known:
                        yield (known := leader)
                async for batch in await self._client.txn_watch(self._name, after=read_ts):
                    for event in batch.events:
                        if (leader := _leader(event.value, event.commit_ts)) != known:
                            yield (known := leader)
            except (ConflictError, TimedOutError, UnavailableError, WatchLostError):
                read_ts = 0
                await pause(self._client)

    async def _read(self, timeout: float | None) -> tuple[Leader | None, int]:
        request = {"keys": [self._name]}
        answer = await self._client._call("txn", "get", request, Effect.READ, timeout)
        [found] = answer["results"]
        return _leader(found.get("value"), found["commitTs"]), answer["readTs"]


def _leader(value: bytes | None, commit_ts: int) -> Leader | None:
    return None if value is None else Leader(value, commit_ts)

"""The holds that keep snapshots readable beyond the retention. This runs on the I/O thread."""

from __future__ import annotations

import asyncio
import contextlib
import os

from .._calls.deadline import Deadline
from .._calls.idempotent import Question
from .._calls.stores import Stores
from .._cluster.identity import cluster_of
from .._errors import ClosedError, PinionError, TooOldError
from .._rpc.wire import Struct
from .._runtime.thread import spawn

# The pause after a renewal that has failed.
_RETRY_SECONDS = 0.5
# The time for a call in the background. A hold lasts longer than this without a renewal.
_CALL_SECONDS = 10.0


class Hold:
    """A task renews it until it is released, its snapshot is too old, or its client is closed."""

    def __init__(self, stores: Stores, at: int | None) -> None:
        self.read_ts = at or 0
        self._stores = stores
        # A program may have seeded `random`, or forked.
        self._id = int.from_bytes(os.urandom(8), "little")
        self._origin = 0
        self._pause_seconds = _RETRY_SECONDS
        self._renewing: asyncio.Task[None] | None = None

    async def take(self, deadline: Deadline) -> None:
        answer = await self._send(deadline)
        cluster = cluster_of(answer)
        self._origin = cluster.id
        self.read_ts = cluster.note_issued(answer["held"]["readTs"])

    def keep(self) -> None:
        """Begins the renewals."""
        self._renewing = spawn(self._renew())

    def stop(self) -> None:
        """Ends the renewals."""
        if self._renewing:
            self._renewing.cancel()

    async def release(self, deadline: Deadline) -> None:
        await self._send(deadline, releases=True)

    async def abandon(self, _client: object) -> None:
        """Tries to release it. The reference keeps its client open until then."""
        self.stop()
        with contextlib.suppress(PinionError):
            await self.release(Deadline(_CALL_SECONDS))

    async def _renew(self) -> None:
        while True:
            await asyncio.sleep(self._pause_seconds)
            try:
                await self._send(Deadline(_CALL_SECONDS))
            except (TooOldError, ClosedError):
                return
            except PinionError:
                # Even a hold that has ended can be taken again while its snapshot is kept.
                self._pause_seconds = _RETRY_SECONDS

    async def _send(self, deadline: Deadline, releases: bool = False) -> Struct:
        name = {"id": self._id, "readTs": self.read_ts, "origin": self._origin}
        answer = await Question(self._stores, "hold", {**name, "release": releases}).ask(deadline)
        self._pause_seconds = max(answer["held"]["renewAfterMs"] / 1000, _RETRY_SECONDS)
        return answer

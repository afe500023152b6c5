"""Frees a lock whose lease is shared. This runs on the I/O thread.

No expiry would free it, so each step is repeated until it succeeds or the client is closed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from .._calls.deadline import Deadline
from .._calls.idempotent import ask_outcome
from .._calls.stores import Stores
from .._cluster.identity import NOT_MATCH
from .._errors import PinionError, StoreError, UndeterminedError
from .._runtime.thread import spawn
from .._txn.name import TransactionName
from .claim import Claim
from .wait_queue import KEEPS_LEASE

# The steps of many lost locks must not delay the keep-alives.
_RUNNING_MAX = 16
_TRY_SECONDS = 10.0
_PAUSE_SECONDS = 0.2

_Step = Callable[[Deadline], Awaitable[object]]


class Releases:
    """Each method makes the first try, and leaves further ones to the background."""

    def __init__(self, stores: Stores) -> None:
        self._stores = stores
        self._running = asyncio.Semaphore(_RUNNING_MAX)

    async def release(self, claim: Claim) -> None:
        await self._persist(lambda deadline: claim.delete(self._stores, deadline))

    async def take_back(self, put: TransactionName, lease: int, _client: object) -> None:
        """Takes back the put of a lock's key by a transaction whose caller has not got the lock.

        The reference keeps the client open during the first try.
        """

        async def undo(deadline: Deadline) -> None:
            # The question bars a commit that is still on its way.
            if fence := await ask_outcome(self._stores, put, deadline):
                await Claim(put.key, lease, fence, is_shared=True).delete(self._stores, deadline)

        await self._persist(undo)

    async def _persist(self, step: _Step) -> None:
        if not await self._settles(step):
            spawn(self._repeat(step))

    async def _repeat(self, step: _Step) -> None:
        await asyncio.sleep(_PAUSE_SECONDS)
        await self._persist(step)

    async def _settles(self, step: _Step) -> bool:
        """Returns whether another try would be useless."""
        async with self._running:
            try:
                await step(Deadline(_TRY_SECONDS))
            except PinionError as error:
                return not _may_pass(error)
        return True


def _may_pass(error: PinionError) -> bool:
    # A failure of a store, such as a full disk, may pass too.
    is_failure = isinstance(error, StoreError) and error.kind not in ("tooOld", NOT_MATCH)
    return is_failure or isinstance(error, (*KEEPS_LEASE, UndeterminedError))

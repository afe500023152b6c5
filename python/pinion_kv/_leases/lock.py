"""Locks. The holder has put the key of that name with a lease, as in the Rust client."""

from __future__ import annotations

import asyncio
import contextlib
import functools
from typing import TYPE_CHECKING

from .._calls.deadline import Deadline
from .._calls.retry import Effect
from .._errors import (
    ClosedError,
    ConditionFailedError,
    LeaseEndedError,
    PinionError,
    TimedOutError,
)
from .._kv.operations import Data, UnchangedSince
from .._runtime.notices import notify_if_undetermined
from .._runtime.thread import call_soon
from .._txn.transaction import AsyncTransaction
from .claim import Claim
from .lease import AsyncLease

if TYPE_CHECKING:
    from typing_extensions import Self

    from .._client import AsyncClient

# No lease has this id.
_NEVER_GRANTED = 0
_PAUSE_SECONDS = 0.2


class AsyncLock:
    """A lock that is held, or an election that is won. The end of its block releases it."""

    lease: AsyncLease
    """The lock's handle of its lease. It is lost with the lock, even if a shared lease lives on."""

    fence: int
    """The fencing number, which is larger than that of every earlier holder."""

    def __init__(self, lease: AsyncLease, fence: int, name: bytes) -> None:
        self.lease, self.fence = lease, fence
        self._claim = Claim(name, lease.id, fence, is_shared=lease._held.is_joined)
        # Whether a release of the held lock has begun, and has got no answer.
        self._is_releasing = False
        call_soon(functools.partial(lease._renewals.add_lock, lease._held, self._claim))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        try:
            if self.lease._is_ours():
                await self.release()
        except PinionError:
            # The block's own exception matters more.
            if kind is None:
                raise

    async def proclaim(self, value: Data, *, timeout: float | None = None) -> None:
        """Changes the value of the lock's key, and keeps the fencing number.

        `LeaseEndedError` says that the lock is lost. After other errors the call may be repeated.
        """
        lease, claim, client = self.lease, self._claim, self.lease._client
        deadline = client._deadline(timeout)

        async def put(transaction: AsyncTransaction) -> int:
            transaction.put(claim.name, value, UnchangedSince(claim.version), lease=lease.id)
            return await transaction.commit()

        while not lease.is_lost():
            if (seconds := deadline.seconds_left()) <= 0:
                raise TimedOutError(f"the value of the lock {claim.name!r} was not changed in time")
            try:
                claim.version = await client.transact(put, timeout=seconds)
                return
            except ConditionFailedError:
                await client._run(lease._renewals.check(lease._held, claim, deadline), deadline)
            except LeaseEndedError:
                lease._held.mark_lost()
                call_soon(functools.partial(lease._renewals.remove, lease._held))
        raise self._lost()

    async def release(self, *, timeout: float | None = None) -> None:
        """Revokes its lease, or only deletes its key if the lease is shared.

        `LeaseEndedError` says that the lock was lost before. After other errors the key may still
        be there, and the call may be repeated. The client itself goes on trying to delete the key
        of a shared lease.
        """
        is_repeated = self._is_releasing
        self._is_releasing = was_held = is_repeated or not self.lease.is_lost()
        try:
            if self._claim.is_shared:
                was_held = was_held and (await self._delete_key(timeout) or is_repeated)
            elif ended := await self.lease._end(timeout, is_repeated):
                # An answer with no time left lists the keys that the lease had at its end.
                was_held = ended.left > 0 or self._claim.name in ended.keys
        except LeaseEndedError:
            was_held = False
        self._is_releasing = False
        if not was_held:
            raise self._lost()

    async def _delete_key(self, timeout: float | None) -> bool:
        lease = self.lease
        deadline = lease._client._deadline(timeout)
        release = lease._renewals.release(lease._held, self._claim, deadline)
        try:
            return await lease._client._run(release, deadline, Effect.RAW_WRITE)
        except PinionError as error:
            notify_if_undetermined(error, "the release of a lock")
            raise
        finally:
            # This frees the lock even if the caller was cancelled before the call began.
            lease._abandon()

    async def _demand(self, transaction: AsyncTransaction) -> None:
        try:
            await self._verify(transaction)
        except BaseException:
            # A caller that ignores the error must not commit.
            with contextlib.suppress(ClosedError):
                transaction.demand_lease(_NEVER_GRANTED)
            raise
        transaction.demand_lease(self.lease)

    async def _verify(self, transaction: AsyncTransaction) -> None:
        if self.lease.is_lost():
            raise self._lost()
        # Unlike a condition, a check lets the transaction run again after a proclamation.
        transaction.check(self._claim.name)
        [found] = await transaction._find([self._claim.name])
        if self._claim.is_unchanged(found):
            return
        client = self.lease._client
        deadline = Deadline(max(transaction._session.deadline.seconds_left(), _PAUSE_SECONDS))
        holds = client._run(self._claim.holds(client._stores, deadline), deadline)
        if not await transaction._step(holds):
            raise self._lost()

    def _lost(self) -> LeaseEndedError:
        error = LeaseEndedError(
            f"the lock {self._claim.name!r} is lost: lease {self.lease.id} has ended or was not "
            "prolonged in time, or the key was deleted or overwritten"
        )
        error.lease, error.key = self.lease.id, self._claim.name
        return error


async def pause(client: AsyncClient, seconds: float = _PAUSE_SECONDS) -> None:
    """Sleeps in the way of the client: it blocks the thread, or suspends the task."""
    if seconds > 0:
        await client._run(asyncio.sleep(seconds), Deadline(seconds))

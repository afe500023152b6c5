"""Locks. The holder has put the key of that name with a lease of its own, as in the Rust client."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import time
from typing import TYPE_CHECKING

from ._claim import Claim
from ._deadline import Deadline, end_of_wait
from ._errors import (
    ConditionFailedError,
    ConflictError,
    LeaseEndedError,
    LockHeldError,
    PinionError,
    TimedOutError,
    UnavailableError,
    UndeterminedError,
)
from ._lease import AsyncLease
from ._operations import Data, UnchangedSince
from ._thread import call_soon
from ._transaction import AsyncTransaction
from ._watch import AsyncWatch

if TYPE_CHECKING:
    from typing_extensions import Self

    from ._client import AsyncClient

TTL_SECONDS = 10.0
_PAUSE_SECONDS = 0.2
# How long a watch's `poll` may wait.
_POLL_SECONDS = 1.0
_TRANSIENT = (ConflictError, LeaseEndedError, TimedOutError, UnavailableError, UndeterminedError)


class AsyncLock:
    """A lock that is held, or an election that is won. The end of its block releases it."""

    lease: AsyncLease
    """A transaction that demands this lease commits before those of any later holder."""

    fence: int
    """The fencing number, which is larger than that of every earlier holder."""

    def __init__(self, lease: AsyncLease, fence: int, name: bytes) -> None:
        self.lease, self.fence = lease, fence
        self._claim = Claim(name, lease.id, fence)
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
        """Revokes its lease. `LeaseEndedError` says that the lock was lost before.

        After other errors the key may still be there, and the call may be repeated.
        """
        is_repeated = self._is_releasing
        self._is_releasing = was_held = is_repeated or not self.lease.is_lost()
        try:
            if ended := await self.lease._end(timeout, is_repeated):
                # An answer with no time left lists the keys that the lease had at its end.
                was_held = ended.left > 0 or self._claim.name in ended.keys
        except LeaseEndedError:
            was_held = False
        self._is_releasing = False
        if not was_held:
            raise self._lost()

    def _lost(self) -> LeaseEndedError:
        error = LeaseEndedError(
            f"the lock {self._claim.name!r} is lost: lease {self.lease.id} has ended or was not "
            "prolonged in time, or the key was deleted or overwritten"
        )
        error.lease, error.key = self.lease.id, self._claim.name
        return error


class Waiter:
    """One caller's attempts to take a lock."""

    def __init__(self, client: AsyncClient, name: bytes, ttl: float, wait: float | None) -> None:
        self._client, self._name, self._ttl = client, name, ttl
        self._end = end_of_wait("wait", wait)
        self._watch: AsyncWatch | None = None

    async def acquire(self, value: bytes) -> AsyncLock:
        lease = await self._client.hold_lease(self._ttl)
        while True:
            try:
                if lease.is_lost():
                    lease = await self._client.hold_lease(self._ttl)
                if fence := await self._take(value, lease.id):
                    return AsyncLock(lease, fence, self._name)
                if self._seconds_left() <= 0:
                    break
                await self._wait_for_change()
            except BaseException as error:
                # This takes back a put whose outcome is unknown.
                lease._abandon()
                if not isinstance(error, _TRANSIENT) or self._seconds_left() <= 0:
                    raise
                await pause(self._client)
        with contextlib.suppress(PinionError):
            await lease.revoke()
        held = LockHeldError(f"the lock {self._name!r} has another holder")
        held.key = self._name
        raise held

    def _seconds_left(self) -> float:
        return self._end - time.monotonic()

    async def _take(self, value: bytes, lease: int) -> int | None:
        """Puts the key if it is absent, and returns the timestamp of that commit."""

        async def put(transaction: AsyncTransaction) -> int | None:
            if await transaction.get(self._name) is not None:
                return None
            transaction.put(self._name, value, lease=lease)
            return await transaction.commit()

        return await self._client.transact(put)

    async def _wait_for_change(self) -> None:
        """Waits until the key may have changed. It may have before a new watch."""
        end = min(self._end - _POLL_SECONDS, time.monotonic() + self._ttl)
        try:
            if end <= time.monotonic():
                await pause(self._client, min(self._seconds_left(), _PAUSE_SECONDS))
            elif self._watch is None:
                self._watch = await self._client.txn_watch(self._name)
            else:
                while time.monotonic() < end and not (await self._watch.poll()).events:
                    pass
        except PinionError:
            self._watch = None
            await pause(self._client)


async def pause(client: AsyncClient, seconds: float = _PAUSE_SECONDS) -> None:
    """Sleeps in the way of the client: it blocks the thread, or suspends the task."""
    if seconds > 0:
        await client._run(asyncio.sleep(seconds), Deadline(seconds))

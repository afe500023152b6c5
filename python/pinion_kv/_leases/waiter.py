"""Taking a lock. The first waiter in the queue watches the key, and puts it when it is absent.

A waiter whose time is over makes a last try, which passes dead waiters.
"""

from __future__ import annotations

import asyncio
import contextlib
import enum
import time
from typing import TYPE_CHECKING

from .._calls.deadline import Deadline, end_of_wait
from .._cluster.identity import lost_lease
from .._errors import LeaseEndedError, LockHeldError, PinionError, UndeterminedError
from .._kv.watch import AsyncWatch
from .._runtime.notices import notify_if_undetermined
from .._runtime.thread import call_soon
from .._txn.transaction import AsyncTransaction
from .lease import AsyncLease
from .lock import AsyncLock, pause
from .wait_queue import KEEPS_LEASE, Ticket

if TYPE_CHECKING:
    from .._client import AsyncClient

# How long a watch's `poll` may wait.
_POLL_SECONDS = 1.0
_GRANT_SECONDS_MIN = 0.5
_TRANSIENT = (*KEEPS_LEASE, LeaseEndedError, UndeterminedError)


class _Obstacle(enum.Enum):
    """Why a caller did not get a lock in its time."""

    HOLDER = "has another holder"
    WAITERS = "is free, but others wait for it"


class Waiter:
    """One caller's attempts to take a lock."""

    def __init__(self, client: AsyncClient, name: bytes, ttl: float, wait: float | None) -> None:
        self._client, self._name, self._ttl = client, name, ttl
        self._end = end_of_wait("wait", wait)
        self._has_wait = wait is not None
        self._watch: AsyncWatch | None = None

    async def acquire(self, value: bytes) -> AsyncLock:
        lease = await self._grant(retries=self._has_wait)
        first_lease = lease.id
        cluster = self._client._stores.connector.cluster
        while True:
            try:
                # The wait does not go on in another cluster.
                if cluster is not self._client._stores.connector.cluster:
                    raise lost_lease(first_lease)
                with self._client._wait_queues.enter(self._name, lease.id) as ticket:
                    tried = await self._wait_in_queue(ticket, lease, value)
                if not isinstance(tried, _Obstacle):
                    return AsyncLock(lease, tried, self._name)
                break
            except BaseException as error:
                # This takes back a put whose outcome is unknown.
                lease._abandon()
                has_left = cluster is not self._client._stores.connector.cluster
                if has_left and isinstance(error, KEEPS_LEASE):
                    raise lost_lease(first_lease) from None
                if has_left or not self._outlasts(error):
                    notify_if_undetermined(error, "the taking of a lock")
                    raise
            await pause(self._client)
            lease = await self._grant(retries=True)
        with contextlib.suppress(PinionError):
            await lease.revoke()
        held = LockHeldError(f"the lock {self._name!r} {tried.value}")
        held.key = self._name
        raise held

    def _seconds_left(self) -> float:
        return self._end - time.monotonic()

    def _outlasts(self, error: BaseException) -> bool:
        # A store of 0.5.0 grants the first lease only when all stores have answered.
        is_starting = isinstance(error, PinionError) and error.code == "leasesNotReady"
        is_transient = isinstance(error, _TRANSIENT) or is_starting
        return is_transient and self._seconds_left() > 0

    async def _grant(self, *, retries: bool) -> AsyncLease:
        """The first try has its whole time. Later ones end with the wait."""
        timeout = self._client._timeout
        while True:
            try:
                return await self._client.hold_lease(self._ttl, timeout=timeout)
            except PinionError as error:
                if not (retries and self._outlasts(error)):
                    raise
            await pause(self._client)
            timeout = min(timeout, max(self._seconds_left(), _GRANT_SECONDS_MIN))

    async def _wait_in_queue(
        self, ticket: Ticket, lease: AsyncLease, value: bytes
    ) -> int | _Obstacle:
        """Returns the fencing number, or the obstacle when the wait is over."""
        while True:
            try:
                seconds = min(max(self._seconds_left(), 0), self._ttl)
                deadline = Deadline(seconds + self._client._timeout)
                is_first = await self._client._run(ticket.is_first(seconds), deadline)
                if lease.is_lost() and (is_first or self._seconds_left() > 0):
                    lost = LeaseEndedError(f"lease {lease.id} was lost while it waited for a lock")
                    lost.lease = lease.id
                    raise lost
                if is_first and (fence := await self._take(value, lease.id)):
                    return fence
                if self._seconds_left() <= 0:
                    return _Obstacle.HOLDER if is_first else await self._last_try(value, lease.id)
                if is_first:
                    await self._wait_for_change()
            except KEEPS_LEASE:
                if self._seconds_left() <= 0 or lease.is_lost():
                    raise
                await pause(self._client)

    async def _last_try(self, value: bytes, lease: int) -> int | _Obstacle:
        """Takes a free lock if all earlier waiters have stopped asking for it."""
        client = self._client
        if await client.txn_get([self._name]) != [None]:
            return _Obstacle.HOLDER
        ask = client._wait_queues.is_first_for_try(self._name, lease)
        if not await client._run(ask, Deadline(client._timeout)):
            return _Obstacle.WAITERS
        return await self._take(value, lease) or _Obstacle.HOLDER

    async def _take(self, value: bytes, lease: int) -> int | None:
        """Puts the key if it is absent, and returns the timestamp of that commit."""

        async def put(transaction: AsyncTransaction) -> int | None:
            transaction._notifies = False
            if await transaction.get(self._name) is not None:
                return None
            transaction.put(self._name, value, lease=lease)
            return await transaction.commit()

        return await self._client.transact(put)

    async def _wait_for_change(self) -> None:
        """Waits until the key may have changed. It may have before a new watch."""
        end = min(self._end, time.monotonic() + self._ttl)
        try:
            if self._watch is None:
                self._watch = await self._client.txn_watch(self._name)
                return
            while time.monotonic() < end:
                if self._seconds_left() < _POLL_SECONDS:
                    self._close_at_end(self._watch)
                if (await self._watch.poll()).events:
                    return
        except PinionError:
            self._watch = None
            if self._seconds_left() > 0:
                await pause(self._client)

    def _close_at_end(self, watch: AsyncWatch) -> None:
        """Keeps the last poll from outlasting the wait."""
        end, close = self._end, watch._polls.close
        call_soon(lambda: asyncio.get_running_loop().call_at(end, close))

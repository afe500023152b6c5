"""Taking a lock. The first waiter in the queue watches the key, and puts it when it is absent.

A waiter whose time is over makes a last try, which passes dead waiters.

A waiter for a lock with a shared lease also queues with a new lease, and revokes that when its wait
ends. So the age of the shared lease does not count, and each of its callers has a position.
"""

from __future__ import annotations

import asyncio
import contextlib
import enum
import time
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

from .._calls.deadline import Deadline, end_of_wait
from .._cluster.identity import lost_lease
from .._errors import (
    InvalidArgumentError,
    LeaseEndedError,
    LockHeldError,
    PinionError,
    UndeterminedError,
)
from .._kv.operations import Put, to_mutation
from .._kv.watch import AsyncWatch
from .._runtime.notices import notify_if_undetermined
from .._runtime.thread import call_soon, spawn
from .._txn.name import TransactionName
from .._txn.transaction import AsyncTransaction
from .lease import AsyncLease, join
from .lock import AsyncLock, pause
from .wait_queue import KEEPS_LEASE, Ticket

if TYPE_CHECKING:
    from .._client import AsyncClient

_TTL_SECONDS = 10.0
# How long a watch's `poll` may wait, and how often a waiter looks at a shared lease.
_POLL_SECONDS = 1.0
_GRANT_SECONDS_MIN = 0.5
# How long a caller waits for the revocation of a lease that was only its position in the queue.
_REVOCATION_SECONDS_MAX = 0.5
_TRANSIENT = (*KEEPS_LEASE, LeaseEndedError, UndeterminedError)


class _Obstacle(enum.Enum):
    """Why a caller did not get a lock in its time."""

    HOLDER = "has another holder"
    WAITERS = "is free, but others wait for it"


class Waiter:
    """One caller's attempts to take a lock."""

    def __init__(
        self,
        client: AsyncClient,
        name: bytes,
        ttl: float | None,
        lease: int | None,
        wait: float | None,
    ) -> None:
        if ttl is not None and lease is not None:
            raise InvalidArgumentError(
                "a lock with a `lease` has that lease's ttl: leave `ttl` out"
            )
        self._client = client
        self._name = name
        self._ttl = _TTL_SECONDS if ttl is None else ttl
        self._shared_id = lease
        self._shared: AsyncLease | None = None
        # The transaction that may have put the key with the shared lease, until a lock has that.
        self._put: TransactionName | None = None
        self._end = end_of_wait("wait", wait)
        self._has_wait = wait is not None
        self._watch: AsyncWatch | None = None

    async def acquire(self, value: bytes) -> AsyncLock:
        if (shared_id := self._shared_id) is None:
            return AsyncLock(*await self._queue(value), self._name)
        client = self._client
        self._shared = shared = await self._open(
            lambda timeout: join(client, client._own_renewals(), shared_id, timeout)
        )
        try:
            position, fence = await self._queue(value)
            # The caller's next try must not find this lease in the queue. At worst it expires.
            with contextlib.suppress(PinionError):
                await position._end(_REVOCATION_SECONDS_MAX, notifies=False)
            if shared.is_lost():
                raise _lost(shared)
            return AsyncLock(shared, fence, self._name)
        except BaseException:
            self._take_back()
            shared._abandon()
            raise

    async def _queue(self, value: bytes) -> tuple[AsyncLease, int]:
        """Returns the waiter's own lease and the fencing number."""
        lease = await self._grant()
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
                    return lease, tried
                break
            except BaseException as error:
                # This takes back its put whose outcome is unknown.
                lease._abandon()
                has_left = cluster is not self._client._stores.connector.cluster
                if has_left and isinstance(error, KEEPS_LEASE):
                    raise lost_lease(first_lease) from None
                if has_left or not self._outlasts(error):
                    notify_if_undetermined(error, "the taking of a lock")
                    raise
            await pause(self._client)
            lease = await self._grant()
        with contextlib.suppress(PinionError):
            await lease.revoke()
        held = LockHeldError(f"the lock {self._name!r} {tried.value}")
        held.key = self._name
        raise held

    def _seconds_left(self) -> float:
        return self._end - time.monotonic()

    def _outlasts(self, error: BaseException) -> bool:
        # Without an end, a wrong address would make the caller wait for ever.
        if not (self._has_wait or self._client._stores.failover.has_connected()):
            return False
        if self._is_shared_lost():
            return False
        ended = error.lease if isinstance(error, LeaseEndedError) else None
        if ended is not None and ended == self._shared_id:
            return False
        return isinstance(error, _TRANSIENT) and self._seconds_left() > 0

    def _is_shared_lost(self) -> bool:
        return self._shared is not None and self._shared.is_lost()

    async def _grant(self) -> AsyncLease:
        return await self._open(lambda timeout: self._client.hold_lease(self._ttl, timeout=timeout))

    async def _open(self, hold: Callable[[float], Awaitable[AsyncLease]]) -> AsyncLease:
        """The first try has its whole time. Later ones end with the wait."""
        timeout = self._client._timeout
        while True:
            try:
                return await hold(timeout)
            except PinionError as error:
                if not self._outlasts(error):
                    raise
            await pause(self._client)
            timeout = min(timeout, max(self._seconds_left(), _GRANT_SECONDS_MIN))

    async def _wait_in_queue(
        self, ticket: Ticket, lease: AsyncLease, value: bytes
    ) -> int | _Obstacle:
        """Returns the fencing number, or the obstacle when the wait is over."""
        seconds_max = _POLL_SECONDS if self._shared else self._ttl
        while True:
            try:
                seconds = min(max(self._seconds_left(), 0), seconds_max)
                deadline = Deadline(seconds + self._client._timeout)
                is_first = await self._client._run(ticket.is_first(seconds), deadline)
                if self._shared and self._shared.is_lost():
                    raise _lost(self._shared)
                if lease.is_lost() and (is_first or self._seconds_left() > 0):
                    raise _lost(lease)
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
            mutation = to_mutation(Put(self._name, value, lease=self._shared or lease))
            mutation["putLeased"]["isLock"] = True
            transaction._buffer(mutation)
            if self._shared:
                self._put = await transaction.name()
            return await transaction.commit()

        try:
            return await self._client.transact(put)
        except BaseException:
            self._take_back()
            raise

    def _take_back(self) -> None:
        put = self._put
        self._put = None
        if put and (shared := self._shared):
            releases = shared._renewals.releases
            call_soon(lambda: spawn(releases.take_back(put, shared.id, self._client)))

    async def _wait_for_change(self) -> None:
        """Waits until the key may have changed. It may have before a new watch."""
        end = min(self._end, time.monotonic() + self._ttl)
        try:
            if self._watch is None:
                self._watch = await self._client.txn_watch(self._name)
                return
            while time.monotonic() < end and not self._is_shared_lost():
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


def _lost(lease: AsyncLease) -> LeaseEndedError:
    error = LeaseEndedError(f"lease {lease.id} was lost while it waited for a lock")
    error.lease = lease.id
    return error

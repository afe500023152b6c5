"""A held lease as its caller sees it."""

from __future__ import annotations

import functools
import time
from typing import TYPE_CHECKING

from .._calls.deadline import Deadline, end_of_wait
from .._calls.retry import Effect
from .._errors import ClosedError, PinionError
from .._runtime.notices import notify_if_undetermined
from .._runtime.thread import call_soon, spawn
from .lease_calls import LeaseInfo, only, revoke
from .renewals import DUE_SHARE, SLEEP_SECONDS_MAX, Held, Renewals, clock

if TYPE_CHECKING:
    from typing_extensions import Self

    from .._client import AsyncClient


class AsyncLease:
    """A lease that is kept alive until it is lost, revoked or dropped, or its block ends.

    A program may be paused between any check and its next step. So let each transaction that
    depends on the lease call `demand_lease`.
    """

    def __init__(self, client: AsyncClient, renewals: Renewals, held: Held) -> None:
        self._client = client
        self._renewals = renewals
        self._held = held
        self._is_given_up = False
        call_soon(functools.partial(renewals.add, held))

    def __del__(self) -> None:
        self._abandon()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        try:
            if self._is_ours():
                await self.revoke()
        except PinionError:
            # The block's own exception matters more.
            if kind is None:
                raise

    @property
    def id(self) -> int:
        """The lease's number."""
        return self._held.id

    def is_lost(self) -> bool:
        """Returns whether it has ended, or may have because no keep-alive was answered in time.

        That of a lock is also lost when the lock is lost or released.
        """
        return not self._is_ours() or self._held.is_lost()

    async def wait_lost(self, timeout: float | None = None) -> bool:
        """Waits until it is lost, for `timeout` at most. Returns whether it is lost."""
        end = end_of_wait("timeout", timeout)
        while not self.is_lost() and (left := end - time.monotonic()) > 0:
            if (seconds := min(left, self._held.seconds_left(), 2 * SLEEP_SECONDS_MAX)) > 0:
                await self._client._run(self._held.wait(seconds), Deadline(seconds))
        if self._is_ours() and self._held.is_lost():
            # The notice need not wait for the end of a keep-alive.
            call_soon(functools.partial(self._renewals.remove, self._held))
        return self.is_lost()

    async def revoke(self, *, timeout: float | None = None) -> None:
        """Ends it and deletes its keys. `LeaseEndedError` says that it had ended before."""
        await self._end(timeout)

    async def _end(
        self, timeout: float | None, is_repeated: bool = False, *, notifies: bool = True
    ) -> LeaseInfo | None:
        deadline = self._client._deadline(timeout)
        if self._renewals.is_inherited():
            raise ClosedError("the lease was held before a fork, and belongs to the parent")
        call_soon(functools.partial(self._renewals.remove, self._held))
        self._is_given_up = True
        call = revoke(self._client._stores, self.id, deadline, is_repeated)
        try:
            return await self._client._run(call, deadline, Effect.RAW_WRITE)
        except PinionError as error:
            if notifies:
                notify_if_undetermined(error, f"the revocation of lease {self.id}")
            raise

    def _abandon(self) -> None:
        """Revokes it in the background. For a joined lease, it only releases the lock."""
        if self._is_ours():
            self._is_given_up = True
            abandon = functools.partial(self._renewals.abandon, self._held, self._client)
            call_soon(lambda: spawn(abandon()))

    def _is_ours(self) -> bool:
        return not self._is_given_up and not self._renewals.is_inherited()


async def hold(
    client: AsyncClient, renewals: Renewals, ttl: float, timeout: float | None
) -> AsyncLease:
    since, lease = clock(), await client.grant_lease(ttl, timeout=timeout)
    return await _open(client, renewals, Held(lease, ttl, since), timeout)


async def join(client: AsyncClient, renewals: Renewals, lease: int, timeout: float) -> AsyncLease:
    """Returns a further handle that keeps an existing lease alive."""
    since = clock()
    info = only(await client.keep_alive([lease], timeout=timeout))
    return await _open(client, renewals, Held(lease, info.ttl, since, is_joined=True), timeout)


async def _open(
    client: AsyncClient, renewals: Renewals, held: Held, timeout: float | None
) -> AsyncLease:
    # The first call may have waited for an election.
    if clock() - held.since > held.ttl * DUE_SHARE:
        held.since = clock()
        await client.keep_alive([held.id], timeout=timeout)
    return AsyncLease(client, renewals, held)

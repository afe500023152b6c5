"""A transaction as its caller sees it."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable
from typing import TYPE_CHECKING, Any, TypeVar

from .._calls.retry import Effect
from .._errors import (
    ClosedError,
    ConflictError,
    DroppedStepError,
    InvalidArgumentError,
    PinionError,
    UndeterminedError,
)
from .._kv.operations import (
    Check,
    Computed,
    Condition,
    Data,
    Delete,
    DemandLease,
    LeaseRef,
    Put,
    to_bytes,
    to_keys,
    to_mutation,
    to_whole,
)
from .._kv.scan import scan_pages, to_bounds, to_pairs
from .._rpc.wire import Struct
from .._runtime.notices import notify_if_undetermined
from .._runtime.thread import Runner, call_soon
from .first_try import FirstTry
from .name import TransactionName
from .open_scans import OpenScan
from .session import Session
from .steps import ScanSteps, opens_step
from .versions import Versioned, to_versioned, to_versioned_pairs

if TYPE_CHECKING:
    from typing_extensions import Self

    from .._leases.lock import AsyncLock

T = TypeVar("T")

_LOCK_FREE_MAX = 256


class AsyncTransaction:
    """A transaction, from `AsyncClient.transact` or `AsyncClient.begin`.

    Its first read takes the snapshot. Reads see the transaction's own writes. As a context manager
    it commits at the end of the block, or rolls back after an exception.

    Reads and locks that run at the same time, as with `asyncio.gather`, share a round trip. They
    take effect in the order in which their coroutines start, and see no later write.

    A read or a lock begins with its call. If one was cancelled, interrupted or never awaited, or is
    still running, the commit rolls back and raises `DroppedStepError`.
    """

    def __init__(
        self, session: Session, run: Runner, client: object, first_try: FirstTry | None = None
    ) -> None:
        self._session = session
        self._first_try = first_try
        self._run = run
        # A client closes its connections when it is freed.
        self._client = client
        self._has_ended = False
        # An element for each step that has begun, and has given its caller no result or error.
        # Unlike a counter, a list needs no lock between threads.
        self._open_steps: list[None] = []
        # Whether the commit has begun, and has given its caller no result or error.
        self._is_committing = False
        # False if the package handles an unknown outcome itself.
        self._notifies = True
        self._process = os.getpid()

    def __del__(self) -> None:
        # `weakref.finalize` does nothing in the `atexit` handlers that run after its own.
        # `_has_ended` stays false, so that a commit in a later finalizer fails and is not skipped.
        if not self._has_ended:
            self._close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind is None and not self._has_ended:
            await self.commit()
        elif kind is None and self._is_committing:
            doubt = UndeterminedError(
                "the commit may or may not take effect: it was cancelled, or not awaited to its end"
            )
            doubt.name = self._session.known_name()
            raise doubt
        elif kind and issubclass(kind, ConflictError) and not self._has_ended:
            self._has_ended = True
            self._end_after_conflict()
        else:
            self.rollback()

    @opens_step
    async def get(self, key: Data) -> bytes | None:
        """Returns a key's value, or None."""
        return (await self._find([key]))[0].get("value")

    @opens_step
    async def batch_get(self, keys: Iterable[Data]) -> list[bytes | None]:
        """Returns the values in the order of the keys, with one round trip for 256 keys."""
        return [found.get("value") for found in await self._find(keys)]

    @opens_step
    async def get_versioned(self, keys: Iterable[Data]) -> list[Versioned]:
        """Like `batch_get`, and also returns the version of each key."""
        return list(map(to_versioned, await self._find(keys)))

    @opens_step
    async def lock(self, keys: Iterable[Data], *, wait: float | None = None) -> list[bytes | None]:
        """Waits in a queue for keys, and returns their newest values.

        It waits for other transactions for at most `wait` seconds, which may be 0. After that it
        raises `LockHeldError`, has locked none of up to 256 keys, and the transaction goes on.
        `transact` does not retry after that error. Any other error of the store ends the try.
        """
        if wait is not None and not wait >= 0:
            raise InvalidArgumentError(f"wait must be None or at least 0 seconds, not {wait}")
        session = self._server_txn()
        wanted = to_keys(keys)
        with session.take_turn() as turn:
            return await self._wait_for_locks(session.lock(wanted, wait, turn))

    @opens_step
    async def lock_free(
        self, start: Data = b"", end: Data = b"", *, prefix: Data = b"", limit: int = 1
    ) -> list[tuple[bytes, bytes]]:
        """Locks the first `limit` keys of a range that nobody has locked, and returns the pairs.

        It does not queue, so there may be fewer or none. An error ends the try.
        """
        session = self._server_txn()
        if not 1 <= limit <= _LOCK_FREE_MAX:
            raise InvalidArgumentError(f"limit must be from 1 to {_LOCK_FREE_MAX}, not {limit}")
        if (bounds := to_bounds(start, end, prefix)) is None:
            return []
        request = {**bounds, "limit": to_whole(limit)}
        with session.take_turn() as turn:
            answer = await self._wait_for_locks(session.lock_free(request, turn))
        return to_pairs(answer["page"])

    def scan(
        self,
        start: Data = b"",
        end: Data = b"",
        *,
        prefix: Data = b"",
        limit: int | None = None,
        reverse: bool = False,
        keys_only: bool = False,
    ) -> AsyncIterator[tuple[bytes, bytes]]:
        """Iterates over a range, like the client's `scan`. Use it before the transaction ends.

        It shows the transaction's writes as they are at this call, so a loop may change the range.
        """
        bounds = to_bounds(start, end, prefix)
        pairs = scan_pages(_Pages(self), bounds, limit, reverse, keys_only, to_pairs)
        return ScanSteps(self._open_steps, pairs)

    def scan_versioned(
        self,
        start: Data = b"",
        end: Data = b"",
        *,
        prefix: Data = b"",
        limit: int | None = None,
        reverse: bool = False,
        keys_only: bool = False,
    ) -> AsyncIterator[tuple[bytes, bytes, int]]:
        """Like `scan`, and yields each key with its value and its version, as in `Versioned`."""
        bounds = to_bounds(start, end, prefix)
        pairs = scan_pages(_Pages(self), bounds, limit, reverse, keys_only, to_versioned_pairs)
        return ScanSteps(self._open_steps, pairs)

    def put(
        self,
        key: Data,
        value: Data,
        condition: Condition | None = None,
        *,
        lease: LeaseRef | None = None,
    ) -> None:
        """Buffers a write. The commit checks the condition against what others have committed.

        With `lease` the key is deleted when that lease ends, unless the key has changed since.
        """
        if condition is None and lease is None:
            # Building a `Put` would cost as much as the rest of this call.
            self._buffer({"key": to_bytes(key), "put": to_bytes(value)})
        else:
            self._buffer(to_mutation(Put(key, value, condition, lease)))

    def delete(self, key: Data, condition: Condition | None = None) -> None:
        """Buffers the removal of a key."""
        self._buffer(to_mutation(Delete(key, condition)))

    def check(self, key: Data, condition: Condition | None = None) -> None:
        """Makes the commit fail if another transaction changes a key that this one has read."""
        self._buffer(to_mutation(Check(key, condition)))

    def compute(self, change: Computed) -> None:
        """Buffers an `Add`, `Append`, `Max` or `Min`. A key that is not read causes no conflict."""
        self._buffer(to_mutation(change))

    def demand_lease(self, lease: LeaseRef) -> None:
        """Makes the commit fail with a `LeaseError` unless the lease lives and is the caller's."""
        self._buffer(to_mutation(DemandLease(lease)))

    @opens_step
    async def demand_lock(self, lock: AsyncLock) -> None:
        """Makes the transaction commit while the lock is held, or not at all.

        It reads the lock's key. `LeaseEndedError` says that the lock is lost.
        """
        await lock._demand(self)

    async def name(self) -> TransactionName:
        """Returns the name of this try for the client's `outcome`. Change a key first."""
        with self._active().take_turn() as turn:
            if self._first_try and (name := await self._first_try.name()):
                return name
            return await self._run(self._server_txn().name(turn), self._session.deadline)

    async def commit(self) -> int:
        """Commits, and returns the timestamp. The transaction ends even if this fails."""
        session = self._active()
        if self._open_steps:
            self.rollback()
            raise DroppedStepError(
                "the transaction was rolled back, because one of its reads or locks was cancelled "
                "or had not ended: await each step, and do not ignore its cancellation"
            )
        self._is_committing = True
        try:
            commit_ts = await self._commit(session)
        except PinionError:
            self._is_committing = False
            raise
        self._is_committing = False
        return commit_ts

    def rollback(self) -> None:
        """Gives the transaction up, without waiting. Does nothing if it has ended."""
        if not self._has_ended:
            self._has_ended = True
            self._close()

    async def _commit(self, session: Session) -> int:
        end: Callable[[], None] = session.close_soon
        try:
            self._has_ended = True
            if first_try := self._first_try:
                if commit_ts := await first_try.commit():
                    return commit_ts
                first_try.hand_over()
            return await self._run(session.commit(), session.deadline, Effect.COMMIT)
        except ConflictError:
            end = self._end_after_conflict
            raise
        except UndeterminedError as error:
            error.name = session.known_name()
            if self._notifies:
                notify_if_undetermined(error, "a commit")
            raise
        finally:
            end()

    def _buffer(self, mutation: Struct) -> None:
        self._active().buffer(mutation)
        if self._first_try:
            self._first_try.note(mutation)

    def _close(self) -> None:
        if self._first_try:
            self._first_try.end()
        self._session.close_soon()

    def _end_after_conflict(self) -> None:
        if self._first_try:
            self._first_try.end()
        if self._session.needs_close:
            call_soon(self._session.end_after_conflict)

    async def _step(self, work: Awaitable[T]) -> T:
        """Runs a step, which stays open if its caller is cancelled or interrupted."""
        self._open_steps.append(None)
        try:
            result = await work
        except PinionError:
            self._open_steps.pop()
            raise
        self._open_steps.pop()
        return result

    async def _wait_for_locks(self, read: Coroutine[Any, Any, T]) -> T:
        try:
            return await self._step(self._run(read, self._session.deadline))
        except BaseException as error:
            # The caller was cancelled or interrupted, so its locks are freed at once. `_has_ended`
            # stays false, so that a block that ignores this fails at its commit.
            if not isinstance(error, PinionError) and not self._has_ended:
                call_soon(self._session.close)
            raise

    async def _find(self, keys: Iterable[Data]) -> list[Struct]:
        session = self._active()
        wanted = to_keys(keys)
        with session.take_turn() as turn:
            if first_try := self._first_try:
                finding = first_try.find(wanted, has_company=bool(self._open_steps))
                if (results := await self._step(finding)) is not None:
                    return results
            read = self._server_txn().find(wanted, turn)
            if session.is_pessimistic:
                return await self._wait_for_locks(read)
            return await self._step(self._run(read, session.deadline))

    async def _page(self, scan: OpenScan, request: Struct) -> Struct:
        session = self._server_txn()
        with session.take_turn() as turn:
            return await self._step(self._run(session.page(scan, request, turn), session.deadline))

    def _server_txn(self) -> Session:
        """Returns the session for a call that needs a store to keep the transaction."""
        session = self._active()
        if self._first_try:
            self._first_try.hand_over()
        return session

    def _active(self) -> Session:
        if self._has_ended:
            raise ClosedError("the transaction has ended")
        if self._process != os.getpid():
            raise ClosedError("the transaction began before a fork, and belongs to the parent")
        return self._session


class _Pages:
    """Reads the pages of one scan, which ends when its iterator drops this."""

    def __init__(self, transaction: AsyncTransaction) -> None:
        self._transaction = transaction
        self._scan = transaction._session.scans.begin()

    def __del__(self) -> None:
        self._scan.end()

    async def __call__(self, request: Struct) -> Struct:
        return await self._transaction._page(self._scan, request)

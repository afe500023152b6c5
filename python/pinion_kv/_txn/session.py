"""The calls of one transaction. The methods run on the I/O thread.

`begin` is pipelined with the first call, and buffered writes with the next read or the commit.
Steps wait for their `Turn`, and not for the answers of earlier steps.
A session may take over from a `FirstTry`. It then begins with that try's reservation.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
import math
import time
from collections import deque
from collections.abc import Collection

from .._backpressure.key_pauses import refusal_delay
from .._backpressure.memory_budget import Share
from .._calls.codes import QUEUE_TOO_LONG
from .._calls.deadline import Deadline, set_timeout
from .._calls.idempotent import ask_outcome
from .._calls.retry import Effect
from .._calls.stores import Stores
from .._cluster.identity import cluster_of
from .._errors import (
    ClosedError,
    ConflictError,
    InvalidArgumentError,
    PermissionDeniedError,
    PinionError,
    TimedOutError,
    UnavailableError,
    UndeterminedError,
)
from .._kv.operations import size_of
from .._rpc.wire import Struct
from .._runtime.thread import call_soon, spawn
from .._transport.connection import Connection, Reply
from .name import TransactionName
from .open_scans import OpenScan, OpenScans
from .reservation import Reservation
from .turns import Turn

# The store's limits for a transaction's life and for one `get`.
_TIMEOUT_MS_MAX = 600_000
GET_KEYS_MAX = 256
# A `write` ends with the mutation that reaches one of these.
_WRITE_MUTATIONS_MAX = 1024
_WRITE_BYTES_MAX = 512 * 1024
# A store that hangs or is cut off takes all of a transaction's time, although others can answer.
_ASK_SECONDS_MIN = 2.0


class Session:
    """One try of a transaction at one store. The caller's thread adds mutations with `buffer`.

    `options` are fields of a `BeginRequest`. If it `may_restart`, the store keeps the transaction
    after a conflict, until `next_try` or `close`, and a commit in doubt asks for its outcome.
    """

    def __init__(
        self, stores: Stores, deadline: Deadline, options: Struct, may_restart: bool = False
    ) -> None:
        self.unsent: deque[Struct] = deque()
        # The bytes of all mutations so far, as the store counts them.
        self.buffered_bytes = 0
        self.scans = OpenScans()
        self.reservation: Reservation | None = None
        # False while the I/O thread has nothing of this try.
        self.needs_close = True
        self.may_be_committed = False
        # The id of the cluster that any try depends on, or 0 while it could run in any cluster.
        self.origin = 0
        self.is_pessimistic = bool(options["pessimistic"])
        self._stores = stores
        self.deadline = deadline
        self.options = options
        self._may_restart = may_restart
        self._connection: Connection | None = None
        self._target = ""
        self._read_ts = 0
        self.start_ts: int | None = None
        self.changed_key = b""
        self._has_written = False
        self._is_released = False
        self._is_retry = False
        # The error of a paused key, which has ended the try.
        self._refusal: PinionError | None = None
        self._denial = ""
        self._line: deque[Turn] = deque()
        self._retry_permit: contextlib.ExitStack | None = None
        self._share = Share(deadline.began)
        # The task that repeats the reads of a `FirstTry`.
        self._repeating: asyncio.Task[PinionError | None] | None = None

    def buffer(self, mutation: Struct) -> None:
        if not (self.changed_key or "check" in mutation):
            self.changed_key = mutation.get("key", b"")
        self.buffered_bytes += self._share.count(mutation)
        self.scans.buffered_mutations += 1
        self.unsent.append(mutation)

    def take_turn(self) -> Turn:
        """The caller's thread calls this when a step starts, and ends the turn with the step."""
        return Turn(self._line, self.scans.buffered_mutations)

    def known_name(self) -> TransactionName | None:
        if self.start_ts and self.changed_key:
            return TransactionName._of_cluster(self.start_ts, self.changed_key, self.origin)
        return None

    async def name(self, turn: Turn) -> TransactionName:
        if not self.changed_key:
            raise InvalidArgumentError("a transaction has no name before it changes a key")
        await turn.wait(self.deadline)
        await self._learn_start(turn)
        self._stay_in_cluster()
        return TransactionName._of_cluster(self.start_ts or 0, self.changed_key, self.origin)

    async def lock_free(self, request: Struct, turn: Turn) -> Struct:
        await turn.wait(self.deadline)
        return await self._read("lockFree", request, turn)

    async def page(self, scan: OpenScan, request: Struct, turn: Turn) -> Struct:
        scan.bounds = {"start": request["start"], "end": request["end"]}
        await turn.wait(self.deadline)
        answer = await self._read("scan", request, turn, scan=scan)
        if not answer["page"].get("resumeKey"):
            scan.end()
        return answer

    async def find(self, keys: list[bytes], turn: Turn, method: str = "get") -> list[Struct]:
        """Returns a `Found` of txn.capnp for each key."""
        await turn.wait(self.deadline)
        results: list[Struct] = []
        locked = keys if method == "lock" or self.is_pessimistic else []
        with await self._acquire([{"key": key} for key in locked]):
            for first in range(0, len(keys), GET_KEYS_MAX):
                request = {"keys": keys[first : first + GET_KEYS_MAX]}
                is_last = first + GET_KEYS_MAX >= len(keys)
                results += (await self._read(method, request, turn, is_last))["results"]
        return results

    async def lock(self, keys: list[bytes], wait: float | None, turn: Turn) -> list[bytes | None]:
        await turn.wait(self.deadline)
        # In key order, so that two such calls cannot deadlock.
        ordered = sorted(set(keys))
        has_begun = self._connection or (self.reservation and self.reservation.start_ts())
        is_first_step = bool(ordered) and not has_begun
        if is_first_step:
            await self._enter_key(ordered[0], may_be_refused=wait is None and not self._is_retry)
        try:
            if wait is None:
                results = await self.find(ordered, turn, "lock")
            else:
                results = await self._lock_within(ordered, wait, turn)
        except PinionError as error:
            key_pauses = self._stores.key_pauses
            is_refused = error.code == QUEUE_TOO_LONG and not self._refusal
            if is_first_step or is_refused:
                key_pauses.leave(self.deadline)
            if is_refused:
                key_pauses.note_refusal(error, self.deadline.end - self.deadline.began)
            raise
        found = dict(zip(ordered, results, strict=True))
        return [found[key].get("value") for key in keys]

    async def _enter_key(self, key: bytes, may_be_refused: bool) -> None:
        """Counts the transaction at the smallest key of its first step, unless that is paused."""
        self._check_open()
        deadline = self.deadline
        key_pauses = self._stores.key_pauses
        if may_be_refused and (refusal := key_pauses.refusal(key, deadline.end - deadline.began)):
            self._refusal = refusal
            if deadline.place:
                deadline.place.step_aside()
            await asyncio.sleep(refusal_delay(deadline.seconds_left()))
            raise copy.copy(refusal)
        # The tries of a transaction share their deadline.
        key_pauses.enter(deadline, key)

    async def _lock_within(self, keys: list[bytes], wait: float, turn: Turn) -> list[Struct]:
        """It passes the client's queues of keys, where the wait would have no limit."""
        results: list[Struct] = []
        began = time.monotonic()
        for first in range(0, len(keys), GET_KEYS_MAX):
            left = max(wait - (time.monotonic() - began), 0) if first else wait
            request = {
                "keys": keys[first : first + GET_KEYS_MAX],
                "limitsWait": True,
                "waitMs": math.ceil(min(left * 1000, _TIMEOUT_MS_MAX)),
            }
            is_last = first + GET_KEYS_MAX >= len(keys)
            results += (await self._read("lock", request, turn, is_last))["results"]
        return results

    async def commit(self) -> int:
        self._check_open()
        effect = Effect.COMMIT if self._has_written or self.unsent else Effect.READ
        if effect is Effect.READ and self._read_ts:
            return self._end_committed(self._read_ts)
        with await self._acquire(self.unsent):
            if self.changed_key:
                await self._learn_start(None)
            self.may_be_committed = True
            try:
                commit_ts = await self._commit(effect)
            except PinionError as error:
                self.may_be_committed = isinstance(error, UndeterminedError)
                raise
        return self._end_committed(commit_ts)

    async def commit_reserved(self, request: Struct) -> Struct:
        """Sends the `Txn.commit` of a `FirstTry` once."""
        assert self.reservation
        home = self.reservation.home()
        unread = [each for each in self.unsent if each.get("key") not in self.reservation.reads]
        with await self._acquire(unread):
            connection = await self._stores.connection_for(request, self.deadline, home)
            try:
                await self._wait_for_memory(connection)
                set_timeout("txn", request, self.deadline.seconds_left())
                return await connection.call("txn", "commit", request, Effect.COMMIT, self.deadline)
            finally:
                self._share.leave()

    async def find_out(self, doubt: UndeterminedError) -> int | None:
        """Returns the outcome of the commit, or raises `doubt`."""
        # A transaction that changes nothing can run again in any case.
        if not self.changed_key:
            return None
        if not (name := self.known_name()):
            raise doubt
        deadline = Deadline(max(self.deadline.seconds_left(), _ASK_SECONDS_MIN))
        try:
            return await ask_outcome(self._stores, name, deadline)
        except PinionError as error:
            raise doubt from error

    def not_committed(self, doubt: UndeterminedError) -> PinionError:
        """Returns the error of a commit in doubt that is now known to have failed."""
        failure = TimedOutError if self.deadline.is_near() else UnavailableError
        cause = str(doubt).partition(": ")[2]
        return failure(f"the transaction has changed nothing: {cause}")

    def end_after_conflict(self) -> None:
        self._is_released = True
        self._share.leave()
        if not self._may_restart:
            self.close()

    def close(self) -> None:
        """Makes the store drop the transaction and free its locks."""
        self._is_released = True
        self._share.leave()
        self._stores.key_pauses.leave(self.deadline)
        # The tries of `transact` share their place, which that leaves.
        if self.deadline.place and not self._may_restart:
            self.deadline.place.leave()
        if self._retry_permit:
            self._retry_permit.close()
            self._retry_permit = None
        if self._connection:
            self._connection.release(self._target)
            self._connection = None

    def close_soon(self) -> None:
        """Has the I/O thread close the session, if it needs that. Any thread may call this."""
        if self.needs_close:
            call_soon(self.close)

    async def next_try(self, after: PinionError) -> Session | None:
        """Returns the session of the next try, or None if there is no time for one."""
        self._stores.limit.note(after)
        session = Session(self._stores, self.deadline, self.options, may_restart=True)
        session.origin = self.origin
        session._is_retry = True
        has_keys = self._connection or (self.reservation and self.reservation.start_ts())
        if has_keys and isinstance(after, ConflictError) and not self.deadline.is_near():
            # The wait for the keys may fail.
            with contextlib.suppress(PinionError):
                await self._admit_retry(session, after)
                await self._restart(self._connection or await self._begin_with_keys())
                # Both sessions can close it: a cancelled caller never gets the new one.
                session._connection, session._target = self._connection, self._target
                return session
        self.close()
        with contextlib.suppress(TimedOutError):
            if await self.deadline.back_off(after):
                await self._admit_retry(session, after)
                return session
        return None

    def _end_committed(self, commit_ts: int) -> int:
        self.close()
        self.needs_close = False
        return commit_ts

    async def _begin_with_keys(self) -> Connection:
        """Begins a transaction that uses the keys of a failed `FirstTry`, for a restart."""
        assert self.reservation
        connection = await self._stores.connection(self.deadline)
        self._open(connection, {"ageUs": self.deadline.age_us()})
        written = {mutation["key"]: None for mutation in self.unsent if "key" in mutation}
        for keys in self.reservation.batches(without=written):
            connection.send(self._target, "get", {"keys": keys}, Effect.READ, self.deadline.end)
        self.unsent = deque({"key": key, "check": None} for key in written)
        while self.unsent:
            self._write(connection, len(self.unsent))
        return connection

    async def _restart(self, connection: Connection) -> None:
        """Restarts again after giving way in a queue: the store still has the keys and the age."""
        while True:
            try:
                await connection.call(self._target, "restart", {}, Effect.READ, self.deadline)
            except ConflictError as error:
                if error.kind != "locked" or not await self.deadline.back_off():
                    raise
            else:
                return

    async def _admit_retry(self, following: Session, after: PinionError) -> None:
        """Takes a permit for a whole try. Retries after errors without a key share one queue."""
        if not self._retry_permit:
            self._retry_permit = await self._stores.acquire(
                [{"key": after.key or b""}], self.deadline
            )
        following._retry_permit = self._retry_permit

    async def _acquire(self, mutations: Collection[Struct]) -> contextlib.ExitStack:
        """Admits a call that may wait for keys. A transaction that has begun may own them."""
        if not mutations or self._connection or self._retry_permit:
            return contextlib.ExitStack()
        return await self._stores.acquire(mutations, self.deadline)

    async def _commit(self, effect: Effect) -> int:
        cluster = (await self._begin()).channel.store_state.cluster
        request = {"observedTs": cluster.latest_commit_ts}
        try:
            answer = await self._call(await self._flush(None), "commit", request, effect)
            return cluster.note_commit(answer["committedTs"])
        except UndeterminedError as doubt:
            self.origin = cluster.id
            if not self._may_restart:
                raise
            self.close()
            if commit_ts := await self.find_out(doubt):
                return cluster.note_commit(commit_ts)
            raise self.not_committed(doubt) from None

    def _stay_in_cluster(self) -> None:
        if self._connection:
            self.origin = self._connection.channel.store_state.cluster.id

    async def _learn_start(self, turn: Turn | None) -> None:
        """Takes a round trip if no read has brought the start, and there is no spare one."""
        await self._begin(with_spare=True)
        if self.start_ts is None:
            await self._read("get", {"keys": []}, turn)

    async def _begin(self, with_spare: bool = False) -> Connection:
        self._check_open()
        while (place := self.deadline.place) and not (self._connection or place.try_enter()):
            await place.wait()
            self._check_open()
        home = self.reservation.home() if self.reservation else None
        connection = self._connection or await self._stores.connection_at(home, self.deadline)
        self._check_open()
        # A concurrent read may have begun the transaction in the meantime.
        if self._connection:
            return self._connection
        if (reservation := self.reservation) and (start_ts := reservation.start_ts()):
            self.start_ts = start_ts
            self._open(connection, {"startTs": start_ts, "reservation": reservation.proof()})
            self._repeating = spawn(self._repeat_reads(connection, reservation))
        elif with_spare and (spare := connection.spare_timestamps.take()):
            self.start_ts = spare
            self._open(connection, {"startTs": spare})
        else:
            self._open(connection, {})
        return connection

    def _open(self, connection: Connection, start: Struct) -> None:
        if refusal := connection.channel.store_state.cluster.refusal({"origin": self.origin}):
            raise refusal
        timeout_ms = min(self.deadline.timeout_ms(), _TIMEOUT_MS_MAX)
        if place := self.deadline.place:
            place.note_timeout(timeout_ms)
        if self._is_retry:
            # A store admits a transaction with an age as a retry.
            start["ageUs"] = self.deadline.age_us()
        self._target = connection.begin({"timeoutMs": timeout_ms, **self.options, **start})
        self._connection = connection

    async def _repeat_reads(
        self, connection: Connection, reservation: Reservation
    ) -> PinionError | None:
        """Tells the store what a `FirstTry` has read. Returns why the try cannot go on."""
        try:
            for keys in reservation.batches() or [[]]:
                request = {"keys": keys}
                await connection.call(self._target, "get", request, Effect.READ, self.deadline)
        except PinionError as error:
            return error
        return None

    async def _wait_for_memory(self, connection: Connection) -> None:
        try:
            await connection.memory_budget.wait(self._share, self.deadline)
        except TimedOutError:
            raise self._stores.limit.late_in_queue() from None
        self._check_open()

    async def _read(
        self,
        method: str,
        request: Struct,
        turn: Turn | None,
        is_last: bool = True,
        scan: OpenScan | None = None,
    ) -> Struct:
        """Makes one call of a step that has waited for its turn. The last call ends the turn."""
        connection = await self._flush(turn)
        if scan:
            # The writes may have given it its id.
            request["scanId"] = scan.id
        # The call is sent before this task is suspended, and so before the next step runs.
        if turn and is_last:
            turn.end()
        answer = await self._call(connection, method, request, Effect.READ)
        # Answers may come in any order, and a lock only moves the snapshot forward.
        self._read_ts = max(self._read_ts, answer["readTs"])
        self.start_ts = answer["startTs"]
        self.origin = cluster_of(answer).id
        return answer

    async def _flush(self, turn: Turn | None) -> Connection:
        """Begins the transaction, and sends the writes from before a turn, or else all."""
        connection = await self._begin()
        # A failed read does not end a transaction, whose commit would then miss conflicts.
        if repeating := self._repeating:
            if failure := await asyncio.shield(repeating):
                raise copy.copy(failure)
            self._check_open()
        if self._count_due(turn):
            await self._wait_for_memory(connection)
        while count := self._count_due(turn):
            self._write(connection, count)
        return connection

    def _count_due(self, turn: Turn | None) -> int:
        """Returns how many of `unsent` were made before a turn."""
        if not turn:
            return len(self.unsent)
        return max(min(turn.position - self.scans.sent_mutations, len(self.unsent)), 0)

    async def _call(
        self, connection: Connection, method: str, request: Struct, effect: Effect
    ) -> Struct:
        can_ask = self._may_restart and bool(self.start_ts)
        try:
            answer = await connection.call(
                self._target, method, request, effect, self.deadline, can_ask
            )
        except PinionError as error:
            self._share.note_progress()
            # Only the answer to a denied write says why the later calls are refused.
            if self._denial and isinstance(error, InvalidArgumentError):
                raise PermissionDeniedError(self._denial) from None
            raise
        self._share.note_progress()
        return answer

    def _check_open(self) -> None:
        if self._is_released:
            raise ClosedError("the transaction has ended")
        if self._refusal:
            raise copy.copy(self._refusal)

    def _write(self, connection: Connection, wanted: int) -> None:
        """Sends up to `wanted` of `unsent`. If the store refuses them, it refuses the commit."""

        def send(method: str, request: Struct) -> Reply:
            return connection.send(self._target, method, request, Effect.READ, self.deadline.end)

        # The caller's thread may begin a scan and buffer more from here on.
        count = self.scans.announce(send, min(wanted, _WRITE_MUTATIONS_MAX))
        mutations: list[Struct] = []
        size = 0
        while len(mutations) < count and size < _WRITE_BYTES_MAX:
            mutations.append(self.unsent.popleft())
            size += size_of(mutations[-1])
        try:
            sent = send("write", {"mutations": mutations})
        except Exception:
            # A caller who ignores the error must not commit without these.
            self.unsent.extendleft(reversed(mutations))
            raise
        sent.add_done_callback(self._note_written)
        self.scans.note_sent(len(mutations))
        self._has_written = True

    def _note_written(self, write: Reply) -> None:
        self._share.note_progress()
        if isinstance(answer := write.result(), PermissionDeniedError):
            self._denial = self._denial or str(answer)

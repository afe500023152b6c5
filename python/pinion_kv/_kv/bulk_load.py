"""A bulk load: a stream of raw writes with a few chunks in flight."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import deque
from collections.abc import AsyncIterable, Callable, Iterable, Mapping
from typing import Any

from .._calls.codes import CUT_OFF
from .._calls.deadline import Deadline
from .._calls.retry import Effect
from .._calls.stores import Stores
from .._errors import PermissionDeniedError, PinionError, TimedOutError, UndeterminedError
from .._rpc.wire import Struct
from .._runtime.notices import notify_if_undetermined
from .._runtime.thread import Runner, call_soon, spawn
from .._transport.connection import Connection
from .operations import Data, to_pair

Pairs = Mapping[Any, Data] | Iterable[tuple[Data, Data]]

# A chunk ends before the pair that would exceed one of these.
_CHUNK_BYTES_MAX = 512 << 10
_CHUNK_PAIRS_MAX = 8192
_CHUNKS_IN_FLIGHT_MAX = 4
# A store holds a chunk for so long at most, if its user is over its limit.
_HELD_SECONDS_MAX = 300.0
# A limit may be set while a load runs.
_ASK_EVERY_SECONDS = 2.0
# A store that is cut off says so within this time. Raw writes need no answer from the oracle.
_PROBE_SECONDS = 0.2


async def bulk_load(
    stores: Stores,
    run: Runner,
    new_deadline: Callable[[], Deadline],
    request: Struct,
    pairs: Pairs | AsyncIterable[tuple[Data, Data]],
) -> int:
    """Reads the pairs on the caller's thread, and returns how many were written."""
    load = _Load(stores, request)
    chunk: list[Struct] = []
    size = 0
    is_limited = False
    ask_at = 0.0

    async def chunk_deadline() -> Deadline:
        nonlocal is_limited, ask_at
        if stores.may_have_limit() and time.monotonic() >= ask_at:
            asking = new_deadline()
            # If no store answers, the chunk fails too, and says what was written.
            with contextlib.suppress(PinionError):
                is_limited = await run(stores.has_limit(asking), asking)
            ask_at = time.monotonic() + _ASK_EVERY_SECONDS
        deadline = new_deadline()
        deadline.end += _HELD_SECONDS_MAX if is_limited else 0
        return deadline

    async def add(item: tuple[Data, Data]) -> None:
        nonlocal chunk, size
        pair = to_pair(item)
        more = len(pair["key"]) + len(pair["value"])
        if chunk and (size + more > _CHUNK_BYTES_MAX or len(chunk) == _CHUNK_PAIRS_MAX):
            deadline = await chunk_deadline()
            await run(load.put(chunk, deadline), deadline, Effect.RAW_WRITE)
            chunk, size = [], 0
        chunk.append(pair)
        size += more

    try:
        if isinstance(pairs, AsyncIterable):
            async for item in pairs:
                await add(item)
        else:
            for item in pairs.items() if isinstance(pairs, Mapping) else pairs:
                await add(item)
        if not chunk:
            return 0
        deadline = await chunk_deadline()
        return await run(load.finish(chunk, deadline), deadline, Effect.RAW_WRITE)
    except UndeterminedError as error:
        notify_if_undetermined(error, "a bulk load")
        raise
    finally:
        call_soon(load.close)


class _Load:
    """The calls of one load. The methods run on the I/O thread, and never send a chunk again."""

    def __init__(self, stores: Stores, request: Struct) -> None:
        self._stores = stores
        self._request = request
        self._connection: Connection | None = None
        self._name = ""
        self._chunks: deque[asyncio.Task[PinionError | None]] = deque()

    async def put(self, pairs: list[Struct], deadline: Deadline) -> None:
        if not self._connection:
            connection = await self._connect(deadline)
            self._name = connection.hold("BulkLoader", "raw", "bulkLoad", self._request)
            self._connection = connection
        if len(self._chunks) == _CHUNKS_IN_FLIGHT_MAX and (error := await self._chunks.popleft()):
            await self._end(self._connection, error, deadline)
        self._chunks.append(spawn(self._send(self._connection, pairs, deadline)))

    async def finish(self, last: list[Struct], deadline: Deadline) -> int:
        await self.put(last, deadline)
        assert self._connection
        error: PinionError | None = None
        while self._chunks and not error:
            error = await self._chunks.popleft()
        return await self._end(self._connection, error, deadline)

    def close(self) -> None:
        if self._connection:
            self._connection.release(self._name)

    async def _connect(self, deadline: Deadline) -> Connection:
        """Finds a store for the load. Unlike a chunk, these calls can be retried."""
        while True:
            # The store may have gone, or the user's rights may be new.
            await self._stores.call("pinion", "limits", {}, Effect.READ, deadline)
            connection = await self._stores.connection(deadline)
            refusal = await connection.probe(_PROBE_SECONDS)
            if refusal and refusal.code == CUT_OFF:
                connection.channel.store_state.note_no_leader()
            elif connection.is_usable():
                return connection
            if not await deadline.back_off():
                raise refusal or TimedOutError("the deadline has passed")

    async def _send(
        self, connection: Connection, pairs: list[Struct], deadline: Deadline
    ) -> PinionError | None:
        try:
            await connection.call(self._name, "put", {"pairs": pairs}, Effect.RAW_WRITE, deadline)
        except PinionError as error:
            return error
        return None

    async def _end(
        self, connection: Connection, failure: PinionError | None, deadline: Deadline
    ) -> int:
        """Asks for the result. If a chunk has failed, only the store's answer may say why."""
        try:
            answer = await connection.call(self._name, "done", {}, Effect.RAW_WRITE, deadline)
        except PinionError as error:
            if not failure or (error.kind and not isinstance(failure, PermissionDeniedError)):
                failure = error
        else:
            if not failure:
                return int(answer["pairs"])
        failure.retryable = False
        if not isinstance(failure, UndeterminedError):
            failure.args = (f"the load has ended, and may be done in part: {failure}",)
        raise failure

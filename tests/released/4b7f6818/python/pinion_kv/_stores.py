"""Fail-over between a client's stores, and retries. The methods run on the I/O thread."""

from __future__ import annotations

import asyncio
import os
import weakref
from collections import defaultdict
from collections.abc import Collection, Iterable
from contextlib import ExitStack

from ._admission import Admission
from ._answers import Effect, Struct, from_error
from ._connection import Connection
from ._credentials import Credentials
from ._deadline import Deadline, positive_seconds
from ._errors import (
    ClosedError,
    InvalidArgumentError,
    PermissionDeniedError,
    PinionError,
    TlsError,
    UnavailableError,
)
from ._network import Endpoint
from ._operations import size_of
from ._race import open_first, race
from ._thread import call_soon, spawn

# The share of `failover_after` for which a store is tried alone: 0.25 s by default.
_HEAD_START_SHARE = 1 / 12


class Stores:
    """Uses one store until it fails, and then the next one of the list."""

    def __init__(
        self, addresses: str | Iterable[str], failover_after: float, credentials: Credentials
    ) -> None:
        self._credentials = credentials
        listed = addresses.split(",") if isinstance(addresses, str) else addresses
        self._addresses = [_parse(address) for address in listed]
        if not self._addresses:
            raise InvalidArgumentError("a client needs the address of at least one store")
        self._failover_after = positive_seconds("failover_after", failover_after)
        self._current: Connection | None = None
        self._connections: weakref.WeakSet[Connection] = weakref.WeakSet()
        self._connecting: asyncio.Task[None] | None = None
        self._failures: dict[tuple[str, int], PinionError] = {}
        # By process: a forked child must not wait behind its parent's calls.
        self._admissions: defaultdict[int, Admission] = defaultdict(Admission)
        self._is_closed = False

    def close(self) -> None:
        """Refuses new calls, and has the connections closed. Any thread may call this."""
        self._is_closed = True
        call_soon(self._close_connections)

    async def connection(self, deadline: Deadline) -> Connection:
        """Returns a usable connection. Concurrent callers share one attempt to connect."""
        is_retry = False
        while not self._is_closed:
            if self._current and self._current.is_usable():
                return self._current
            if is_retry and (refusal := self._refusal()):
                raise refusal
            if is_retry and not await deadline.back_off():
                failures = "; ".join(map(str, self._failures.values())) or "no answer in time"
                raise UnavailableError(f"cannot reach a store: {failures}")
            task = self._connecting
            # After a fork the task belongs to the parent's loop.
            if not task or task.done() or task.get_loop() is not asyncio.get_running_loop():
                task = self._connecting = spawn(self._connect(deadline))
            await asyncio.wait([task], timeout=deadline.seconds_left())
            if task.done():
                task.result()
            is_retry = True
        raise ClosedError("the client is closed")

    async def call(
        self, target: str, method: str, request: Struct, effect: Effect, deadline: Deadline
    ) -> Struct:
        """Makes a call, and repeats it only after errors that say that nothing was changed."""
        while True:
            connection = await self.connection(deadline)
            timeout = {"timeoutMs": deadline.timeout_ms()}
            timed = {**request, **timeout} if target != "txn" else {**request, "header": timeout}
            try:
                return await connection.call(target, method, timed, effect, deadline)
            except PinionError as error:
                if not (error.retryable and await deadline.back_off()):
                    raise

    async def turn(self, mutations: Collection[Struct], deadline: Deadline) -> ExitStack:
        """Admits a call that may wait for the keys of `mutations`. Its caller must hold no lock."""
        keys = (mutation["key"] for mutation in mutations if "key" in mutation)
        size = sum(map(size_of, mutations))
        return await self._admissions[os.getpid()].turn(keys, size, deadline)

    async def atomic_write(self, mutations: list[Struct], deadline: Deadline) -> int:
        request = {"mutations": mutations}
        with await self.turn(mutations, deadline):
            answer = await self.call("txn", "atomicWrite", request, Effect.COMMIT, deadline)
        return int(answer["committedTs"])

    async def batch(
        self, operations: list[Struct], deadline: Deadline
    ) -> list[bytes | PinionError | None]:
        """Runs a raw batch, and repeats only the operations that were refused."""
        results: dict[int, bytes | PinionError | None] = {}
        pending = dict(enumerate(operations))
        while pending:
            request = {"operations": list(pending.values())}
            only_reads = all("get" in operation for operation in pending.values())
            effect = Effect.READ if only_reads else Effect.BATCH_WRITE
            try:
                answer = await self.call("raw", "batch", request, effect, deadline)
            except PinionError as error:
                if not results:
                    raise
                results.update(dict.fromkeys(pending, error))
                break
            for index, result in zip(list(pending), answer["results"], strict=True):
                if "error" in result:
                    refusal = from_error(result["error"], _effect(pending[index]))
                    results[index] = refusal
                    if refusal.retryable:
                        continue
                else:
                    results[index] = result.get("value")
                del pending[index]
            if pending and not await deadline.back_off():
                break
        return list(results.values())

    def _close_connections(self) -> None:
        for connection in self._connections:
            connection.close("the client is closed")

    def _refusal(self) -> PinionError | None:
        """Returns the error of the latest attempt to connect, if another one would not help."""
        failures = [self._failures.get(address) for address in self._addresses]
        for failure in failures:
            if isinstance(failure, PermissionDeniedError):
                return PermissionDeniedError(str(failure))
        if all(isinstance(failure, TlsError) for failure in failures):
            return TlsError("; ".join(dict.fromkeys(map(str, failures))))
        return None

    async def _connect(self, deadline: Deadline) -> None:
        """Tries each address once."""
        self._failures = {
            address: failure for address, failure in self._failures.items() if failure.retryable
        }
        # Even the last address gets more than half of the caller's time.
        turn = deadline.seconds_left() / (2 * len(self._addresses) + 1)
        head_start = min(self._failover_after * _HEAD_START_SHARE, turn)
        if won := await race(self._addresses, lambda it: self._open(it, head_start), head_start):
            address, self._current = won
            self._current.spares.order()
            following = self._addresses.index(address) + 1
            self._addresses = self._addresses[following:] + self._addresses[:following]
            self._failures.clear()

    async def _open(self, address: tuple[str, int], head_start: float) -> Connection | None:
        if self._is_closed:
            return None
        opened = await open_first(*address, self._failover_after, self._new_connection, head_start)
        if isinstance(opened, PinionError):
            self._failures[address] = opened
            return None
        if self._is_closed:
            opened.close()
        return opened if opened.is_usable() else None

    def _new_connection(self, endpoint: Endpoint) -> Connection:
        connection = Connection(endpoint, self._failover_after, self._credentials)
        self._connections.add(connection)
        return connection


def _effect(operation: Struct) -> Effect:
    return Effect.READ if "get" in operation else Effect.RAW_WRITE


def _parse(address: str) -> tuple[str, int]:
    host, _, port = str(address).strip().rpartition(":")
    if not host or "/" in host or not port.isdecimal() or not 0 < int(port) < 2**16:
        raise InvalidArgumentError(f"{address!r} is not an address of the form HOST:PORT")
    return host.strip("[]"), int(port)

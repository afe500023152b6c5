"""Watches: the changes of a range of keys, batch by batch."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal

from .._errors import ClosedError, WatchLostError
from .._rpc.wire import Struct
from .._runtime.thread import call_soon

if TYPE_CHECKING:
    from typing_extensions import Self


@dataclass(frozen=True)
class Event:
    """A change of a key. A "delete_range" removes the raw keys of `[key, end)`."""

    kind: Literal["put", "delete", "delete_range"]
    key: bytes
    value: bytes | None = None
    end: bytes | None = None
    expiry_ms: int | None = None
    """When a raw value expires, in milliseconds since the Unix epoch."""

    start_ts: int = 0
    commit_ts: int = 0


@dataclass(frozen=True)
class Batch:
    """Changes in their order. Transactional ones are whole transactions, by `commit_ts`."""

    events: list[Event]
    mark: int
    """All transactions up to this timestamp were delivered. 0 for raw keys."""


class Polls:
    """The calls of a watch that are in flight."""

    def __init__(self) -> None:
        self.is_closed = False
        self._tasks: set[asyncio.Task[object] | None] = set()

    async def run(self, call: Callable[[], Awaitable[Struct]]) -> Struct:
        """Makes a call that `close` can end. Runs on the I/O thread."""
        self._tasks.add(asyncio.current_task())
        try:
            if not self.is_closed:
                return await call()
        except asyncio.CancelledError:
            if not self.is_closed:
                raise
        finally:
            self._tasks.discard(asyncio.current_task())
        raise ClosedError("the watch is closed")

    def close(self) -> None:
        self.is_closed = True
        call_soon(self._cancel)

    def _cancel(self) -> None:
        for task in self._tasks:
            # After a fork, some tasks may belong to the parent's loop.
            if task and task.get_loop() is asyncio.get_running_loop():
                task.cancel()


class AsyncWatch:
    """Iterates over batches until it is closed. After an error it can go on where it was."""

    def __init__(
        self, ask: Callable[[Struct], Awaitable[Struct]], first: Struct, polls: Polls
    ) -> None:
        self._polls = polls
        self._ask = ask
        self._position: bytes = _batch_of(first).get("position", b"")
        self._mark: int = _batch_of(first)["mark"]
        self._pending: dict[tuple[int, int, bytes], Event] = {}

    @property
    def position(self) -> bytes:
        """Where another watch of the same raw keys can go on."""
        return self._position

    @property
    def mark(self) -> int:
        """Where another watch of the same transactional keys can go on."""
        return self._mark

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Batch:
        mark = self._mark
        try:
            while True:
                batch = await self.poll()
                if batch.events or batch.mark > mark:
                    return batch
        except ClosedError:
            if self._polls.is_closed:
                raise StopAsyncIteration from None
            raise

    async def close(self) -> None:
        """Ends the iteration, also in another thread or task. `poll` then raises `ClosedError`."""
        self._polls.close()

    async def poll(self) -> Batch:
        """Waits for changes for a second at most. The batch may be empty."""
        batch = _batch_of(await self._ask({"position": self._position}))
        events = [_to_event(event) for event in batch.get("events", [])]
        self._position = batch.get("position", b"")
        if batch["mark"]:
            events = self._complete(events, batch["mark"])
        return Batch(events, self._mark)

    def _complete(self, events: list[Event], mark: int) -> list[Event]:
        """Returns the events that a new mark completes. Those above it may come again."""
        for event in events:
            if event.commit_ts > self._mark:
                self._pending[event.commit_ts, event.start_ts, event.key] = event
        self._mark = max(self._mark, mark)
        names = sorted(name for name in self._pending if name[0] <= self._mark)
        return [self._pending.pop(name) for name in names]


def _batch_of(answer: Struct) -> Struct:
    if "lost" in answer:
        raise WatchLostError(
            "the stores no longer have the changes after this position, or the cluster has gone "
            "back, was restored or was recovered since: begin a new watch, and scan the range again"
        )
    batch: Struct = answer["batch"]
    return batch


def _to_event(event: Struct) -> Event:
    key, times = event.get("key", b""), (event["startTs"], event["commitTs"])
    if "deleteRange" in event:
        return Event("delete_range", key, end=event["deleteRange"])
    if "delete" in event:
        return Event("delete", key, None, None, None, *times)
    return Event("put", key, event.get("put", b""), None, event["expiryMs"] or None, *times)

"""The I/O thread, which runs the connections of all clients of a process.

pycapnp needs an event loop of its own within asyncio's, and a thread can have only one. With a
separate thread the caller needs no `capnp.run`, and remains free to use pycapnp.
"""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from typing import Any, Protocol, TypeVar

import capnp

T = TypeVar("T")


class Runner(Protocol):
    """Runs a coroutine on the I/O thread and waits for its result."""

    async def __call__(self, work: Coroutine[Any, Any, T]) -> T: ...


async def run_async(work: Coroutine[Any, Any, T]) -> T:
    """The `Runner` that suspends the caller's task."""
    return await asyncio.wrap_future(_threads[-1].submit(work))


async def run_blocking(work: Coroutine[Any, Any, T]) -> T:
    """The `Runner` that blocks the caller's thread, and never suspends."""
    future = _threads[-1].submit(work)
    try:
        return future.result()
    finally:
        # Stops the retries after a KeyboardInterrupt.
        future.cancel()


def call_soon(callback: Callable[[], object]) -> None:
    """Has the I/O thread call a function, if the thread runs. Finalizers may use this."""
    if loop := _threads[-1].loop:
        loop.call_soon_threadsafe(callback)


def spawn(work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    """Starts a task from the I/O thread, and keeps it from the garbage collector."""
    task, tasks = asyncio.create_task(work), _threads[-1].tasks
    tasks.add(task)
    task.add_done_callback(tasks.discard)
    return task


class _IoThread:
    def __init__(self) -> None:
        self.loop: asyncio.AbstractEventLoop | None = None
        self.tasks: set[asyncio.Task[Any]] = set()
        self._starting = threading.Lock()

    def submit(self, work: Coroutine[Any, Any, T]) -> Future[T]:
        with self._starting:
            if self.loop is None:
                loop = asyncio.SelectorEventLoop()
                # As the loop's first task, this starts pycapnp before any other work runs.
                self.tasks.add(loop.create_task(capnp.run(loop.create_future())))
                threading.Thread(target=self._run, args=[loop], name="pinion", daemon=True).start()
                self.loop = loop
        return asyncio.run_coroutine_threadsafe(work, self.loop)

    def _run(self, loop: asyncio.AbstractEventLoop) -> None:
        # This frame refers to the tasks, so the main thread does not free them when it exits.
        loop.run_forever()


# The last one belongs to this process. A forked child must neither use nor free the others.
_threads = [_IoThread()]
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=lambda: _threads.append(_IoThread()))

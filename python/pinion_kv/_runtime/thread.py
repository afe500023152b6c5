"""The I/O thread, which does for all clients of a process what must not depend on the callers.

It opens connections, retries calls, and runs leases, watches and the transactions that a store
keeps. So heartbeats and keep-alives go on while a caller's loop is blocked.

A finalizer or a signal handler can interrupt any line here and make a call of its own. So callers
share no lock with each other or with the I/O thread, which rules out `concurrent.futures`.
"""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import os
import sys
import threading
from collections.abc import Callable, Coroutine
from typing import Any, Generic, Protocol, TypeVar

from .._calls.deadline import Deadline
from .._calls.retry import Effect, unanswered
from .._errors import ClosedError, PinionError, TimedOutError, UnavailableError
from .native import new_event, original, start_thread, thread_id

T = TypeVar("T")
Loop = asyncio.AbstractEventLoop

# The last finalizers run after the interpreter has cleared `sys`.
_is_finalizing = sys.is_finalizing
_get_ident = original("_thread", "get_ident")

# The I/O thread enforces deadlines, unless a finalizer of the application blocks it. A caller
# gives up by itself so long after the deadline.
_BLOCKED_SECONDS_MAX = 5.0
_BLOCKED = "the client's I/O thread does not answer: a finalizer blocks it, or the process forked"


class Runner(Protocol):
    """Runs a coroutine on the I/O thread and waits for its result."""

    async def __call__(
        self, work: Coroutine[Any, Any, T], deadline: Deadline, effect: Effect = Effect.READ
    ) -> T: ...


async def run_async(
    work: Coroutine[Any, Any, T], deadline: Deadline | None = None, effect: Effect = Effect.READ
) -> T:
    """The `Runner` that suspends the caller's task."""
    loop, done = asyncio.get_running_loop(), asyncio.Event()
    job = _Job(work, lambda: _post(loop, done.set))
    timer = deadline and loop.call_later(
        deadline.seconds_left(), loop.call_later, _BLOCKED_SECONDS_MAX, done.set
    )
    try:
        _post(job.prepare(), job.start)
        await done.wait()
        return job.result(effect)
    finally:
        job.end()
        if timer:
            timer.cancel()


async def run_blocking(
    work: Coroutine[Any, Any, T], deadline: Deadline, effect: Effect = Effect.READ
) -> T:
    """The `Runner` that blocks the caller's thread, and never suspends."""
    if refusal := _threads[-1].refusal():
        work.close()
        raise refusal
    wake, wait = new_event()
    job = _Job(work, wake)
    try:
        job.prepare().call_soon_threadsafe(job.start)
        # With two waits, the I/O thread also gets its time after a pause of the whole process.
        if not wait(min(max(deadline.seconds_left(), 0), threading.TIMEOUT_MAX / 2)):
            wait(_BLOCKED_SECONDS_MAX)
        return job.result(effect)
    finally:
        job.end()


def check_caller() -> None:
    """Raises an error where a blocking call could wait for the I/O thread for ever."""
    is_special = _is_finalizing() or _get_ident() in _threads[-1].idents
    if is_special and (refusal := _threads[-1].refusal()):
        raise refusal


def call_soon(callback: Callable[[], object]) -> None:
    """Has the I/O thread call a function, if the thread runs. Finalizers may use this."""
    _threads[-1].call_soon(callback)


def spawn(work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    """Starts a task from the I/O thread, and keeps it from the garbage collector."""
    task, tasks = asyncio.create_task(work), _threads[-1].tasks
    tasks.add(task)
    task.add_done_callback(tasks.discard)
    return task


def is_running(task: asyncio.Task[Any] | None) -> bool:
    """Returns whether the I/O thread has yet to end a task. A forked child has another loop."""
    return task is not None and not task.done() and task.get_loop() is asyncio.get_running_loop()


# The callbacks that one loop has for another.
_outboxes: dict[tuple[Loop, Loop], list[Callable[[], object]]] = {}


def _post(target: Loop, callback: Callable[[], object]) -> None:
    """Has another loop call a function. One iteration of this loop wakes that thread only once."""
    source = asyncio.get_running_loop()
    source.call_soon(_send_outbox, source, target)
    _outboxes.setdefault((source, target), []).append(callback)


def _send_outbox(source: Loop, target: Loop) -> None:
    if callbacks := _outboxes.pop((source, target), None):
        # The caller's loop may be closed by now.
        with contextlib.suppress(RuntimeError):
            target.call_soon_threadsafe(_call_all, callbacks)


def _call_all(callbacks: list[Callable[[], object]]) -> None:
    for callback in callbacks:
        callback()


class _Job(Generic[T]):
    """A coroutine that the I/O thread runs for a caller. It calls `wake` when it is done."""

    def __init__(self, work: Coroutine[Any, Any, T], wake: Callable[[], object]) -> None:
        self._work = work
        self._wake = wake
        self._thread = _threads[-1]
        self._task: asyncio.Task[T] | None = None
        self._has_ended = False

    def prepare(self) -> Loop:
        """Returns the I/O thread's loop, which must call `start`."""
        if refusal := self._thread.refusal() or self._thread.start():
            self._work.close()
            raise refusal
        return self._thread.loop()

    def start(self) -> None:
        if self._has_ended:
            self._work.close()
        else:
            self._task = task = spawn(self._work)
            task.add_done_callback(self._finish)

    def result(self, effect: Effect) -> T:
        if self._task and self._task.done():
            return self._task.result()
        raise unanswered(TimedOutError(_BLOCKED), effect)

    def end(self) -> None:
        """Stops the retries if the caller was cancelled or interrupted."""
        if self._task and self._task.done():
            # The task's exception would form a cycle that keeps the caller's transaction alive.
            self._task = None
        else:
            self._has_ended = True
            self._thread.call_soon(lambda: self._task and self._task.cancel())

    def _finish(self, task: asyncio.Task[T]) -> None:
        if not task.cancelled():
            # asyncio logs an exception that nobody has asked for, and the caller may have gone.
            task.exception()
            self._wake()


class _IoThread:
    def __init__(self) -> None:
        self.tasks: set[asyncio.Task[Any]] = set()
        # Several callers may start at once. The first loop and the first thread win.
        self._loops: list[asyncio.AbstractEventLoop] = []
        self._claim = original("_thread", "allocate_lock")()
        self._is_started = False
        self._id: int | None = None
        self._stopped_by: int | None = None
        # The threads that may get a `refusal`. A look at these is cheaper than that method.
        self.idents: set[int] = set()

    def refusal(self) -> PinionError | None:
        """Returns an error if the calling thread would wait for this thread for ever."""
        if _is_finalizing() or (caller := thread_id()) == self._stopped_by:
            return ClosedError("the interpreter is shutting down: make last calls with `atexit`")
        if caller == self._id:
            return PinionError(
                "the garbage collector runs this finalizer on the client's I/O thread, where a "
                "call cannot wait for its answer: nothing was sent"
            )
        return None

    def start(self) -> PinionError | None:
        """Starts the thread unless it runs. After an error, the next call tries again."""
        try:
            if not self._loops:
                loop = asyncio.SelectorEventLoop(original("selectors", "DefaultSelector")())
                self._loops.append(loop)
                if loop is not self._loops[0]:
                    loop.close()
            if not self._is_started:
                atexit.register(id, _StopAfterExitHandlers(self))
                start_thread(self._run)
                self._is_started = True
        except OSError as error:
            return UnavailableError(f"cannot start the client's I/O thread: {error}")
        return None

    def loop(self) -> Loop:
        return self._loops[0]

    def call_soon(self, callback: Callable[[], object]) -> None:
        if self._is_reachable():
            self._loops[0].call_soon_threadsafe(callback)

    def stop(self) -> None:
        """Blocks the thread for good, between two of its callbacks."""
        if self._is_reachable() and self._is_started and not self.refusal():
            self._stopped_by = thread_id()
            self.idents.add(_get_ident())
            stopped = original("_thread", "allocate_lock")()
            stopped.acquire()
            self.call_soon(lambda: (stopped.release(), self._claim.acquire()))
            stopped.acquire(timeout=_BLOCKED_SECONDS_MAX)

    def _is_reachable(self) -> bool:
        return not _is_finalizing() and bool(self._loops) and self is _threads[-1]

    def _run(self) -> None:
        if self._claim.acquire(False):
            self._id = thread_id()
            self.idents.add(_get_ident())
            loop = self._loops[0]
            # This frame refers to the tasks, so the main thread does not free them when it exits.
            loop.run_forever()


class _StopAfterExitHandlers:
    """Stops the I/O thread before the interpreter kills it, which within OpenSSL can be a crash.

    Any `atexit` handler may still make calls. `atexit` frees the arguments of its handlers after
    the last handler has run, so this object is registered as an argument.
    """

    def __init__(self, thread: _IoThread) -> None:
        self._thread = thread

    def __del__(self) -> None:
        # If Python code has cleared the handlers, as `multiprocessing` does, the program goes on.
        if sys._getframe().f_back is None:
            self._thread.stop()


# The last one belongs to this process. A forked child must neither use nor free the others.
_threads = [_IoThread()]
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=lambda: _threads.append(_IoThread()))

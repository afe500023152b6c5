"""Runs the calls that hold nothing in the store on the caller's own loop or thread.

A driver makes the first try of a call, on a channel from the client's pool. If it has no channel,
or the call must be sent again, the I/O thread takes over. So the rules for retries stand once.

A loop's raw calls reach the store in the order of their starts, because their first tries are on
one connection at a time. Only a failure or a stall moves them to another connection while some are
in flight.

`try_call` is for the first try of a transaction. It never sends a call again, because a failure
ends the whole try. A commit names the `home` of its reservation. If the client has moved from
there, only the I/O thread has a way back. A first read names the `place` of its transaction.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import threading
import time
import weakref
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from .._backpressure.gate import Gate
from .._backpressure.large_writes import LargeWrites
from .._backpressure.pause import Place
from .._backpressure.small_writes import SmallWrites
from .._backpressure.stall import to_identity
from .._backpressure.tries import Tries
from .._cluster.store_state import StoreState
from .._errors import PinionError, TimedOutError, UnavailableError
from .._kv.operations import keys_of, to_bytes
from .._rpc.questions import NEVER, Call, Waiter
from .._rpc.wire import Struct
from .._runtime.notices import notify_if_undetermined
from .._runtime.thread import call_soon, check_caller, run_async, run_blocking, spawn
from .._transport.channel import Answer, Channel
from .._transport.network import reserve_in_children
from .._transport.pump import Pump
from .deadline import Deadline, set_timeout
from .relay import Relay
from .retry import Effect, unanswered
from .stores import Stores

# A store stops reading a connection at 1,024 calls, and would then not answer a ping.
_CALLS_MAX = 1000
# These may wait for each other's locks, so their bound only guards the memory.
_TRANSACTIONS_MAX = 16_384
# Transactions that have begun wait behind at most so many that begin.
_FIRST_READS_MAX = 500
# With so many calls in flight, those that may wait for a lock should leave slots for others.
_BUSY_CALLS = 256
_READ = Effect.READ

T = TypeVar("T")


class LoopDriver:
    """The driver of one event loop. It keeps its channel until the loop is closed or freed."""

    def __init__(self, stores: Stores, loop: asyncio.AbstractEventLoop) -> None:
        self.gate = Gate(loop, _CALLS_MAX, stores.limit, self._probe)
        self.transactions = Gate(loop, _TRANSACTIONS_MAX, stores.limit, self._probe)
        self.atomic_writes = Gate(loop, _TRANSACTIONS_MAX, stores.limit, self._probe)
        self.first_reads = Gate(loop, _FIRST_READS_MAX, stores.limit, self._probe)
        self.small_writes = SmallWrites(loop, _CALLS_MAX, stores.limit)
        self.large_writes = LargeWrites(loop, stores.limit, self._probe)
        # The keys of the calls that wait there.
        self.waiting_keys = self.large_writes.keys
        self._nested: dict[int, Gate] = {}
        self._stores = stores
        self.loop = loop
        self._pump: Pump | None = None
        self._relay = Relay(loop, self.gate)
        self._process = os.getpid()
        self._can_drive = True

    async def call_in_turn(
        self, method: str, request: Struct, effect: Effect, end: float, size: int
    ) -> Struct:
        """Makes a raw call that is large, or that must not pass a large write of its keys."""

        async def send(tries: Tries | None) -> Struct:
            # A large write takes no bytes of the gate, or small calls would wait for it.
            if self.gate.is_full:
                await self.gate.wait(0, end)
            return await self.call("raw", method, _encoded(request), effect, end, 0, tries)

        return await self.large_writes.run(keys_of(request), size, end, send)

    async def call(
        self,
        target: str,
        method: str,
        request: Struct,
        effect: Effect,
        end: float,
        size: int = 0,
        tries: Tries | None = None,
    ) -> Struct:
        """Makes a call of about `size` bytes, for which the caller has waited at the gate."""
        generation = self.gate.enter(size)
        answer: Struct | PinionError | None = None
        try:
            if pump := self._ready_pump(effect):
                reply = self.loop.create_future()
                call = self._timed_call(reply, target, request, effect, end)
                answer = pump.send(call, target, method, request) or await (
                    tries.watch(reply) if tries else reply
                )
                if isinstance(answer, dict):
                    return answer
                # The error's traceback will have this frame, which must not refer to the error.
                del reply, call
            deadline = Deadline.until(end).with_tries(tries)
            if isinstance(answer, PinionError) and not _may_retry(answer, deadline):
                raise answer
            assert not isinstance(answer, dict)
            if answer is None and target == "raw" and not self.gate.stall.aside_count:
                first_try = functools.partial(
                    self._stores.take_over, target, method, request, effect, deadline, None, True
                )
                return await self._relay.run(first_try, deadline, effect)
            work = self._stores.take_over(target, method, request, effect, deadline, answer)
            return await run_async(work, deadline, effect)
        except PinionError as error:
            notify_if_undetermined(error, f"the call {target}.{method}")
            raise
        finally:
            answer = None
            self.gate.leave(size, generation, end)

    async def try_call(
        self,
        method: str,
        request: Struct,
        effect: Effect,
        end: float,
        size: int = 0,
        home: StoreState | None = None,
        place: Place | None = None,
    ) -> Struct | None:
        """Waits at the gate, and sends a call of `Txn`. Returns None if there is no channel."""
        gate = self.gate
        if gate.is_full:
            await gate.wait(size, end)
        generation = gate.enter(size)
        answer: Struct | PinionError | None = None
        try:
            if not (pump := self._ready_pump(effect)) or (home and home.former):
                return None
            reply: asyncio.Future[Struct | PinionError] = self.loop.create_future()
            call = self._timed_call(reply, "txn", request, effect, end)
            if place:
                call.place = place
                place.note_header(request)
            answer = pump.send(call, "txn", method, request) or await reply
            if isinstance(answer, PinionError):
                # The error's traceback will have this frame, which must not refer to the error.
                del reply, call
                raise answer
            return answer
        finally:
            answer = None
            gate.leave(size, generation, end)

    async def fall_back(
        self, work: Coroutine[Any, Any, T], deadline: Deadline, effect: Effect
    ) -> T:
        """Lets the I/O thread make a call that `try_call` has not sent."""
        return await run_async(work, deadline, effect)

    def nested_transactions(self, depth: int) -> Gate:
        """Returns the gate of the transactions that are nested in so many others."""
        if depth not in self._nested:
            limit = self._stores.limit
            self._nested[depth] = Gate(self.loop, _TRANSACTIONS_MAX, limit, self._probe)
        return self._nested[depth]

    def is_busy(self) -> bool:
        return self.gate.calls_max - self.gate.free_slots() >= _BUSY_CALLS

    def give_back(self) -> None:
        """Returns the channel of a closed loop to the pool."""
        pump, self._pump = self._pump, None
        if pump and pump.channel.is_open:
            channel = pump.channel
            pump.detach()
            # The futures of its calls cannot be completed any more.
            for call in channel.questions.calls.values():
                call.waiter = None
            if channel.questions.unsent:
                channel.close()
            self._stores.pool.put_back(channel)

    def _ready_pump(self, effect: Effect) -> Pump | None:
        pump = self._pump
        if not (pump and pump.channel.is_usable()):
            pump = self._replace_pump()
        if pump and not pump.channel.questions.calls and not _survived_pause(pump, effect):
            return None
        # The calls that were set aside may fill the channel. The I/O thread has more connections.
        if self.gate.stall.aside_count and pump and len(pump.channel.questions.calls) >= _CALLS_MAX:
            return None
        return pump

    def _probe(self, tell: Callable[[Struct | None], None]) -> None:
        """Finds out whether the store has read the calls in flight."""

        async def ask_on_io_thread() -> None:
            identity = await self._stores.probe()
            # The loop may be closed by now.
            with contextlib.suppress(RuntimeError):
                self.loop.call_soon_threadsafe(tell, identity)

        pump = self._pump
        if not (pump and pump.channel.is_usable()):
            call_soon(lambda: spawn(ask_on_io_thread()))
            return
        reply: asyncio.Future[Struct | PinionError] = self.loop.create_future()
        reply.add_done_callback(lambda _: tell(to_identity(reply.result())))
        if refusal := pump.send(Call(reply, _READ, 0, NEVER), "pinion", "identity", {}):
            reply.set_result(refusal)

    def _timed_call(
        self, waiter: Waiter, target: str, request: Struct, effect: Effect, end: float
    ) -> Call:
        try:
            return _timed_call(waiter, target, request, effect, end)
        except TimedOutError as late:
            raise self._stores.limit.late_in_queue(str(late)) from None

    def _replace_pump(self) -> Pump | None:
        # After a move from a healthy store, the calls keep their order.
        old = self._pump.channel if self._pump else None
        if (
            old
            and old.store_state.former
            and old.has_raw_calls()
            and not self.gate.stall.aside_count
        ):
            self._relay.drain_channel(old)
            return self._pump
        # A retired channel closes itself after its last answer.
        self._pump = None
        # A forked child shares its parent's loop with it.
        if not self._can_drive or self._process != os.getpid():
            return None
        if self._relay.is_busy() and not self.gate.stall.aside_count:
            if self._stores.pool.has_idle():
                self._relay.drain()
        elif channel := self._stores.pool.take():
            try:
                self._pump = Pump(self.loop, channel, owner=self)
                reserve_in_children(channel.stream.socket)
            except NotImplementedError:
                self._can_drive = False
                self._stores.pool.put_back(channel)
        return self._pump


class _OpenGate:
    is_full = False

    def wait(self, size: int, end: float) -> asyncio.Future[None]:
        raise AssertionError("the blocking client has no queue")

    def enter(self, size: int) -> int:
        return 0

    def leave(self, size: int, generation: int, end: float) -> None:
        pass

    def leave_soon(self, size: int, generation: int, end: float) -> None:
        pass


class ThreadDriver:
    """The driver of all blocking callers. Its coroutines never suspend.

    A channel carries one call at a time, so the store wakes, reads and writes for each call. While
    more threads call than there are channels, all of them use the I/O thread, whose calls travel
    together.
    """

    gate = transactions = atomic_writes = first_reads = _OpenGate()
    # A thread has one call in flight, which needs no window.
    small_writes = None

    def __init__(self, stores: Stores) -> None:
        # The calls of different threads have no order.
        self.waiting_keys: dict[bytes, int] = {}
        self._stores = stores
        # The threads that have a call in flight.
        self._callers: set[int] = set()
        self._process = os.getpid()

    async def call_in_turn(
        self, method: str, request: Struct, effect: Effect, end: float, size: int
    ) -> Struct:
        """Makes a large raw write. Those of several threads share the I/O thread's window."""
        if not self._callers:
            return await self.call("raw", method, _encoded(request), effect, end)
        check_caller()
        deadline = Deadline.until(end)
        write = self._stores.write_in_turn(method, _encoded(request), effect, deadline, size)
        try:
            return await self.fall_back(write, deadline, effect)
        except PinionError as error:
            notify_if_undetermined(error, f"the call raw.{method}")
            raise

    async def call(
        self, target: str, method: str, request: Struct, effect: Effect, end: float, size: int = 0
    ) -> Struct:
        check_caller()
        answer: Struct | PinionError | None = None
        try:
            self._callers.add(threading.get_ident())
            if channel := self._take_channel():
                answer = self._exchange(channel, target, method, request, effect, end)
                if isinstance(answer, dict):
                    return answer
            deadline = Deadline.until(end)
            if isinstance(answer, PinionError) and not _may_retry(answer, deadline):
                raise answer
            assert not isinstance(answer, dict)
            work = self._stores.take_over(target, method, request, effect, deadline, answer)
            return await run_blocking(work, deadline, effect)
        except PinionError as error:
            notify_if_undetermined(error, f"the call {target}.{method}")
            raise
        finally:
            answer = None
            self._callers.discard(threading.get_ident())

    async def try_call(
        self,
        method: str,
        request: Struct,
        effect: Effect,
        end: float,
        size: int = 0,
        home: StoreState | None = None,
        place: Place | None = None,
    ) -> Struct | None:
        check_caller()
        answer: Struct | PinionError | None = None
        try:
            self._callers.add(threading.get_ident())
            channel = self._take_channel()
            if channel and home and home.former:
                self._stores.pool.put_back(channel)
            elif channel:
                answer = self._exchange(channel, "txn", method, request, effect, end, place)
            if isinstance(answer, PinionError):
                raise answer
            return answer
        finally:
            answer = None
            self._callers.discard(threading.get_ident())

    async def fall_back(
        self, work: Coroutine[Any, Any, T], deadline: Deadline, effect: Effect
    ) -> T:
        try:
            self._callers.add(threading.get_ident())
            return await run_blocking(work, deadline, effect)
        finally:
            self._callers.discard(threading.get_ident())

    def nested_transactions(self, depth: int) -> _OpenGate:
        return self.transactions

    def is_busy(self) -> bool:
        return False

    def _take_channel(self) -> Channel | None:
        pool = self._stores.pool
        if not pool.suffices_for(len(self._callers)):
            if self._process == os.getpid():
                return None
            # A forked child does not have the other threads of its parent.
            self._process = os.getpid()
            self._callers.clear()
        return pool.take()

    def _exchange(
        self,
        channel: Channel,
        target: str,
        method: str,
        request: Struct,
        effect: Effect,
        end: float,
        place: Place | None = None,
    ) -> Struct | PinionError | None:
        """Sends a call and waits for its answer. Returns None if the channel had ended."""
        stream = channel.stream
        answer = Answer()
        call = _timed_call(answer, target, request, effect, end)
        if place:
            call.place = place
            place.note_header(request)
        # An exception of a signal handler can leave the channel in any state, except in a wait.
        is_sound = False
        try:
            if effect is not _READ and stream.wait(0):
                channel.catch_up()
                if not channel.is_usable():
                    return None
            channel.resume(call.began)
            answer.result = channel.start(call, target, method, request)
            while answer.result is None:
                channel.flush()
                if not channel.is_open:
                    # Unless the channel has ended the call, a signal handler has forked.
                    forked = UnavailableError("the process has forked")
                    return answer.result or unanswered(forked, effect)
                is_sound = True
                stream.wait(channel.wake_at - time.monotonic(), bool(stream.unsent))
                is_sound = False
                if (now := time.monotonic()) >= channel.wake_at:
                    channel.tick(now)
                else:
                    channel.receive()
            is_sound = True
            return answer.result
        finally:
            call.waiter = None
            if is_sound:
                self._stores.pool.put_back(channel)
            else:
                channel.close()


def _encoded(request: Struct) -> Struct:
    """A put's text is encoded after its wait, so that waiting puts can share it."""
    if "value" in request:
        request["value"] = to_bytes(request["value"])
    return request


def _survived_pause(pump: Pump, effect: Effect) -> bool:
    """Returns whether an idle channel can take a call. Its loop may have been stopped."""
    # C code can fork without Python's handlers, as uWSGI does.
    if pump.channel.process != os.getpid():
        pump.channel.disown()
    elif effect is not _READ:
        pump.catch_up()
    return pump.channel.is_usable()


def _may_retry(error: PinionError, deadline: Deadline) -> bool:
    return error.retryable and deadline.allows_retry()


def _timed_call(waiter: Waiter, target: str, request: Struct, effect: Effect, end: float) -> Call:
    now = time.monotonic()
    if end <= now:
        raise TimedOutError("the deadline has passed")
    set_timeout(target, request, end - now)
    return Call(waiter, effect, now, end)


Driver = LoopDriver | ThreadDriver


class Drivers:
    """The drivers of one client."""

    def __init__(self, stores: Stores) -> None:
        self._stores = stores
        # By the id of their loops, which keep them alive. A program may drop a loop unclosed.
        self._of_loops: weakref.WeakValueDictionary[int, LoopDriver] = weakref.WeakValueDictionary()
        self._of_recent_loops: dict[asyncio.AbstractEventLoop, LoopDriver] = {}
        self._of_threads: ThreadDriver | None = None

    def block(self) -> None:
        """Makes this the blocking client's."""
        self._of_threads = ThreadDriver(self._stores)

    def current(self) -> Driver:
        if self._of_threads:
            return self._of_threads
        loop = asyncio.get_running_loop()
        return self._of_recent_loops.get(loop) or self._add(loop)

    def _add(self, loop: asyncio.AbstractEventLoop) -> LoopDriver:
        # Other threads may do the same, so each step is one operation on a dict.
        for reference in self._of_loops.valuerefs():
            old = reference()
            if old and old.loop.is_closed() and self._of_loops.pop(id(old.loop), None):
                old.give_back()
        for other in list(self._of_recent_loops):
            if not other.is_running():
                self._of_recent_loops.pop(other, None)
        driver = self._of_loops.get(id(loop)) or LoopDriver(self._stores, loop)
        self._of_loops[id(loop)] = self._of_recent_loops[loop] = driver
        return driver

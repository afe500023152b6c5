"""Drives a channel on an event loop: the I/O thread's, or a caller's."""

from __future__ import annotations

import asyncio
import contextvars
import time
from collections.abc import Callable
from typing import Any

from .._errors import PinionError
from .._rpc.questions import NEVER, Call
from .._rpc.wire import Struct
from .channel import Channel

_READS_AT_ONCE_MAX = 32
_INTERRUPTED = "an exception has interrupted the connection"


class Pump:
    """The calls of one iteration of the loop share a write, and all calls share one timer.

    An exception such as `KeyboardInterrupt` can leave the channel in any state, and so closes it.
    It can also make the loop drop a callback. So the timer flushes too, and a call renews a timer
    that is overdue.
    """

    def __init__(
        self, loop: asyncio.AbstractEventLoop, channel: Channel, owner: object = None
    ) -> None:
        """Raises `NotImplementedError` if the loop cannot watch a socket."""
        self.channel = channel
        # The loop keeps the pump alive, and the pump its owner.
        self._owner = owner
        self._loop = loop
        self._descriptor = channel.stream.socket.fileno()
        # The callbacks outlive the first caller, and must not keep the variables of its context.
        self._context = contextvars.Context()
        self._is_flush_due = False
        self._is_writing = False
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = NEVER
        self._watch(loop.add_reader, self._receive)
        channel.on_close = self.detach
        channel.resume(time.monotonic())
        self._set_timer()

    def send(self, call: Call, target: str, method: str, request: Struct) -> PinionError | None:
        """Sends a call, or returns why nothing is sent."""
        channel = self.channel
        try:
            is_alone = not channel.questions.calls
            refusal = channel.start(call, target, method, request)
            if is_alone and channel.holders == 0:
                self._flush()
            elif not self._is_flush_due:
                self.flush_soon()
            if channel.wake_at < self._timer_at or self._timer_at < call.began:
                self._set_timer()
        except BaseException:
            channel.close(_INTERRUPTED)
            raise
        return refusal

    def flush_soon(self) -> None:
        if not self._is_flush_due:
            self._loop.call_soon(self._run, self._flush_due, context=self._context)
            self._is_flush_due = True

    def catch_up(self) -> None:
        """Reads what has arrived while the loop was stopped or blocked."""
        self._run(self.channel.catch_up)

    def detach(self) -> None:
        """Leaves the channel without a driver."""
        self.channel.on_close = None
        if self._timer:
            self._timer.cancel()
        if not self._loop.is_closed():
            self._loop.remove_reader(self._descriptor)
            if self._is_writing:
                self._loop.remove_writer(self._descriptor)

    def _is_attached(self) -> bool:
        return self.channel.on_close == self.detach and self.channel.is_open

    def _watch(self, add: Callable[..., None], step: Callable[[], Any]) -> None:
        self._context.copy().run(add, self._descriptor, self._run, step)

    def _run(self, step: Callable[[], Any]) -> None:
        try:
            if self._is_attached():
                step()
                if self.channel.questions.unsent:
                    self.flush_soon()
        except BaseException:
            self.channel.close(_INTERRUPTED)
            raise

    def _receive(self) -> None:
        """Reads a large answer in few iterations, because other tasks may make each one long."""
        channel = self.channel
        for _ in range(_READS_AT_ONCE_MAX):
            if not (channel.receive() and channel.stream.may_have_more and channel.is_open):
                return

    def _flush_due(self) -> None:
        self._is_flush_due = False
        self._flush()

    def _flush(self) -> None:
        self.channel.flush()
        if bool(self.channel.stream.unsent) != self._is_writing and self._is_attached():
            self._is_writing = not self._is_writing
            if self._is_writing:
                self._watch(self._loop.add_writer, self._flush)
            else:
                self._loop.remove_writer(self._descriptor)

    def _tick(self) -> None:
        self.channel.tick(time.monotonic())
        if self.channel.is_open:
            self._flush_due()
        self._set_timer()

    def _set_timer(self) -> None:
        if self._timer:
            self._timer.cancel()
        if self._is_attached():
            self._timer_at = self.channel.wake_at
            delay = self._timer_at - time.monotonic()
            self._timer = self._loop.call_later(delay, self._run, self._tick, context=self._context)

"""The rules of one connection: deadlines, a silent store, and when to leave the store.

A channel never waits. Whoever drives it calls `flush`, `receive` and `tick`: an event loop through
a `Pump`, or a blocking caller. It has one driver at a time, and may be handed to another thread.
"""

from __future__ import annotations

import os
import time
import weakref
from collections.abc import Callable

from .._calls.codes import RATE_LIMITED, REMOTE, of_exception
from .._calls.retry import Effect, from_error, from_exception, unanswered
from .._cluster.health_check import TICK_SHARE, HealthCheck
from .._cluster.identity import Cluster
from .._cluster.memory_wait import is_of_transaction
from .._cluster.store_state import StoreState
from .._errors import PinionError, TimedOutError, UnavailableError, UndeterminedError
from .._rpc.messages import AbortedError, Failure
from .._rpc.questions import NEVER, Call, Questions
from .._rpc.wire import MalformedError, Struct
from ..generated.codec import METHODS
from .stream import Stream

# The store answers at the deadline, and its answer may say that a write was not done. Steps and
# ticks are counted, so that a pause of this process is not blamed on the store.
_GRACE_STEPS = 10
_GRACE_STEP_SECONDS = 0.025
# A store that answers so is stopping, or may be cut off from the others.
_RETIRING_KINDS = ("shuttingDown", "timedOut", "undetermined")
_LOST = "the connection was lost"
_RAW_INTERFACE_ID = METHODS["Raw.get"].interface_id
# Only a first try sends this, and it always has a name.
_RESERVED_COMMIT = METHODS["Txn.commit"]

_channels: weakref.WeakSet[Channel] = weakref.WeakSet()


class Answer:
    """A `Waiter` without an event loop."""

    result: Struct | PinionError | None = None

    def done(self) -> bool:
        return self.result is not None

    def set_result(self, result: Struct | PinionError, /) -> None:
        self.result = result


class Channel:
    """Sends calls to capabilities by name: "raw", "txn", "watch", or one that was opened."""

    def __init__(self, stream: Stream, name: str, failover_after: float, cluster: Cluster) -> None:
        self.stream = stream
        self.name = name
        self.questions = Questions()
        self.store_state = StoreState(cluster)
        self.health_check = HealthCheck(failover_after)
        # The open transactions and loads, which keep a retired channel open.
        self.holders = 0
        # When `tick` is due.
        self.wake_at = NEVER
        self.on_close: Callable[[], None] | None = None
        self.is_open = True
        # Whether only the writes in flight and the loads still use the channel.
        self.is_abandoned = False
        self.end_reason = ""
        self.process = os.getpid()
        self._tick_seconds = failover_after * TICK_SHARE
        self._failover_after = failover_after
        self._next_tick = time.monotonic() + self._tick_seconds
        # The name of the store with its version, once the handshake has told that.
        self.versioned_name = name
        _channels.add(self)

    def is_usable(self) -> bool:
        """Returns whether new calls and transactions should use this channel."""
        return self.is_open and not self.store_state.is_retired

    def is_needed(self) -> bool:
        """Returns whether a caller waits for an answer, or has a transaction or a load open."""
        return bool(self.holders) or self._has_callers()

    def has_raw_calls(self) -> bool:
        """Returns whether a raw call on another connection could overtake one on this."""
        calls = self.questions.calls.values()
        return self.is_open and any(
            call.end < NEVER and call.method.interface_id == _RAW_INTERFACE_ID for call in calls
        )

    def resume(self, now: float) -> None:
        """Prepares for a new driver. Silence still counts if the last one has left calls behind."""
        if not self.questions.calls:
            self._next_tick = now + self._tick_seconds
        self.wake_at = self._next_tick

    def start(self, call: Call, target: str, method: str, request: Struct) -> PinionError | None:
        """Queues a call for `flush`, or returns why nothing will be sent."""
        store_state = self.store_state
        if store_state.cluster.is_successor and (foreign := store_state.cluster.refusal(request)):
            return foreign
        refusal = self.questions.ask(call, target, method, request)
        if isinstance(refusal, Failure):
            return self._explain(refusal, Effect.READ, self.name)
        if (end := call.end) < NEVER:
            store_state.last_deadline = end
            if end < self.wake_at:  # noqa: PLR1730, a call of `min` costs more.
                self.wake_at = end
        return refusal

    def ping(self) -> None:
        """Queues a call that a store answers even while others wait for a lock or a leader."""
        self.start(Call(None, Effect.READ, 0, NEVER), "pinion", "limits", {})

    def flush(self) -> None:
        if self.questions.unsent:
            self.stream.send(self.questions.take_unsent())
        else:
            self.stream.flush()
        if self.stream.failure:
            # The store may have said why before it closed the connection.
            self.catch_up()

    def catch_up(self) -> None:
        """Reads all that has arrived, so that no write is sent on a connection that has ended."""
        while self.is_open and self.receive():
            pass

    def receive(self) -> bool:
        """Reads from the socket once, and completes calls. Returns whether there were bytes."""
        data = self.stream.receive()
        if data is not None:
            try:
                for call, answer in self.questions.answers(data):
                    self._complete(call, answer)
            except MalformedError as error:
                self._give_up(f"the store has sent an invalid message: {error}")
            except AbortedError as error:
                self._give_up(_LOST, REMOTE + str(error))
        if self.stream.failure and (data is None or self.stream.has_ended):
            self._give_up(_LOST)
        return data is not None

    def tick(self, now: float) -> None:
        """Ends the calls whose time is over, and watches the store."""
        self.receive()
        if self.is_open and now >= self._next_tick:
            self._next_tick = now + self._tick_seconds
            self._watch(now)
        wake_at = self._next_tick
        for call in self.questions.calls.values():
            if call.waiter and not call.waiter.done():
                if call.end <= now:
                    self._wait_longer(call, now)
                wake_at = min(wake_at, call.end)
        # One look at all calls serves those that end soon after each other.
        self.wake_at = max(wake_at, now + min(_GRACE_STEP_SECONDS, self._tick_seconds))

    def interrupt(self, reason: str) -> None:
        """Makes the driver close the channel. Any thread may call this."""
        if self.is_open:
            self.store_state.retire(reason)
            self.end_reason = self.end_reason or reason
            self.stream.shut_down()

    def abandon(self, reason: str) -> None:
        """Ends the calls that can go on at another store. Writes wait for their answers."""
        self.store_state.retire(reason)
        self.is_abandoned = True
        for call in self.questions.calls.values():
            if not call.waiter or call.waiter.done():
                continue
            if call.effect is Effect.READ or call.can_ask or call.method is _RESERVED_COMMIT:
                cause = UnavailableError(f"{self.name}: {reason}")
                call.waiter.set_result(unanswered(cause, call.effect))

    def move_reads(self, reason: str) -> None:
        """Ends the reads outside of transactions, which can go on at another connection."""
        for call in self.questions.calls.values():
            if not call.waiter or call.waiter.done() or call.waiter is self.health_check:
                continue
            if call.effect is Effect.READ and not is_of_transaction(call):
                call.waiter.set_result(UnavailableError(f"{self.name}: {reason}"))

    def disown(self) -> None:
        """Keeps a forked child from its parent's connection, and from the loop that watches it."""
        self.is_open = False
        self.end_reason = self.end_reason or "the process has forked"

    def close(self, reason: str = "the connection is closed", remote: str = "") -> None:
        """Closes the connection, which fails its calls and rolls back its transactions."""
        if not self.is_open:
            return
        self.is_open = False
        self.end_reason = self.end_reason or reason
        if self.on_close:
            self.on_close()
            self.on_close = None
        self.stream.close()
        message = f"{self.name}: {self.end_reason}"
        for call in self.questions.calls.values():
            if call.waiter and not call.waiter.done():
                # A call that has not reached the socket has changed nothing.
                effect = Effect.READ if call.batch == self.questions.batch else call.effect
                call.waiter.set_result(from_exception("DISCONNECTED", remote, message, effect))
        self.questions.calls.clear()
        self.questions.unsent.clear()

    def _give_up(self, reason: str, remote: str = "") -> None:
        # A store also closes idle connections, which says nothing about its others.
        if self._has_callers():
            self.store_state.retire(_LOST)
        self.close(reason, remote)

    def _has_callers(self) -> bool:
        calls = self.questions.calls.values()
        return any(call.end < NEVER and call.waiter and not call.waiter.done() for call in calls)

    def _complete(self, call: Call, answer: Struct | Failure) -> None:
        result: Struct | PinionError
        if isinstance(answer, Failure):
            name = self.versioned_name if answer.kind == "UNIMPLEMENTED" else self.name
            result = self._explain(answer, call.effect, name)
            self._judge(call, result)
        elif "error" in answer:
            result = from_error(answer["error"], call.effect)
            self._judge(call, result)
        else:
            result = answer
            answer["store_state"] = self.store_state
            for each in answer.get("results", ()):
                if "error" in each:
                    self._judge(call, from_error(each["error"], Effect.READ))
        if (waiter := call.waiter) and not waiter.done():
            waiter.set_result(result)

    def _explain(self, failure: Failure, effect: Effect, store: str) -> PinionError:
        reason = REMOTE + failure.reason
        if failure.kind == "DISCONNECTED" or of_exception(failure.kind, reason) == "rightsChanged":
            self.store_state.retire("the store ends the connection")
        words = _LOST if failure.kind == "DISCONNECTED" else reason
        return from_exception(failure.kind, reason, f"{store}: {words}", effect)

    def _judge(self, call: Call, error: PinionError) -> None:
        """Retires the store if later calls should go to the next one after this error."""
        # Nobody waits for a call without a deadline, such as one for a spare timestamp.
        if call.end == NEVER:
            return
        if call.place and call.place.note_error(error, self):
            return
        if error.kind == "notLeader":
            self.store_state.note_no_leader()
            return
        now = time.monotonic()
        is_late = call.end - now < call.margin or now - call.began > self._failover_after
        # A prompt `serverBusy` means load. A late one may mean that the store reaches no leader.
        if (
            error.kind in _RETIRING_KINDS
            or isinstance(error, UndeterminedError)
            or (is_late and isinstance(error, UnavailableError) and error.code != RATE_LIMITED)
        ):
            self.store_state.retire(f"the store has answered {error.kind or 'with an exception'}")

    def _wait_longer(self, call: Call, now: float) -> None:
        call.grace_steps += 1
        call.end = now + _GRACE_STEP_SECONDS
        if call.waiter and call.grace_steps > _GRACE_STEPS:
            self.store_state.note_timeout()
            late = TimedOutError(f"{self.name} did not answer in time")
            call.waiter.set_result(unanswered(late, call.effect))

    def _watch(self, now: float) -> None:
        """Closes the connection when it is retired and unused, and probes it when it is silent."""
        store_state = self.store_state
        # After a move, later calls must not overtake even a write whose caller has gone.
        keeps_order = store_state.former and self.has_raw_calls()
        if store_state.is_retired and not (self.is_needed() or keeps_order):
            self.close()
        elif not self.is_abandoned:
            self._next_tick = self.health_check.tick(self, now)


def _disown_channels() -> None:
    for channel in list(_channels):
        channel.disown()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_disown_channels)

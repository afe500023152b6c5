"""A connection on the I/O thread: its opening, and its transactions with their heartbeats."""

from __future__ import annotations

import asyncio
import functools
import itertools
import time
from collections import deque
from pathlib import Path

from .._backpressure.memory_budget import MemoryBudget
from .._calls.deadline import Deadline, set_timeout
from .._calls.retry import Effect
from .._cluster.identity import Cluster
from .._errors import (
    ClosedError,
    PermissionDeniedError,
    PinionError,
    TimedOutError,
    UnavailableError,
)
from .._rpc.questions import NEVER, Call
from .._rpc.wire import Struct
from .._runtime.thread import spawn
from .._txn.spare_timestamps import SpareTimestamps
from .channel import Channel
from .credentials import Credentials
from .network import Endpoint
from .pump import Pump
from .tls import Dialer
from .version import refuse_old_store

SCHEMA_DIR = Path(__file__).parents[1] / "schema"
"""The folder of Pinion's schemas. Their import path is its subfolder `include`."""

# A store frees the locks of a connection that has sent nothing for 3 s.
_HEARTBEAT_SECONDS = 0.5
_RESERVE_TIMEOUT_MS = 2000
# The time for a probe's way to the store and back.
_PROBE_GRACE_SECONDS = 0.5

Reply = asyncio.Future[Struct | PinionError]


class Connection:
    """Sends calls to capabilities by name: "raw", "txn", "watch", or what `begin` has returned."""

    channel: Channel

    def __init__(
        self, endpoint: Endpoint, failover_after: float, credentials: Credentials, cluster: Cluster
    ) -> None:
        # The ids that the store has named, or 0.
        self.store_id = 0
        self.cluster_id = 0
        self.spare_timestamps = SpareTimestamps(self._reserve)
        self.memory_budget = MemoryBudget()
        self.another = functools.partial(Connection, endpoint, failover_after, credentials, cluster)
        self._cluster = cluster
        self._credentials = credentials
        self.endpoint = endpoint
        self._name = f"{endpoint.host}:{endpoint.port}"
        # The name for notices, which tells the endpoints of one address apart.
        self.label = self._name
        if endpoint.address[0] != endpoint.host:
            self.label += f" ({endpoint.address[0]})"
        self._failover_after = failover_after
        self._pump: Pump | None = None
        # The open transactions and loads, each with the reads that may still be unanswered.
        self._held: dict[str, deque[Call]] = {}
        self._numbers = itertools.count()
        self._sends_heartbeats = False

    async def open(self) -> None:
        """Connects, and waits for the store's first answer. Must not be cancelled."""
        identity = self._credentials.reload()
        dialer = Dialer(self.endpoint, identity, self._failover_after)
        try:
            stream = await dialer.connect()
        except (OSError, UnicodeError, asyncio.TimeoutError) as error:
            raise UnavailableError(f"{self._name}: {str(error) or 'no answer'}") from None
        self.channel = Channel(stream, self._name, self._failover_after, self._cluster)
        self._pump = Pump(asyncio.get_running_loop(), self.channel)
        first = self.send("pinion", "limits", {}, Effect.READ)
        # A store gives no capability before the login.
        login = self._ask_login(dialer.token) if dialer.token else None
        info = None if login else self._ask_info()
        limits = await first
        if isinstance(limits, PinionError):
            self.close()
            # A store may have changed to TLS since the client fell back to a plain connection.
            if isinstance(limits, PermissionDeniedError) and (dialer.has_tls or not identity):
                advice = "" if identity else ", or with `certs` in Python"
                raise PermissionDeniedError(f"{self._name}: {limits}{advice}")
            raise dialer.explain_loss(str(limits), stream.failure)
        self.channel.questions.message_bytes_max = limits["messageBytesMax"]
        self.memory_budget.lower_bound(limits["messageBytesMax"])
        if login:
            self._check_accepted(await login)
        self._check_cluster(await (info or self._ask_info()))
        name, low_priority = self._credentials.name, self._credentials.low_priority
        if name or low_priority:
            description = {"name": name, "lowPriority": low_priority}
            self._check_accepted(await self.send("pinion", "describe", description, Effect.READ))
        self.channel.health_check.may_probe = True

    async def serves(self) -> bool:
        """Returns whether the store reaches its cluster."""
        return not await self.probe(self._failover_after)

    async def probe(self, seconds: float) -> PinionError | None:
        """Returns why the store has not shown within `seconds` that it reaches its cluster."""
        request: Struct = {}
        set_timeout("txn", request, seconds)
        answer: Struct | PinionError
        try:
            reply = self.send("txn", "reserve", request, Effect.READ)
            answer = await asyncio.wait_for(reply, seconds + _PROBE_GRACE_SECONDS)
        except PinionError as error:
            answer = error.with_traceback(None)
        except asyncio.TimeoutError:
            return UnavailableError(f"{self._name} did not answer in time")
        return None if isinstance(answer, dict | PermissionDeniedError) else answer

    def detach(self) -> Channel:
        """Returns the channel, for another thread to drive."""
        if self._pump:
            self._pump.detach()
            self._pump = None
        # This object waits for the garbage collector, and a channel that a caller loses must not.
        channel = self.channel
        del self.channel
        return channel

    def is_usable(self) -> bool:
        """Returns whether new calls and transactions should use this connection."""
        return self._pump is not None and self.channel.is_usable()

    def load(self) -> int:
        """Returns the calls in flight or the open transactions, whichever are more."""
        return max(len(self.channel.questions.calls), self.channel.holders)

    def inherit_state(self, previous: Connection) -> bool:
        """Shares the state of a connection to the same store. Returns False for another one."""
        is_same_store = (self.endpoint, self.store_id) == (previous.endpoint, previous.store_id)
        if is_same_store:
            self.channel.store_state = previous.channel.store_state
        return is_same_store

    def close(self, reason: str = "the connection is closed") -> None:
        """Closes the connection, which fails its calls and rolls back its transactions."""
        self.spare_timestamps.stop()
        if self._pump:
            self.channel.close(reason)

    def begin(self, request: Struct) -> str:
        """Begins a transaction without waiting for the store. Returns its capability's name."""
        name = self.hold("Transaction", "txn", "begin", {**request, "signsOfLife": True})
        if not self._sends_heartbeats:
            self._sends_heartbeats = True
            spawn(self._send_heartbeats())
        return name

    def hold(self, interface: str, target: str, method: str, request: Struct) -> str:
        """Asks for a capability, and returns the name for its calls and for `release`."""
        pump = self._open_pump()
        name = f"{interface} {next(self._numbers)}"
        if refusal := self.channel.questions.open(name, interface, target, method, request):
            raise refusal
        self._held[name] = deque()
        self.channel.holders = len(self._held)
        pump.flush_soon()
        return name

    def release(self, name: str) -> None:
        """Drops a capability. The store rolls a transaction back unless it has its commit."""
        if not (self._pump and self.channel.is_open):
            return
        # Unanswered calls keep the transaction alive, and one may be waiting for a lock.
        if reads := [call for call in self._held.pop(name, ()) if call.question >= 0]:
            rollback = Call(None, Effect.READ, 0, NEVER)
            if not self.channel.start(rollback, name, "rollback", {}):
                reads.append(rollback)
            for call in reads:
                self.channel.questions.cancel(call)
                if call.waiter and not call.waiter.done():
                    call.waiter.set_result(ClosedError("the transaction has ended"))
        self.channel.holders = len(self._held)
        self.channel.questions.release(name)
        self._pump.flush_soon()

    def send(
        self,
        target: str,
        method: str,
        request: Struct,
        effect: Effect,
        transaction_end: float = NEVER,
    ) -> Reply:
        """Sends a call without a deadline. If this raises, nothing was sent."""
        reply: Reply = asyncio.Future()
        call = Call(reply, effect, 0, NEVER)
        call.wait_seconds = request.get("waitMs", 0) / 1000
        call.transaction_end = transaction_end
        self._start(call, target, method, request)
        return reply

    async def call(
        self,
        target: str,
        method: str,
        request: Struct,
        effect: Effect,
        deadline: Deadline,
        can_ask: bool = False,
    ) -> Struct:
        """Sends a call once, and returns its answer or raises its error.

        If the caller `can_ask` for the outcome of its commit, it does not wait for a silent store.
        """
        if deadline.seconds_left() <= 0:
            raise TimedOutError("the deadline has passed")
        reply: Reply = asyncio.Future()
        call = Call(reply, effect, time.monotonic(), deadline.end)
        call.margin = deadline.margin()
        call.can_ask = can_ask
        # A lock mostly ends long before its limit.
        if method != "lock" and (wait_ms := request.get("line", request).get("waitMs")):
            call.wait_seconds = wait_ms / 1000
        if place := deadline.place:
            if target in self._held:
                call.place = place
            elif "reserve" in request or method == "atomicWrite":
                call.place = place
                place.note_header(request)
        self._start(call, target, method, request)
        if effect is Effect.READ and (reads := self._held.get(target)) is not None:
            while reads and reads[0].question < 0:
                reads.popleft()
            reads.append(call)
        try:
            answer = await (deadline.tries.watch(reply) if deadline.tries else reply)
        except asyncio.CancelledError:
            is_in_flight = call.question >= 0 and self.channel.is_usable()
            if is_in_flight and target == "raw" and effect is not Effect.READ:
                # The end of this task tells a `Relay` that no call can overtake the write.
                if reply.cancelled():
                    call.waiter = reply = asyncio.Future()
                await reply
            raise
        if isinstance(answer, PinionError):
            raise answer
        return answer

    def _start(self, call: Call, target: str, method: str, request: Struct) -> None:
        # Unlike a transaction, a load cannot begin again at another store.
        if self.channel.is_abandoned and not target.startswith("BulkLoader"):
            raise UnavailableError(f"{self._name}: {self.channel.store_state.failure}")
        if refusal := self._open_pump().send(call, target, method, request):
            raise refusal

    def _open_pump(self) -> Pump:
        if self._pump and self.channel.is_open:
            return self._pump
        raise UnavailableError(f"{self._name}: {self.channel.end_reason}")

    def _ask_login(self, token: str) -> Reply:
        return self.send("pinion", "login", {"token": token}, Effect.READ)

    def _ask_info(self) -> Reply:
        return self.send("admin", "info", {}, Effect.READ)

    def _check_cluster(self, info: Struct | PinionError) -> None:
        if isinstance(info, dict):
            version = info.get("version", "")
            name = f"store {info['storeId']} at {self._name} has version {version}"
            if refusal := refuse_old_store(name, version):
                self.close()
                raise refusal
            self.channel.versioned_name = name
            self.store_id = info["storeId"]
            self.cluster_id = info["clusterId"]
        elif not isinstance(info, PermissionDeniedError):
            self.close()
            raise UnavailableError(str(info))
        if not self._cluster.admits(self.cluster_id):
            self.close()
            raise self._cluster.mismatch(self._name, self.cluster_id)

    def _check_accepted(self, answer: Struct | PinionError) -> None:
        if isinstance(answer, PinionError):
            self.close()
            if isinstance(answer, PermissionDeniedError):
                raise PermissionDeniedError(f"{self._name}: {answer}")
            raise UnavailableError(str(answer))

    async def _reserve(self) -> int:
        """Returns a start timestamp, or 0."""
        if not self.is_usable():
            return 0
        request = {"header": {"timeoutMs": _RESERVE_TIMEOUT_MS}}
        try:
            answer = await self.send("txn", "reserve", request, Effect.READ)
        except PinionError:
            return 0
        return 0 if isinstance(answer, PinionError) else int(answer["startTs"])

    async def _send_heartbeats(self) -> None:
        """Pings the store while transactions are open, so that they keep their locks."""
        await asyncio.sleep(_HEARTBEAT_SECONDS)
        while self._held and self._pump and self.channel.is_open:
            self.channel.ping()
            self._pump.flush_soon()
            await asyncio.sleep(_HEARTBEAT_SECONDS)
        self._sends_heartbeats = False

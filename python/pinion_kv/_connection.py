"""One connection to a store. All of this runs on the I/O thread.

Freeing a pycapnp object on another thread aborts the process. So only plain data leaves this
module, and functions that hold such objects return their errors: a traceback would keep them.
"""

from __future__ import annotations

import asyncio
import functools
import itertools
import os
import time
from pathlib import Path
from typing import Any

import capnp

from ._answers import Effect, Struct, from_error, from_exception, unanswered
from ._codes import of_exception
from ._credentials import Credentials
from ._deadline import Deadline
from ._errors import (
    ClosedError,
    InvalidArgumentError,
    PermissionDeniedError,
    PinionError,
    TimedOutError,
    TooLargeError,
    UnavailableError,
    UndeterminedError,
)
from ._network import Endpoint
from ._spares import Spares
from ._thread import spawn
from ._tls import Dialer

SCHEMA_DIR = Path(__file__).parent / "schema"
"""The folder of Pinion's schemas. Their import path is its subfolder `include`."""

# The store answers at the deadline, and its answer may say that a write was not done.
_GRACE_SECONDS = 0.25
_GRACE_STEPS = 10
# Room for the RPC protocol's fields and the segment table.
_ENVELOPE_BYTES = 1024
_ANSWER_WORDS_MAX = 2**28
# A store frees the locks of a connection that has sent nothing for 3 s.
_SIGN_OF_LIFE_SECONDS = 0.5
_RESERVE_TIMEOUT_MS = 2000
_SILENT_TICKS_MAX = 4
_SILENT_TICKS_BEFORE_PROBE = 2
# A store that answers so is stopping, or may be cut off from the others.
_RETIRING_KINDS = ("shuttingDown", "notLeader", "timedOut", "undetermined")


@functools.cache
def _schema() -> Any:
    # The global parser refuses a second copy of a schema that the application has loaded.
    parser = capnp.SchemaParser()
    return parser.load(str(SCHEMA_DIR / "pinion.capnp"), imports=[str(SCHEMA_DIR / "include")])


class Connection:
    """Sends calls to capabilities by name: "raw", "txn", "watch", or what `begin` has returned."""

    def __init__(self, endpoint: Endpoint, failover_after: float, credentials: Credentials) -> None:
        self.spares = Spares(self._reserve)
        # False once the store is known to be too old for `Txn.reserve` and `Txn.outcome`.
        self.has_outcomes = True
        self._credentials = credentials
        self._endpoint = endpoint
        self._name = f"{endpoint.host}:{endpoint.port}"
        self._info: asyncio.Task[Struct | PinionError] | None = None
        self._failover_after = failover_after
        self._process = os.getpid()
        self._stream: Any = None
        self._capabilities: dict[str, Any] = {}
        # The open transactions, each with its unanswered reads and lock requests.
        self._transactions: dict[str, set[asyncio.Task[Struct | PinionError]]] = {}
        self._numbers = itertools.count()
        self._message_bytes_max = 2 * _ENVELOPE_BYTES
        self._calls_in_flight = 0
        self._callers = 0
        self._silent_ticks = 0
        self._is_established = False
        self._is_retired = False
        self._shows_life = False
        self._end_reason = ""

    async def open(self) -> None:
        """Connects, and waits for the store's first answer. Must not be cancelled."""
        identity = self._credentials.reload()
        dialer = Dialer(self._endpoint, identity, self._failover_after)
        try:
            self._stream = await dialer.connect()
        except (OSError, UnicodeError, asyncio.TimeoutError) as error:
            raise UnavailableError(f"{self._name}: {str(error) or 'no answer'}") from None
        self._bootstrap()
        limits = await self.send("pinion", "limits", {}, Effect.READ)
        if isinstance(limits, PinionError):
            self.close()
            # A store may have changed to TLS since the client fell back to a plain connection.
            if isinstance(limits, PermissionDeniedError) and (dialer.has_tls or not identity):
                advice = "" if identity else ", or with `certs` in Python"
                raise PermissionDeniedError(f"{self._name}: {limits}{advice}")
            raise dialer.explain_loss(str(limits))
        self._message_bytes_max = limits["messageBytesMax"]
        if dialer.token:
            await self._log_in(dialer.token)
        self._is_established = True

    def is_usable(self) -> bool:
        """Returns whether new calls and transactions should use this connection."""
        return self._is_open() and not self._is_retired

    def close(self, reason: str = "the connection is closed") -> None:
        """Closes the connection, which fails its calls and rolls back its transactions."""
        if self._is_open():
            self._end_reason = reason
            self.spares.stop()
            self._capabilities.clear()
            self._stream.close()
            self._stream = None

    def begin(self, request: Struct) -> str:
        """Begins a transaction without waiting for the store. Returns its capability's name."""
        name = f"transaction {next(self._numbers)}"
        request = {**request, "signsOfLife": True}
        self._capabilities[name] = self._capability("txn").begin(**request).transaction
        self._transactions[name] = set()
        if not self._shows_life:
            self._shows_life = True
            spawn(self._show_life())
        return name

    def release(self, name: str) -> None:
        """Drops a transaction. The store rolls it back unless it has received the commit."""
        if self._is_open():
            if reads := self._transactions.pop(name, None):
                # Unanswered calls keep the transaction alive, and one may be waiting for a lock.
                for call in (*reads, self.send(name, "rollback", {}, Effect.READ)):
                    # The task must start before it can handle its cancellation.
                    call.get_loop().call_soon(call.cancel)
            self._capabilities.pop(name, None)

    def send(
        self, target: str, method: str, request: Struct, effect: Effect
    ) -> asyncio.Task[Struct | PinionError]:
        """Sends a call. If this raises, nothing was sent. Only `release` cancels the task."""
        if not self._is_open():
            raise UnavailableError(f"{self._name}: {self._end_reason or 'the process has forked'}")
        sent = self._try_send(target, method, request, effect)
        if isinstance(sent, PinionError):
            raise sent
        return sent

    async def call(
        self, target: str, method: str, request: Struct, effect: Effect, deadline: Deadline
    ) -> Struct:
        """Sends a call once, and returns its answer or raises its error."""
        if deadline.seconds_left() <= 0:
            raise TimedOutError("the deadline has passed")
        sent = self.send(target, method, request, effect)
        if effect is Effect.READ and (reads := self._transactions.get(target)) is not None:
            reads.add(sent)
            sent.add_done_callback(reads.discard)
        sent_at = time.monotonic()
        self._callers += 1
        try:
            await asyncio.wait([sent], timeout=deadline.seconds_left())
            # A busy loop needs several rounds to deliver an answer that has arrived.
            for _ in range(_GRACE_STEPS):
                if sent.done():
                    break
                await asyncio.wait([sent], timeout=_GRACE_SECONDS / _GRACE_STEPS)
        finally:
            self._callers -= 1
        if not sent.done():
            self._is_retired = True
            raise unanswered(TimedOutError(f"{self._name} did not answer in time"), effect)
        answer = sent.result()
        is_late = deadline.is_near() or time.monotonic() - sent_at > self._failover_after
        self._is_retired |= any(_retires(error, is_late) for error in _errors_in(answer))
        if isinstance(answer, PinionError):
            raise answer
        return answer

    def _is_open(self) -> bool:
        return self._stream is not None and self._process == os.getpid()

    def _bootstrap(self) -> None:
        rpc = capnp.TwoPartyClient(self._stream, traversal_limit_in_words=_ANSWER_WORDS_MAX)
        pinion = rpc.bootstrap().cast_as(_schema().Pinion)
        self._capabilities = {"pinion": pinion}
        spawn(self._watch(rpc))

    async def _log_in(self, token: str) -> None:
        answer = await self.send("pinion", "login", {"token": token}, Effect.READ)
        if isinstance(answer, PinionError):
            self.close()
            if isinstance(answer, PermissionDeniedError):
                raise PermissionDeniedError(f"{self._name}: {answer}")
            raise UnavailableError(str(answer))

    def _capability(self, name: str) -> Any:
        if name not in self._capabilities:
            # The methods `raw`, `txn`, `watch` and `admin` have a result of their own name.
            self._capabilities[name] = getattr(getattr(self._capabilities["pinion"], name)(), name)
        return self._capabilities[name]

    def _try_send(
        self, target: str, method: str, request: Struct, effect: Effect
    ) -> asyncio.Task[Struct | PinionError] | PinionError:
        try:
            message = getattr(self._capability(target), f"{method}_request")(**request)
        except (capnp.KjException, AttributeError, OverflowError, TypeError) as error:
            return InvalidArgumentError(f"cannot encode the call {method}: {error}")
        # The store would close the connection, and leave all its writes undetermined.
        size, limit = 8 * message.total_size.word_count + _ENVELOPE_BYTES, self._message_bytes_max
        if size > limit:
            return TooLargeError(f"the call has {size} bytes, and the store's limit is {limit}")
        self._calls_in_flight += 1
        return spawn(self._receive(message.send(), effect))

    async def _receive(self, promise: Any, effect: Effect) -> Struct | PinionError:
        try:
            answer: Struct = (await promise).to_dict()
        except asyncio.CancelledError:
            return ClosedError("the transaction has ended")
        except capnp.KjException as error:
            self._silent_ticks = 0
            if error.type == "DISCONNECTED":
                self.close("the connection was lost")
            if of_exception(error.type, error.description) == "rightsChanged":
                self._is_retired = True
            name = await self._name_and_version() if error.type == "UNIMPLEMENTED" else self._name
            message = f"{name}: {self._end_reason or error.description}"
            return from_exception(error.type, error.description, message, effect)
        finally:
            promise.cancel()
            self._calls_in_flight -= 1
        self._silent_ticks = 0
        if "error" not in answer:
            return answer
        refusal = from_error(answer["error"], effect)
        # The caller may have been cancelled.
        self._is_retired |= _retires(refusal, is_late=False)
        return refusal

    async def _name_and_version(self) -> str:
        """Names a store that does not know a call. It is asked for its version once."""
        if self._info is None and self._is_open():
            self._info = self.send("admin", "info", {}, Effect.READ)
        if self._info is None or self._info is asyncio.current_task():
            return self._name
        info = await self._info
        if isinstance(info, PinionError):
            return self._name
        return f"store {info['storeId']} at {self._name} has version {info.get('version')}"

    async def _reserve(self) -> int:
        """Returns a start timestamp, or 0. Unlike `send`, this never retires the connection."""
        if not (self.has_outcomes and self.is_usable()):
            return 0
        try:
            answer = await self._capability("txn").reserve({"timeoutMs": _RESERVE_TIMEOUT_MS})
            return int(answer.to_dict().get("startTs", 0))
        except capnp.KjException as error:
            self.has_outcomes &= error.type != "UNIMPLEMENTED"
            return 0

    async def _show_life(self) -> None:
        """Pings the store while transactions are open, so that they keep their locks."""
        await asyncio.sleep(_SIGN_OF_LIFE_SECONDS)
        while self._transactions and self._is_open():
            self.send("pinion", "limits", {}, Effect.READ)
            await asyncio.sleep(_SIGN_OF_LIFE_SECONDS)
        self._shows_life = False

    async def _probe(self) -> bool:
        """Returns whether the store answers on a second connection."""
        second = Connection(self._endpoint, self._failover_after, self._credentials)
        try:
            await second.open()
        except PinionError:
            return False
        second.close()
        return True

    async def _watch(self, rpc: Any) -> None:
        """Closes the connection when it is lost, silent, or retired and unused."""
        lost = rpc.on_disconnect()
        probe: asyncio.Task[bool] | None = None
        while self._is_open():
            # Ticks are counted, so that a pause of this process is not blamed on the store.
            await asyncio.wait([lost], timeout=self._failover_after / _SILENT_TICKS_MAX)
            if lost.done() or not self._is_open():
                self.close("the connection was lost")
            elif self._is_retired and not self._callers and not self._transactions:
                self.close()
            elif self._silent_ticks == _SILENT_TICKS_MAX:
                if probe and probe.done() and probe.result():
                    # The calls in flight may still be answered, but new ones would not be read.
                    self._is_retired = True
                    self._silent_ticks = 0
                else:
                    self.close(f"no answer for {self._failover_after} s")
            elif self._calls_in_flight:
                self._silent_ticks += 1
                # A store answers this even while other calls wait for a lock or a leader.
                self.send("pinion", "limits", {}, Effect.READ)
                # A store does not read the ping if the connection has too much in flight.
                if self._silent_ticks == _SILENT_TICKS_BEFORE_PROBE and self._is_established:
                    probe = spawn(self._probe())
        await asyncio.wait([lost])


def _errors_in(answer: Struct | PinionError) -> list[PinionError]:
    """Returns a call's error, or the errors among a batch's results."""
    if isinstance(answer, PinionError):
        return [answer]
    results = answer.get("results", [])
    return [from_error(result["error"], Effect.READ) for result in results if "error" in result]


def _retires(error: PinionError, is_late: bool) -> bool:
    """Returns whether later calls should go to the next store after this error."""
    if error.kind in _RETIRING_KINDS or isinstance(error, UndeterminedError):
        return True
    # A prompt `serverBusy` means load. A late one may mean that the store reaches no leader.
    return is_late and isinstance(error, UnavailableError)

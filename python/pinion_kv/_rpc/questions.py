"""The questions and capabilities of one connection. This does no I/O, and reads no clock."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import TYPE_CHECKING, Protocol

from .._calls.retry import Effect
from .._errors import ClosedError, InvalidArgumentError, PinionError, TooLargeError
from ..generated.codec import METHODS
from . import messages as rpc
from .wire import MalformedError, Method, Struct

if TYPE_CHECKING:
    from .._backpressure.pause import Place

# The methods of `Pinion` that return the capability of their own name.
_INTERFACES = {"raw": "Raw", "txn": "Txn", "txnKv": "TxnKv", "watch": "Watch", "admin": "Admin"}
# Room for the RPC protocol's fields and the segment table.
_ENVELOPE_BYTES = 1024
# A larger message may wait in its socket until the store has memory for it.
_SMALL_BYTES_MAX = 32 << 10
_ENCODING_ERRORS = (AttributeError, KeyError, OverflowError, TypeError, struct.error)
NEVER = float("inf")


class Waiter(Protocol):
    """Takes a call's answer or error, as a future does."""

    def done(self) -> bool: ...

    def set_result(self, result: Struct | PinionError, /) -> None: ...


class Call:
    """A call, from its encoding until its `Return`. Times are monotonic."""

    # Only some calls set these.
    grants: Capability | None = None
    is_finished = False
    grace_steps = 0
    # An answer is late if less time than this is left, which would not allow another try.
    margin = 0.1
    # The work that an overloaded store may refuse with this call.
    place: Place | None = None
    # How long it has asked the store to wait.
    wait_seconds = 0.0
    # Whether it is a commit whose caller can ask another store for the outcome.
    can_ask = False
    # Whether its message may wait for the store's memory.
    is_large = False
    # The deadline of its transaction, if it has none of its own.
    transaction_end = NEVER

    method: Method
    # How many results the answer must have, if it has a list of them.
    count: int
    # The batch of `Questions.take_unsent` that has the call.
    batch: int
    # Its id, or -1 after its `Return`.
    question: int

    def __init__(self, waiter: Waiter | None, effect: Effect, began: float, end: float) -> None:
        self.waiter = waiter
        self.effect = effect
        self.began = began
        self.end = end


class Capability:
    """An object in the store. Calls go to its promise until the store has returned it."""

    def __init__(self, interface: str, target: bytes) -> None:
        self.interface = interface
        self.export: int | None = None
        self.failure: rpc.Failure | None = None
        self.is_released = False
        self.order: dict[str, tuple[Method, bytes]] = {}
        self._target = target

    def resolve(self, export: int) -> None:
        self.export = export
        self._target = rpc.imported(export)
        self.order.clear()

    def add_route(self, name: str) -> tuple[Method, bytes]:
        method = METHODS[f"{self.interface}.{name}"]
        self.order[name] = method, rpc.route(self._target, method)
        return self.order[name]


class Questions:
    """Encodes calls, and matches answers with them. An id is free only after its `Return`."""

    def __init__(self) -> None:
        self.calls: dict[int, Call] = {}
        self.unsent: list[bytes] = [rpc.bootstrap(0)]
        self.batch = 0
        self.message_bytes_max = 2 * _ENVELOPE_BYTES
        self._free: list[int] = []
        self._inbox = rpc.Inbox()
        self._capabilities = {"pinion": Capability("Pinion", rpc.promised(0, is_bootstrap=True))}
        self.calls[0] = call = Call(None, Effect.READ, 0, NEVER)
        call.question = call.batch = 0
        call.grants = self._capabilities["pinion"]

    def ask(
        self, call: Call, target: str, name: str, request: Struct
    ) -> PinionError | rpc.Failure | None:
        """Encodes a call of a capability's method, or returns why it cannot be sent."""
        capability = self._capabilities.get(target) or self.prepare(target)
        if not capability:
            return ClosedError("the transaction has ended")
        if capability.failure:
            return capability.failure
        method, route = capability.order.get(name) or capability.add_route(name)
        try:
            params = method.params.write((request,))
        except _ENCODING_ERRORS as error:
            return InvalidArgumentError(f"cannot encode the call {name}: {error}")
        # The store would close the connection, and leave all its writes undetermined.
        if (size := len(params) + _ENVELOPE_BYTES) > self.message_bytes_max:
            limit = self.message_bytes_max
            return TooLargeError(f"the call has {size} bytes, and the store's limit is {limit}")
        if size > _SMALL_BYTES_MAX:
            call.is_large = True
        call.method = method
        call.count = len(request.get("operations") or request.get("keys") or ())
        call.batch = self.batch
        call.question = question = self._free.pop() if self._free else len(self.calls)
        self.calls[question] = call
        self.unsent += rpc.call(question, route, params)
        return None

    def open(
        self, name: str, interface: str, target: str, method: str, request: Struct
    ) -> PinionError | None:
        """Calls a method that returns a capability. Calls of `name` may follow at once."""
        call = Call(None, Effect.READ, 0, NEVER)
        refusal = self.ask(call, target, method, request)
        if isinstance(refusal, PinionError):
            return refusal
        promise = b"" if refusal else rpc.promised(call.question, is_bootstrap=False)
        call.grants = self._capabilities[name] = Capability(interface, promise)
        call.grants.failure = refusal
        return None

    def prepare(self, name: str) -> Capability | None:
        """Asks for a capability of `Pinion`, such as "raw", before its first call."""
        if name in _INTERFACES:
            self.open(name, _INTERFACES[name], "pinion", name, {})
        return self._capabilities.get(name)

    def release(self, name: str) -> None:
        if capability := self._capabilities.pop(name, None):
            capability.is_released = True
            if capability.export is not None:
                self.unsent.append(rpc.release(capability.export))

    def cancel(self, call: Call) -> None:
        """Lets the store drop a call. It still sends a `Return`."""
        if call.question >= 0 and not call.is_finished:
            call.is_finished = True
            self.unsent.append(rpc.finish(call.question))

    def take_unsent(self) -> bytes:
        data = b"".join(self.unsent)
        self.unsent.clear()
        self.batch += 1
        return data

    def answers(self, data: bytes) -> Iterator[tuple[Call, Struct | rpc.Failure]]:
        """Yields the calls that these bytes complete. Raises `MalformedError` or `AbortedError`."""
        reader = self._inbox.reader
        for question, at, sizes, details in self._inbox.take(data):
            if (call := self.calls.get(question)) is None:
                raise MalformedError(f"there is an answer to the unknown question {question}")
            if call.grants:
                self._grant(call.grants, details)
            elif details and details.failure:
                yield call, details.failure
            elif call.waiter:
                answer = call.method.results.read(reader, at, sizes)
                if "results" in answer:
                    _check_count(answer["results"], call.count)
                yield call, _unknown() if reader.has_unknown else answer
            if details and details.needs_finish and not call.is_finished:
                keeps = call.grants is not None and not call.grants.is_released
                self.unsent.append(rpc.finish(question, keeps))
            call.question = -1
            del self.calls[question]
            self._free.append(question)

    def _grant(self, capability: Capability, details: rpc.Details | None) -> None:
        if details and details.failure:
            capability.failure = details.failure
        elif details and len(details.exports) == 1:
            capability.resolve(details.exports[0])
        else:
            raise MalformedError("an answer lacks its capability")


def _check_count(results: list[Struct], count: int) -> None:
    if len(results) != count:
        raise MalformedError(f"an answer has {len(results)} results instead of {count}")


def _unknown() -> Struct:
    return {"error": {"message": "the store's answer is of a kind that this client does not know"}}

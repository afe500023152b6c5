"""The answers of the scripted store: refusals, and messages that no store should send."""

import random
from dataclasses import dataclass
from typing import Any

from layouts import rearrange
from schemas import FILES, RPC
from wire import (
    BYTES,
    STRUCTS,
    far_pointer,
    frame,
    list_pointer,
    struct_pointer,
    table,
)

UNKNOWN = 999
# The store does not execute a call that gets one of these.
REFUSALS = ("error", "overload", "long-queue", "exception", "abort", "lost")

EXCEPTIONS = {
    "overloaded": ("overloaded", "too many calls"),
    "rights-changed": ("overloaded", "its rights have changed: connect again"),
    "unimplemented": ("unimplemented", "no such method"),
    "failed": ("failed", "a defect"),
    "denied": ("failed", "permission denied: user app may not do that"),
    "stopped": ("disconnected", "the store stopped during this call; it may have been executed"),
    "stopping": ("disconnected", "the store is stopping; unanswered calls were not executed"),
}
# The kinds of txn.capnp that a store marks as `retryable`.
_RETRYABLE = ("locked", "conflict", "rolledBack", "refreshFailed", "deadlock", "serverBusy")


@dataclass
class Reply:
    data: bytes
    # What the connection does afterwards: "serve", "close" or "silence".
    then: str = "serve"
    # If this is set, the data is sent in pieces of this size, with pauses.
    piece_bytes: int = 0


def change(kind, arguments, question, results, true):
    """Returns the reply in place of `true`, the store's `Return` with the schema `results`."""
    if kind == "error":
        return Reply(_error(question, results, *arguments))
    if kind == "overload":
        return Reply(_overload(question, results, int(arguments[0])))
    if kind == "long-queue":
        return Reply(_long_queue(question, results, arguments[0]))
    if kind == "lost":
        return Reply(_answer(question, results, lambda answer: setattr(answer, "lost", None)))
    if kind in ("exception", "abort"):
        return _exception(kind, question, *EXCEPTIONS[arguments[0]])
    if kind == "rearranged":
        return Reply(rearrange(true, random.Random(true), sets_new_fields=False))
    if kind == "trickling":
        return Reply(true, piece_bytes=3)
    if kind == "lose":
        return Reply(b"", "close")
    if kind == "cut":
        return Reply(true[: len(true) // 2], *arguments)
    if kind == "after":
        return Reply(_stray(arguments[0], question) + true)
    if kind == "oversized":
        return Reply(_OVERSIZED[arguments[0]] + bytes(4096), "silence")
    if kind == "list":
        return Reply(_returning(question, 0, *_LISTS[arguments[0]]()))
    assert kind == "damaged", kind
    return Reply(_damaged(arguments[0], question, results))


def _answer(question, results, fill):
    message = RPC.Message.new_message()
    returned = message.init("return")
    returned.answerId = question
    fill(returned.init("results").content.as_struct(results))
    return message.to_bytes()


def _error(question, results, kind):
    def fill(answer):
        error = answer.init("error")
        if "retryable" in error.schema.fieldnames:
            error.retryable = kind in _RETRYABLE
            if kind in FILES["common"].Error.schema.union_fields:
                error = error.init("store")
        error.message = f"a scripted {kind}"
        field = error.schema.fields[kind].proto
        member = field.slot.type.which() if field.which() == "slot" else "struct"
        if member == "struct":
            error.init(kind)
        else:
            setattr(error, kind, {"void": None, "data": b"key", "uint64": 1}[member])

    return _answer(question, results, fill)


def _overload(question: int, results: object, pause_ms: int) -> bytes:
    def fill(answer: Any) -> None:
        error = answer.init("error")
        error.retryable = True
        busy = error.init("store")
        busy.message = "a scripted overload"
        busy.init("serverBusy").retryAfterMs = pause_ms

    return _answer(question, results, fill)


def _long_queue(question: int, results: object, key: bytes) -> bytes:
    def fill(answer: Any) -> None:
        error = answer.init("error")
        error.message = "a scripted long queue"
        error.code = "queueTooLong"
        error.init("locked").key = key

    return _answer(question, results, fill)


def _exception(kind, question, exception_type, reason):
    exception = {"type": exception_type, "reason": reason}
    if kind == "abort":
        return Reply(RPC.Message.new_message(abort=exception).to_bytes(), "close")
    returned = {"return": {"answerId": question, "exception": exception}}
    return Reply(RPC.Message.new_message(**returned).to_bytes())


def _returning(question, member, pointer, *rest, return_member=0):
    """A `Return` whose results have the union's `member` at `pointer`, which is word 9."""
    message = [struct_pointer(0, 1, 1), 3, struct_pointer(0, 2, 1)]
    returned = [question | return_member << 48, 0, struct_pointer(0, 0, 2)]
    payload = [struct_pointer(1, 1, 1), 0]
    return frame([*message, *returned, *payload, member, pointer, *rest])


def _damaged(how, question, results):
    error = results.fields["error"].proto.discriminantValue
    return {
        "far-cycle": _returning(question, error, far_pointer(0, 9)),
        "double-far-cycle": _returning(question, error, far_pointer(0, 9, is_double=True), 0),
        # The error's message points to the results, which contain the error.
        "struct-cycle": _returning(
            question, error, struct_pointer(0, 1, 1), 0, struct_pointer(-4, 1, 1)
        ),
        "past-the-end": _returning(question, error, struct_pointer(2**29 - 1, 1, 1)),
        "before-the-start": _returning(question, error, struct_pointer(-(2**29), 1, 1)),
        "huge-struct": _returning(question, error, struct_pointer(0, 0xFFFF, 0xFFFF)),
        "huge-text": _returning(
            question, error, struct_pointer(0, 1, 1), 0, list_pointer(0, BYTES, 2**29 - 1)
        ),
        "no-such-segment": _returning(question, error, far_pointer(7, 0)),
        "list-for-struct": _returning(question, error, list_pointer(0, BYTES, 8), 0),
        "unknown-member": _returning(question, UNKNOWN, 0),
        "unknown-error": _returning(question, error, struct_pointer(0, 1, 0), UNKNOWN),
        "unknown-return": _returning(question, 0, 0, return_member=UNKNOWN),
        "root-cycle": frame([far_pointer(0, 0)]),
        "root-outside": frame([struct_pointer(100, 1, 1)]),
    }[how]


def _stray(what, question):
    """A message that comes before the true answer."""
    return {
        "unknown-message": frame([struct_pointer(0, 1, 1), UNKNOWN, 0]),
        "unasked-return": _returning(question + 2**30, 0, 0),
        "empty-message": frame([]),
    }[what]


_OVERSIZED = {
    "segment": table([2**32 - 1]),
    "segments": table([2**28] * 16),
    "table": (2**32 - 2).to_bytes(4, "little"),
    "wrapping-table": (2**32 - 1).to_bytes(4, "little"),
}


def _shared():
    """A scan's 20,000 pairs, whose keys and values are all the same 256 KiB: 10 GB if copied."""
    pointers, size = 40_000, 256 << 10
    pairs = [list_pointer(pointers - index - 1, BYTES, size) for index in range(pointers)]
    tag = struct_pointer(pointers // 2, 0, 2)
    return list_pointer(0, STRUCTS, pointers), tag, *pairs, *[0x2E2E2E2E2E2E2E2E] * (size // 8)


# Each gives the pointer to a list of results or pairs, and the words after it.
_LISTS = {
    "empty-elements": lambda: (list_pointer(0, STRUCTS, 0), struct_pointer(2**29 - 1, 0, 0)),
    "void-elements": lambda: (list_pointer(0, 0, 2**29 - 1),),
    "beyond-its-words": lambda: (list_pointer(0, STRUCTS, 2), struct_pointer(2**20, 1, 1), 0, 0),
    "shared-targets": _shared,
    "too-few": lambda: (list_pointer(0, STRUCTS, 0), struct_pointer(0, 1, 1)),
}

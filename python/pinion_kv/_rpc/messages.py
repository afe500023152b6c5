"""The few messages of Cap'n Proto's RPC protocol that a client needs, and their framing.

rpc.capnp is frozen, so its layouts are written out here. A client offers no capability of its own,
and a store sends it only `Return` and `Abort`.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import NamedTuple

from .wire import MalformedError, Method, Reader, measure

# The members of `Message`, `Return` and `CapDescriptor`, and the types of `Exception`.
_ABORT, _CALL, _RETURN, _FINISH, _RELEASE, _BOOTSTRAP = 1, 2, 3, 4, 6, 8
_RESULTS, _EXCEPTION, _CANCELED = 0, 1, 2
_SENDER_HOSTED = 1
_TYPES = {0: "FAILED", 1: "OVERLOADED", 2: "DISCONNECTED", 3: "UNIMPLEMENTED"}
_NO_FINISH_NEEDED = 1 << 33
_KEEP_RESULT_CAPS = 1 << 32


def _to_struct(offset: int, data_words: int, pointers: int) -> int:
    return offset << 2 | data_words << 32 | pointers << 48


def _words(*words: int) -> bytes:
    return struct.pack(f"<{len(words)}Q", *words)


def _head(member: int, data_words: int, pointers: int) -> bytes:
    """The root pointer and the `Message`, whose member follows it."""
    return _words(_to_struct(0, 1, 1), member, _to_struct(0, data_words, pointers))


def _message(member: int, data: int, pointers: int = 0) -> bytes:
    """A whole message whose member has one word of data, and null pointers."""
    body = _head(member, 1, pointers) + _words(data) + bytes(8 * pointers)
    return struct.pack("<II", 0, len(body) // 8) + body


def bootstrap(question: int) -> bytes:
    return _message(_BOOTSTRAP, question, pointers=1)


def finish(question: int, keeps_capability: bool = False) -> bytes:
    return _message(_FINISH, question | _KEEP_RESULT_CAPS * keeps_capability)


def release(export: int) -> bytes:
    return _message(_RELEASE, export | 1 << 32)


def imported(export: int) -> bytes:
    """The `MessageTarget` for a capability that the store has returned."""
    return _words(export, 0)


def promised(question: int, is_bootstrap: bool) -> bytes:
    """The `MessageTarget` for the capability that a question will return."""
    target = _words(1 << 32, _to_struct(0, 1, 1), question)
    if is_bootstrap:
        return target + _words(0)
    # A list of one step, which takes the first pointer of the results.
    return target + _words(1 | 7 << 32 | 1 << 35, _to_struct(1, 1, 0), 1)


def route(target: bytes, method: Method) -> bytes:
    """The part of a `Call` between its question's id and its parameters."""
    to_payload = _to_struct(1 + len(target) // 8, 0, 2)
    call = _words(method.interface_id, 0, _to_struct(2, 1, 1), to_payload, 0)
    payload = _words(1 << 2 | method.params.sizes << 32, 0)
    return struct.pack("<I", method.number) + call + target + payload


_CALL_HEAD = _head(_CALL, 3, 3)
_pack_call = struct.Struct("<4xI24sI").pack


def call(question: int, route: bytes, params: bytes) -> tuple[bytes, bytes, bytes]:
    words = (len(_CALL_HEAD) + 4 + len(route) + len(params)) >> 3
    return _pack_call(words, _CALL_HEAD, question), route, params


class Failure(NamedTuple):
    """An `Exception`. Its `kind` is its type in capitals."""

    kind: str
    reason: str


class AbortedError(Exception):
    """The store has ended the connection, and says why."""


class Details(NamedTuple):
    """What a `Return` has besides its results."""

    needs_finish: bool
    failure: Failure | None = None
    exports: tuple[int, ...] = ()


# How a store begins its usual `Return`: results without capabilities, which need no `Finish`.
_USUAL = struct.Struct("<II24sI24sI8x")
_USUAL_HEAD = _head(_RETURN, 2, 1)
_USUAL_MIDDLE = struct.pack("<IQQI", _NO_FINISH_NEEDED >> 32, 0, _to_struct(0, 0, 2), 1 << 2)


class Inbox:
    """Divides the bytes of a connection into messages. It keeps only what has arrived."""

    def __init__(self) -> None:
        self.reader = Reader(b"")
        self._parts: list[bytes] = []
        self._missing_bytes = 0

    def take(self, data: bytes) -> Iterator[tuple[int, int, int, Details | None]]:
        """Yields the question of each whole `Return`, and where `reader` finds its results."""
        if self._parts:
            self._parts.append(data)
            self._missing_bytes -= len(data)
            if self._missing_bytes > 0:
                return
            data = b"".join(self._parts)
            self._parts.clear()
        reader = self.reader
        reader.buffer = data
        unpack = _USUAL.unpack_from
        start = 0
        while start < len(data):
            if (at := start + _USUAL.size) <= len(data):
                more_segments, words, head, question, middle, sizes = unpack(data, start)
                end = start + 8 + 8 * words
                is_usual = not more_segments and head == _USUAL_HEAD and middle == _USUAL_MIDDLE
                if is_usual and at + 8 * ((sizes & 0xFFFF) + (sizes >> 16)) <= end <= len(data):
                    reader.enter_segment(start + 8, end)
                    yield question, at, sizes, None
                    start = end
                    continue
            end = start + measure(data, start)
            if end > len(data):
                self._parts.append(data[start:])
                self._missing_bytes = end - len(data)
                break
            yield _read_message(reader, *reader.enter(start))
            start = end
        reader.buffer = b""


def _read_message(reader: Reader, pointer: int, at: int) -> tuple[int, int, int, Details]:
    (member, pointer), at = _read_struct(reader, pointer, at, 1, 1)
    member &= 0xFFFF
    if member == _ABORT:
        raise AbortedError(_read_failure(reader, pointer, at).reason)
    if member != _RETURN:
        raise MalformedError(f"a message is of the unexpected kind {member}")
    (word, _, pointer), at = _read_struct(reader, pointer, at, 2, 1)
    question = word & 0xFFFFFFFF
    needs_finish = not word & _NO_FINISH_NEEDED
    member = word >> 48
    if member == _EXCEPTION:
        return question, 0, 0, Details(needs_finish, _read_failure(reader, pointer, at))
    if member == _CANCELED:
        return question, 0, 0, Details(needs_finish, Failure("FAILED", "the call was cancelled"))
    if member != _RESULTS:
        raise MalformedError(f"an answer is of the unexpected kind {member}")
    (content, table), at = _read_struct(reader, pointer, at, 0, 2)
    starts, sizes = reader.find_structs(table, at + 8)
    exports = tuple(_read_export(reader, start, sizes) for start in starts)
    # The content of the answer to `Bootstrap` is a capability, and no struct.
    results = (0, 0) if content & 3 == 3 else reader.find_struct(content, at)
    return question, *results, Details(needs_finish, None, exports)


def _read_struct(
    reader: Reader, pointer: int, at: int, data_words: int, pointers: int
) -> tuple[tuple[int, ...], int]:
    """Returns the words of a struct, and where its first pointer ends."""
    start, sizes = reader.find_struct(pointer, at)
    words = reader.resized(start, sizes, data_words | pointers << 16)
    return words, start + 8 * (sizes & 0xFFFF) + 8


def _read_failure(reader: Reader, pointer: int, at: int) -> Failure:
    (word, reason), at = _read_struct(reader, pointer, at, 1, 1)
    return Failure(_TYPES.get(word >> 32 & 0xFFFF, "FAILED"), reader.text(reason, at))


def _read_export(reader: Reader, at: int, sizes: int) -> int:
    (word,) = reader.resized(at, sizes, 1)
    if word & 0xFFFF != _SENDER_HOSTED:
        raise MalformedError("a capability is not the store's own")
    return word >> 32

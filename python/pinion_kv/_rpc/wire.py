"""Cap'n Proto's encoding: the pointers between the structs that generated/codec.py knows.

A struct is a dict. It has one member of its union, and lacks other fields that are null. A member
that is newer than the schemas is called "unknown".

The reader checks every bound. No struct of the schemas contains itself, so they bound its depth.
Positions count bytes, and a pointer comes with the position `at` which it ends.
"""

from __future__ import annotations

import bisect
import struct
from collections.abc import Callable, Sequence
from typing import Any

# A struct of the schemas as plain Python data.
Struct = dict[str, Any]

PADDING = [bytes(-size % 8) for size in range(8)]

# A store's largest answer has about 64 MiB.
MESSAGE_BYTES_MAX = 256 << 20
_SEGMENTS_MAX = 512
# A dict takes far more memory than its struct. A page of a scan has 65,536 pairs at most.
_ELEMENTS_MAX = 1 << 20
# Elements without a size count as a word each, and a message may have so many bytes of them.
_SLACK_BYTES = 4096

# The kinds of pointers, and of a list's elements.
_STRUCT, _LIST, _FAR, _OTHER = range(4)
_BYTES, _WORDS, _POINTERS, _STRUCTS = 2, 5, 6, 7

_word = struct.Struct("<Q").unpack_from
_pack_word = struct.Struct("<Q").pack


class MalformedError(Exception):
    """The bytes are not a message of the schemas."""


class Layout:
    """A kind of struct. `sizes` is the upper half of a pointer to it."""

    def __init__(
        self,
        sizes: int,
        read: Callable[[Reader, int, int], Struct],
        write: Callable[[Sequence[Struct]], bytes],
    ) -> None:
        self.sizes = sizes
        self.words = _words(sizes)
        self.read = read
        self.write = write


class Method:
    """A method of an interface, with a name such as "Raw.get"."""

    def __init__(
        self, name: str, interface_id: int, number: int, params: Layout, results: Layout
    ) -> None:
        self.name = name
        self.interface_id = interface_id
        self.number = number
        self.params = params
        self.results = results


def measure(buffer: bytes, start: int) -> int:
    """Returns the size of the message that begins at `start`, or how much of it would tell that."""
    if len(buffer) - start < 8:
        return 8
    segments = (_word(buffer, start)[0] & 0xFFFFFFFF) + 1
    if segments > _SEGMENTS_MAX:
        raise MalformedError(f"a message has {segments} segments")
    size: int = segments // 2 * 8 + 8
    if len(buffer) - start >= size:
        size += 8 * sum(struct.unpack_from(f"<{segments}I", buffer, start + 4))
    if size > MESSAGE_BYTES_MAX:
        raise MalformedError(f"a message has {size} bytes, and the limit is {MESSAGE_BYTES_MAX}")
    return size


class Reader:
    """Reads one message after another from a buffer."""

    __slots__ = ("_bounds", "_budget", "_elements", "_near_end", "buffer", "has_unknown")

    def __init__(self, buffer: bytes) -> None:
        self.buffer = buffer
        # Whether a union of the message, other than an error's, has a member of a newer schema.
        self.has_unknown = False
        # Where each segment begins, and where the last one ends.
        self._bounds: Sequence[int] = ()
        # The end of the only segment, or 0.
        self._near_end = 0
        # The bytes that may still be read. Pointers that share a target use them up.
        self._budget = 0
        self._elements = 0

    def enter_segment(self, start: int, end: int) -> None:
        """Begins a message that has one segment, which is within the buffer."""
        self.has_unknown = False
        self._bounds = (start, end)
        self._near_end = end
        self._budget = end - start + _SLACK_BYTES
        self._elements = 0

    def enter(self, start: int) -> tuple[int, int]:
        """Begins the message at `start`, which `measure` found whole. Returns its root pointer."""
        segments = (_word(self.buffer, start)[0] & 0xFFFFFFFF) + 1
        bounds = [start + segments // 2 * 8 + 8]
        for words in struct.unpack_from(f"<{segments}I", self.buffer, start + 4):
            bounds.append(bounds[-1] + 8 * words)
        if bounds[0] == bounds[1]:
            raise MalformedError("a message has no root")
        self.enter_segment(bounds[0], bounds[-1])
        if segments > 1:
            self._bounds = bounds
            self._near_end = 0
        return _word(self.buffer, bounds[0])[0], bounds[0] + 8

    def resized(self, at: int, sizes: int, expected: int) -> tuple[int, ...]:
        """Returns the words of a larger or smaller struct, as if it had the expected sizes."""
        middle = at + 8 * (sizes & 0xFFFF)
        parts = [
            (at, sizes & 0xFFFF, expected & 0xFFFF),
            (middle, sizes >> 16, expected >> 16),
        ]
        words: tuple[int, ...] = ()
        for start, present, wanted in parts:
            count = min(present, wanted)
            words += struct.unpack_from(f"<{count}Q", self.buffer, start) + (0,) * (wanted - count)
        return words

    def data(self, pointer: int, at: int) -> bytes:
        # The usual pointer leads forward to a list of bytes.
        if pointer & 0x780000003 == 0x200000001:
            start = at + ((pointer & 0x7FFFFFFC) << 1)
            end = start + (pointer >> 35)
            if end <= self._near_end and end - start <= self._budget:
                self._budget -= end - start
                return self.buffer[start:end]
        start, count = self._list(pointer, at, _BYTES, 1)
        return self.buffer[start : start + count]

    def text(self, pointer: int, at: int) -> str:
        data = self.data(pointer, at)
        if pointer and not data.endswith(b"\0"):
            raise MalformedError("a text lacks its terminator")
        return data[:-1].decode(errors="replace")

    def capability(self, pointer: int) -> int | None:
        """Returns an index into the message's table of capabilities."""
        if pointer and pointer & 0xFFFFFFFF != _OTHER:
            raise MalformedError("a pointer does not lead to a capability")
        return pointer >> 32 if pointer else None

    def struct(self, pointer: int, at: int, layout: Layout) -> Struct:
        return layout.read(self, *self.find_struct(pointer, at))

    def find_struct(self, pointer: int, at: int) -> tuple[int, int]:
        """Returns where a struct begins, and its sizes."""
        if not pointer:
            return 0, 0
        start, pointer, end = self._follow(pointer, at, _STRUCT)
        self._take(start, 8 * _words(pointer >> 32), end)
        return start, pointer >> 32

    def data_list(self, pointer: int, at: int) -> list[bytes]:
        return [self.data(*each) for each in self._pointers(pointer, at)]

    def text_list(self, pointer: int, at: int) -> list[str]:
        return [self.text(*each) for each in self._pointers(pointer, at)]

    def number_list(self, pointer: int, at: int) -> list[int]:
        start, count = self._list(pointer, at, _WORDS, 8)
        self._count(count)
        return list(struct.unpack_from(f"<{count}Q", self.buffer, start))

    def struct_list(self, pointer: int, at: int, layout: Layout) -> list[Struct]:
        starts, sizes = self.find_structs(pointer, at)
        read = layout.read
        return [read(self, start, sizes) for start in starts]

    def find_structs(self, pointer: int, at: int) -> tuple[Sequence[int], int]:
        """Returns where each struct of a list begins, and their sizes."""
        if not pointer:
            return (), 0
        start, pointer, end = self._follow(pointer, at, _LIST)
        if pointer >> 32 & 7 != _STRUCTS:
            raise MalformedError("a list has no structs")
        self._take(start, 8 + 8 * (pointer >> 35), end)
        (tag,) = _word(self.buffer, start)
        count = (tag & 0xFFFFFFFF) >> 2
        step = 8 * _words(tag >> 32)
        if tag & 3 != _STRUCT or count * step > 8 * (pointer >> 35):
            raise MalformedError("the structs of a list do not fit it")
        self._count(count)
        if not step:
            self._spend(8 * count)
            return [start] * count, 0
        return range(start + 8, start + 8 + count * step, step), tag >> 32

    def _pointers(self, pointer: int, at: int) -> list[tuple[int, int]]:
        start, count = self._list(pointer, at, _POINTERS, 8)
        self._count(count)
        pointers = struct.unpack_from(f"<{count}Q", self.buffer, start)
        return [(each, start + 8 * index) for index, each in enumerate(pointers, 1)]

    def _list(self, pointer: int, at: int, kind: int, element_bytes: int) -> tuple[int, int]:
        """Returns where a list begins, and the number of its elements."""
        if not pointer:
            return 0, 0
        start, pointer, end = self._follow(pointer, at, _LIST)
        if pointer >> 32 & 7 != kind:
            raise MalformedError("a list has elements of another size")
        self._take(start, (pointer >> 35) * element_bytes, end)
        return start, pointer >> 35

    def _follow(self, pointer: int, at: int, kind: int) -> tuple[int, int, int]:
        """Returns where an object begins, the pointer that describes it, and its segment's end."""
        if pointer & 7 == _FAR | 4:
            pad, _ = self._land(pointer, 16)
            far, pointer = struct.unpack_from("<QQ", self.buffer, pad)
            if far & 7 != _FAR:
                raise MalformedError("a landing pad has no far pointer")
            start, segment = self._land(far, 0)
        else:
            if pointer & 3 == _FAR:
                pad, segment = self._land(pointer, 8)
                (pointer,) = _word(self.buffer, pad)
                at = pad + 8
            else:
                segment = bisect.bisect_left(self._bounds, at) - 1
            start = at + (((pointer & 0x7FFFFFFC) - (pointer & 0x80000000)) << 1)
        if pointer & 3 != kind:
            raise MalformedError("a pointer is of another kind")
        if start < self._bounds[segment]:
            raise MalformedError("a pointer leads out of its segment")
        return start, pointer, self._bounds[segment + 1]

    def _land(self, far: int, size: int) -> tuple[int, int]:
        """Returns the position and the segment at which a far pointer has `size` bytes."""
        segment = far >> 32
        if segment + 1 >= len(self._bounds):
            raise MalformedError("a far pointer leads to a missing segment")
        start = self._bounds[segment] + (far & 0xFFFFFFF8)
        if start + size > self._bounds[segment + 1]:
            raise MalformedError("a far pointer leads out of its segment")
        return start, segment

    def _take(self, start: int, size: int, end: int) -> None:
        if start + size > end:
            raise MalformedError("a pointer leads out of its segment")
        self._spend(size)

    def _spend(self, size: int) -> None:
        self._budget -= size
        if self._budget < 0:
            raise MalformedError("a message claims more data than it has")

    def _count(self, elements: int) -> None:
        self._elements += elements
        if self._elements > _ELEMENTS_MAX:
            raise MalformedError(f"the lists of a message have over {_ELEMENTS_MAX} elements")


def decode(message: bytes, layout: Layout) -> Struct:
    """Reads a whole message whose root is such a struct."""
    if measure(message, 0) > len(message):
        raise MalformedError("a message is cut short")
    reader = Reader(message)
    return reader.struct(*reader.enter(0), layout)


def encode(value: Struct, layout: Layout) -> bytes:
    """Writes a whole message whose root is such a struct."""
    root, body = one_struct(0, value, layout)
    return struct.pack("<IIQ", 0, 1 + len(body) // 8, root) + body


# Each of these returns a pointer over `offset` words, and the object that belongs there.


def text(offset: int, value: str) -> tuple[int, bytes]:
    return _data(offset, value.encode() + b"\0")


def one_struct(offset: int, value: Struct, layout: Layout) -> tuple[int, bytes]:
    # Only the offset tells an empty struct from a null pointer.
    return offset << 2 | layout.sizes << 32 if layout.sizes else 0xFFFFFFFC, layout.write((value,))


def struct_list(offset: int, values: Sequence[Struct], layout: Layout) -> tuple[int, bytes]:
    tag = _pack_word(len(values) << 2 | layout.sizes << 32)
    return _to_list(offset, _STRUCTS, len(values) * layout.words), tag + layout.write(values)


def number_list(offset: int, values: Sequence[int]) -> tuple[int, bytes]:
    return _to_list(offset, _WORDS, len(values)), struct.pack(f"<{len(values)}Q", *values)


def text_list(offset: int, values: Sequence[str]) -> tuple[int, bytes]:
    return data_list(offset, [value.encode() + b"\0" for value in values])


def data_list(offset: int, values: Sequence[bytes]) -> tuple[int, bytes]:
    pointers, objects, free = [], [], len(values)
    for value in values:
        pointer, data = _data(free - 1, value)
        pointers.append(_pack_word(pointer))
        objects.append(data)
        free += len(data) // 8 - 1
    return _to_list(offset, _POINTERS, len(values)), b"".join(pointers + objects)


def signed(bits: int) -> int:
    return bits - (bits >> 63 << 64)


def unsigned(number: int) -> int:
    if not -(2**63) <= number < 2**63:
        raise out_of_range("a number", number)
    return number % 2**64


def out_of_range(field: str, number: int) -> OverflowError:
    return OverflowError(f"{field} cannot be {number}")


def inverted(names: dict[int, str]) -> dict[str, int]:
    return {name: number for number, name in names.items()}


def _data(offset: int, value: bytes) -> tuple[int, bytes]:
    return _to_list(offset, _BYTES, len(value)), value + PADDING[len(value) & 7]


def _to_list(offset: int, kind: int, count: int) -> int:
    return offset << 2 | _LIST | kind << 32 | count << 35


def _words(sizes: int) -> int:
    return (sizes & 0xFFFF) + (sizes >> 16)

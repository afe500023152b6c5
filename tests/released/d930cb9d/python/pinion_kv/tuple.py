"""Keys made of several values, whose bytes sort as the values do.

The encoding is that of FoundationDB's tuples. The clients for Rust, Go and TypeScript write the
same bytes.

    from pinion_kv import tuple as keys

    client.put(keys.pack(("orders", "ada", 9)), "paid")
    for key, value in client.scan(*keys.range(("orders", "ada"))):
        _, customer, order = keys.unpack(key)

Tuples compare element by element. Elements of different types sort in this order: None, bytes, str,
nested tuple, int, Float32, float, bool, UUID. So `1`, `1.0` and `True` are different keys.
"""

from __future__ import annotations

import builtins
import struct
from typing import Any, TypeAlias
from uuid import UUID

from ._errors import InvalidArgumentError

__all__ = ["Element", "Float32", "pack", "range", "unpack"]

# Levels of nested tuples in a key.
_DEPTH_MAX = 32
_INTEGER_BYTES_MAX = 255
# The type code of an integer of up to so many bytes says its length.
_SHORT_BYTES_MAX = 8

# The first byte of each element.
_NULL = 0x00
_BYTES = 0x01
_TEXT = 0x02
_NESTED = 0x05
_LONG_NEGATIVE = 0x0B
_ZERO = 0x14
_LONG_POSITIVE = 0x1D
_FLOAT32 = 0x20
_FLOAT64 = 0x21
_FALSE = 0x26
_TRUE = 0x27
_UUID = 0x30

# A zero ends a string or a nested tuple, unless 0xff follows it.
_END = b"\x00"
_ESCAPED_ZERO = b"\x00\xff"

_INVERTED = bytes(reversed(builtins.range(256)))
_TOO_DEEP = f"tuples may be nested at most {_DEPTH_MAX} levels deep"


class Float32:
    """A float of 32 bits, as other languages have. A plain `float` is packed with 64 bits.

    Two are equal if they have the same bits, and so the same key.
    """

    __slots__ = ("_bits",)

    def __init__(self, value: float) -> None:
        try:
            self._bits = struct.pack(">f", value * 1.0)
        except OverflowError:
            raise InvalidArgumentError("the number is too large for a float of 32 bits") from None

    @property
    def value(self) -> float:
        """The number, rounded to 32 bits."""
        number: float = struct.unpack(">f", self._bits)[0]
        return number

    def __float__(self) -> float:
        return self.value

    def __eq__(self, other: object) -> bool:
        return self._bits == other._bits if isinstance(other, Float32) else NotImplemented

    def __hash__(self) -> int:
        return hash(self._bits)

    def __repr__(self) -> str:
        return f"Float32({self.value!r})"


Element: TypeAlias = (
    "bytes | bytearray | memoryview | str | int | float | Float32 | UUID | None"
    " | tuple[Element, ...] | list[Any]"
)
"""One value of a tuple. A list is packed as a tuple, and a buffer as bytes."""


def pack(elements: tuple[Element, ...] | list[Any]) -> bytes:
    """Return the key of a tuple. A tuple of one element needs its comma: `("users",)`.

    Raises TypeError for an element of another type. Raises InvalidArgumentError for an integer of
    over 255 bytes, text with a lone surrogate, or tuples nested more than 32 levels deep.
    """
    if not isinstance(elements, (tuple, list)):
        raise TypeError(f"expected a tuple, such as (value,), not {type(elements).__name__}")
    key = bytearray()
    for element in elements:
        _write(key, element, 0)
    return bytes(key)


def unpack(key: bytes | bytearray | memoryview) -> tuple[Any, ...]:
    """Return the tuple of a key.

    Raises InvalidArgumentError if `pack` cannot have made the key, as with FoundationDB's
    versionstamps.
    """
    if not isinstance(key, (bytes, bytearray, memoryview)):
        raise TypeError(f"expected bytes, not {type(key).__name__}")
    reader = _Reader(bytes(key))
    elements = []
    while not reader.is_at_end():
        elements.append(reader.element(0))
    return tuple(elements)


def range(prefix: tuple[Element, ...] | list[Any]) -> tuple[bytes, bytes]:
    """Return the start and the exclusive end of all longer tuples that begin with `prefix`.

    The key of `prefix` itself lies before the range. Raises as `pack` does.
    """
    key = pack(prefix)
    return key + b"\x00", key + b"\xff"


def _write(key: bytearray, element: Element, depth: int) -> None:
    if isinstance(element, str):
        _write_string(key, _TEXT, _utf8(element))
    elif isinstance(element, bool):
        key.append(_TRUE if element else _FALSE)
    elif isinstance(element, int):
        _write_integer(key, element)
    elif isinstance(element, (bytes, bytearray, memoryview)):
        _write_string(key, _BYTES, bytes(element))
    elif element is None:
        key += _ESCAPED_ZERO if depth else bytes([_NULL])
    elif isinstance(element, float):
        _write_float(key, _FLOAT64, struct.pack(">d", element))
    elif isinstance(element, Float32):
        _write_float(key, _FLOAT32, element._bits)
    elif isinstance(element, UUID):
        key.append(_UUID)
        key += element.bytes
    elif isinstance(element, (tuple, list)):
        if depth == _DEPTH_MAX:
            raise InvalidArgumentError(_TOO_DEEP)
        key.append(_NESTED)
        for inner in element:
            _write(key, inner, depth + 1)
        key += _END
    else:
        raise TypeError(f"a tuple cannot hold an element of type {type(element).__name__}")


def _utf8(text: str) -> bytes:
    try:
        return text.encode()
    except UnicodeEncodeError as error:
        raise InvalidArgumentError(f"text in a tuple must be Unicode: {error}") from None


def _write_string(key: bytearray, code: int, content: bytes) -> None:
    key.append(code)
    key += content.replace(_END, _ESCAPED_ZERO)
    key += _END


def _write_integer(key: bytearray, number: int) -> None:
    length = (number.bit_length() + 7) // 8
    if length > _INTEGER_BYTES_MAX:
        raise InvalidArgumentError(
            f"an integer in a tuple may have at most {_INTEGER_BYTES_MAX} bytes"
        )
    magnitude = abs(number).to_bytes(length, "big")
    if length > _SHORT_BYTES_MAX:
        key.append(_LONG_NEGATIVE if number < 0 else _LONG_POSITIVE)
        magnitude = bytes([length]) + magnitude
    else:
        key.append(_ZERO - length if number < 0 else _ZERO + length)
    # Among negative numbers, a larger magnitude sorts first.
    key += magnitude.translate(_INVERTED) if number < 0 else magnitude


def _write_float(key: bytearray, code: int, bits: bytes) -> None:
    key.append(code)
    key += bits.translate(_INVERTED) if bits[0] & 0x80 else _flip_sign(bits)


def _flip_sign(bits: bytes) -> bytes:
    return bytes([bits[0] ^ 0x80]) + bits[1:]


class _Reader:
    """Decodes the elements of a key, which may hold any bytes."""

    def __init__(self, key: bytes) -> None:
        self._key = key
        self._offset = 0
        # Where the present element begins, for errors.
        self._begun = 0

    def is_at_end(self) -> bool:
        return self._offset == len(self._key)

    def element(self, depth: int) -> Element:
        """Read an element of a tuple that is nested `depth` levels deep."""
        self._begun = self._offset
        code = self._take(1)[0]
        if code == _TEXT:
            return self._text()
        if _LONG_NEGATIVE <= code <= _LONG_POSITIVE:
            return self._integer(code)
        if code == _BYTES:
            return self._string()
        if code == _NULL:
            return None
        if code == _NESTED:
            return self._nested(depth)
        if code == _FLOAT64:
            number: float = struct.unpack(">d", self._float_bits(8))[0]
            return number
        if code == _FLOAT32:
            # A conversion to 64 bits could change a NaN.
            single = Float32(0.0)
            single._bits = self._float_bits(4)
            return single
        if code in (_FALSE, _TRUE):
            return code == _TRUE
        if code == _UUID:
            return UUID(bytes=self._take(16))
        raise self._malformed("has an unknown type")

    def _nested(self, depth: int) -> tuple[Element, ...]:
        if depth == _DEPTH_MAX:
            raise InvalidArgumentError(_TOO_DEEP)
        elements: list[Element] = []
        begun = self._begun
        while not self.is_at_end():
            if self._skip(_ESCAPED_ZERO):
                elements.append(None)
            elif self._skip(_END):
                return tuple(elements)
            else:
                elements.append(self.element(depth + 1))
        self._begun = begun
        raise self._malformed("is cut short")

    def _string(self) -> bytes:
        end = self._key.find(_END, self._offset)
        while end >= 0 and self._key.startswith(_ESCAPED_ZERO, end):
            end = self._key.find(_END, end + len(_ESCAPED_ZERO))
        if end < 0:
            raise self._malformed("is cut short")
        content = self._key[self._offset : end]
        self._offset = end + len(_END)
        return content.replace(_ESCAPED_ZERO, _END)

    def _text(self) -> str:
        try:
            return self._string().decode()
        except UnicodeDecodeError:
            raise self._malformed("is not UTF-8") from None

    def _integer(self, code: int) -> int:
        is_negative = code < _ZERO
        is_long = code in (_LONG_NEGATIVE, _LONG_POSITIVE)
        length = self._unsigned(1, is_negative)[0] if is_long else abs(code - _ZERO)
        magnitude = self._unsigned(length, is_negative)
        # FoundationDB's Python package writes the largest magnitude of 8 bytes in the long form.
        is_too_long = is_long and length <= _SHORT_BYTES_MAX and magnitude != b"\xff" * 8
        if is_too_long or magnitude.startswith(b"\x00"):
            raise self._malformed("is an integer that is not in its shortest form")
        number = int.from_bytes(magnitude, "big")
        return -number if is_negative else number

    def _unsigned(self, count: int, is_negative: bool) -> bytes:
        taken = self._take(count)
        return taken.translate(_INVERTED) if is_negative else taken

    def _float_bits(self, count: int) -> bytes:
        taken = self._take(count)
        return _flip_sign(taken) if taken[0] & 0x80 else taken.translate(_INVERTED)

    def _take(self, count: int) -> bytes:
        taken = self._key[self._offset : self._offset + count]
        if len(taken) < count:
            raise self._malformed("is cut short")
        self._offset += count
        return taken

    def _skip(self, expected: bytes) -> bool:
        """Consume these bytes if they come next, and return whether they did."""
        is_next = self._key.startswith(expected, self._offset)
        if is_next:
            self._offset += len(expected)
        return is_next

    def _malformed(self, reason: str) -> InvalidArgumentError:
        return InvalidArgumentError(
            f"the key is not a tuple: the element at byte {self._begun} {reason}"
        )

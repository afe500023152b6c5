"""Write tuples.json, the vectors on which the tuples of all clients must agree.

Run it with the packages of tests/interop/requirements.txt. FoundationDB's own implementation,
`fdb.tuple`, makes the encodings and decides the order.

Every client supports these types, and refuses all other type codes, versionstamps among them.
In the file, a tuple is an array of elements, and an element is an object with one member:

    {"null": null}
    {"bytes": "00ff"}                 hexadecimal
    {"text": "a"}                     Unicode without lone surrogates
    {"int": "-12"}                    decimal; the magnitude has at most 255 bytes
    {"float": "3f800000"}             the 32 bits of IEEE 754, hexadecimal, sign first
    {"double": "3ff0000000000000"}    the 64 bits
    {"bool": true}
    {"uuid": "0123…"}                 16 bytes, hexadecimal
    {"tuple": […]}                    nested at most `depth_max` levels below the key's own tuple

The file is an object. All `packed`, `start` and `end` are hexadecimal.

    depth_max   The bound on nesting, for packing and for unpacking.
    sorted      [{tuple, packed}], strictly ascending. Each packs and unpacks exactly.
    nans        [{tuple, packed}]: NaNs with a sign or a payload. A client keeps their bits if its
                language does. JavaScript unpacks them as NaN, and packs NaN as in `sorted`.
    also_read   [{tuple, packed}]: keys that a client unpacks but never writes.
    ranges      [{prefix, start, end, inside}]: the keys from `start` to before `end` are the
                longer tuples that begin with `prefix`. `inside` counts those of `sorted`.
    refused     [{why, packed}]: unpacking must fail with the client's error for bad input.
    unpackable  [{why, tuple}]: packing must fail likewise.

The vectors differ from `fdb.tuple` in two ways. It writes ±(2**64 - 1) with a length byte,
although FoundationDB's specification gives every integer of 8 bytes a short form. Clients write the
short form and read both. It also accepts cut keys and integers with leading zeros, which clients
refuse.
"""

from __future__ import annotations

import functools
import json
import struct
import uuid
from pathlib import Path
from typing import Any

import fdb.tuple as judge

FILE = Path(__file__).with_name("tuples.json")
DEPTH_MAX = 32
INTEGER_MAX = 256**255 - 1
SHORT_FORMS = {2**64 - 1: b"\x1c" + b"\xff" * 8, -(2**64 - 1): b"\x0c" + b"\x00" * 8}

REFUSED = {
    "bytes without an end": "0161",
    "bytes without content or end": "01",
    "bytes that end in an escaped zero": "016100ff",
    "text without an end": "0261",
    "text that is not UTF-8": "02ff00",
    "text with a cut character": "02e28200",
    "text with an overlong character": "02c08000",
    "text with a surrogate": "02eda08000",
    "text beyond U+10FFFF": "02f490808000",
    "nested tuple without content or end": "05",
    "nested tuple without an end": "051501",
    "nested tuple that ends in a null": "0500ff",
    "outer nested tuple without an end": "050500",
    "escaped null outside a nested tuple": "00ff",
    "integer without its byte": "15",
    "cut integer": "1c01020304050607",
    "cut negative integer": "12fe",
    "long integer without a length": "1d",
    "long negative integer without a length": "0b",
    "cut long integer": "1dff01",
    "cut long negative integer": "0bf6fe",
    "zero with a byte": "1500",
    "negative zero": "13ff",
    "integer with a leading zero": "160001",
    "negative integer with a leading zero": "12fffe",
    "long integer of no bytes": "1d00",
    "long negative integer of no bytes": "0bff",
    "short integer in the long form": "1d0101",
    "short negative integer in the long form": "0bfefe",
    "integer of 8 bytes in the long form": "1d08" + "ff" * 7 + "fe",
    "negative integer of 8 bytes in the long form": "0bf7" + "00" * 7 + "01",
    "long integer with a leading zero": "1d0900" + "ff" * 8,
    "long negative integer with a leading zero": "0bf6ff" + "00" * 8,
    "cut float": "20bf8000",
    "cut double": "21bff00000000000",
    "cut UUID": "30" + "ab" * 15,
    "versionstamp": "33" + "01" * 12,
    "unknown type after a good element": "150140",
    "unknown type in a nested tuple": "054000",
    "end of a range": "026100ff",
    "plain text as a key": b"user/1".hex(),
    "nested one level too deep": "05" * (DEPTH_MAX + 1) + "00" * (DEPTH_MAX + 1),
    "nested far too deep": "05" * 500,
    **{
        f"type code 0x{code:02x}": f"{code:02x}" + "00" * 16
        for code in (0x03, 0x04, 0x06, 0x0A, 0x1E, 0x22, 0x25, 0x28, 0x31, 0x32, 0x40, 0xFE, 0xFF)
    },
}


def single(bits: str) -> Any:
    return judge.SingleFloat(struct.unpack(">f", bytes.fromhex(bits))[0])


def double(bits: str) -> Any:
    return struct.unpack(">d", bytes.fromhex(bits))[0]


def nested(depth: int) -> tuple[Any, ...]:
    """Return a key's tuple with `depth` levels of tuples in it."""
    return (nested(depth - 1),) if depth else ()


def integers() -> list[int]:
    magnitudes = {1, 2, 42, 127, 128, 1066, 5551212, 10**30, INTEGER_MAX, 256**254}
    for bits in (8, 16, 24, 31, 32, 40, 48, 53, 56, 63, 64, 72, 127, 128):
        magnitudes |= {2**bits - 2, 2**bits - 1, 2**bits, 2**bits + 1}
    return [0, *magnitudes, *(-magnitude for magnitude in magnitudes)]


def floats() -> list[Any]:
    numbers = [0.0, 1.0, 1.5, 0.1, 42.0, float("inf")]
    singles = [*numbers, single("00000001").value, single("7f7fffff").value]
    doubles = [*numbers, 5e-324, 1.7976931348623157e308, 2.0**53]
    return [
        *(judge.SingleFloat(sign * number) for number in singles for sign in (1, -1)),
        *(sign * number for number in doubles for sign in (1, -1)),
        single("7fc00000"),
        double("7ff8000000000000"),
    ]


def tuples() -> list[tuple[Any, ...]]:
    strings = [b"", b"\0", b"\0\0", b"\0\xff", b"\x01", b"a", b"a\0", b"a\0b", b"\xff", b"\xff\0"]
    texts = ["", "\0", "a", "a\0", "a\0b", "ab", "b", "A", "\xe9", "e\u0301", "\xff", "日本語"]
    # UTF-16 sorts these differently, and some decoders drop U+FEFF or mistake U+FFFD for damage.
    texts += ["\ufeffa", "\ufffd", "\uffff", "\U0001f600", "\U0010ffff"]
    uuids = [uuid.UUID(int=n) for n in (0, 0x00112233_4455_6677_8899_AABBCCDDEEFF, 2**128 - 1)]
    inner = [(), (None,), (None, None), (None, 1), ((),), ((None,), None), (b"",), (b"\0", None)]
    inner += [("a",), ("a", None), ("a", 1), (0,), (1, (2, (3,))), (True, 1.5, uuids[1])]
    elements = [None, False, True, *strings, *texts, *uuids, *inner, *integers(), *floats()]
    longer = [(None, None), (None, 0), (b"a", None), (b"a", b"b"), ((), None), ((None,), None)]
    longer += [("a", None), ("a", "b"), ("a", 1), ("a", uuids[2]), ("a\0", 1), (("a",), 1)]
    longer += [(1, 2), (255, 255), ("users",), ("users2", 1)]
    longer += [("users", n, *rest) for n in (-1, 2, 10) for rest in ((), ("email",), ("name",))]
    longer += [(None, b"\0", "\0", (None,), -300, single("3fc00000"), 0.25, False, uuids[1])]
    return [(), nested(DEPTH_MAX), *((element,) for element in elements), *longer]


def pack(elements: tuple[Any, ...]) -> bytes:
    """Return the judge's encoding, or the short form that the judge reads as the same tuple."""
    if len(elements) == 1 and type(elements[0]) is int and elements[0] in SHORT_FORMS:
        assert judge.unpack(SHORT_FORMS[elements[0]]) == elements
        return SHORT_FORMS[elements[0]]
    return judge.pack(elements)


def describe(element: Any) -> dict[str, Any]:
    if element is None:
        return {"null": None}
    if isinstance(element, bool):
        return {"bool": element}
    if isinstance(element, bytes):
        return {"bytes": element.hex()}
    if isinstance(element, str):
        return {"text": element}
    if isinstance(element, int):
        return {"int": str(element)}
    if isinstance(element, judge.SingleFloat):
        return {"float": struct.pack(">f", element.value).hex()}
    if isinstance(element, float):
        return {"double": struct.pack(">d", element).hex()}
    if isinstance(element, uuid.UUID):
        return {"uuid": element.hex}
    return {"tuple": [describe(inner) for inner in element]}


def vector(elements: tuple[Any, ...], packed: bytes) -> dict[str, Any]:
    return {**describe(elements), "packed": packed.hex()}


def prefix_range(prefix: tuple[Any, ...], keys: list[bytes]) -> dict[str, Any]:
    bounds = judge.range(prefix)
    return {
        "prefix": describe(prefix)["tuple"],
        "start": bounds.start.hex(),
        "end": bounds.stop.hex(),
        "inside": sum(bounds.start <= key < bounds.stop for key in keys),
    }


def sections() -> dict[str, list[dict[str, Any]]]:
    ordered = sorted(tuples(), key=functools.cmp_to_key(judge.compare))
    keys = [pack(elements) for elements in ordered]
    assert keys == sorted(set(keys))
    nans = [single("ffc00000"), single("7fc00001")]
    nans += [double("fff8000000000000"), double("7ff8000000000001")]
    prefixes = [(), (None,), (b"a",), ("a",), ("a\0",), ((),), (("a",),), (255,), ("b",)]
    prefixes += [("users",), ("users", 2)]
    unpackable = {
        "nested one level too deep": nested(DEPTH_MAX + 1),
        "integer of 256 bytes": (INTEGER_MAX + 1,),
        "negative integer of 256 bytes": (-INTEGER_MAX - 1,),
    }
    return {
        "sorted": [vector(elements, pack(elements)) for elements in ordered],
        "nans": [vector((nan,), pack((nan,))) for nan in nans],
        "also_read": [vector((number,), judge.pack((number,))) for number in SHORT_FORMS],
        "ranges": [prefix_range(prefix, keys) for prefix in prefixes],
        "refused": [{"why": why, "packed": packed} for why, packed in REFUSED.items()],
        "unpackable": [{"why": why, **describe(elements)} for why, elements in unpackable.items()],
    }


def render() -> str:
    """Return the text of the file, with one vector on each line."""
    members = ['"generated": "by make_tuples.py, which describes the form"']
    members.append(f'"depth_max": {DEPTH_MAX}')
    for name, vectors in sections().items():
        lines = ",\n".join(f"  {json.dumps(entry)}" for entry in vectors)
        members.append(f'"{name}": [\n{lines}\n]')
    return "{" + ",\n".join(members) + "}\n"


if __name__ == "__main__":
    FILE.write_text(render(), encoding="ascii")

"""The versions of transactional keys."""

from __future__ import annotations

from typing import NamedTuple

from .._rpc.wire import Struct


class Versioned(NamedTuple):
    """The value of a transactional key, with its version."""

    value: bytes | None
    """None if the key is absent."""

    version: int
    """The timestamp of the key's last change, for `UnchangedSince`.

    It is 0 if the store knows of no change, and for a transaction's own write.
    """


def to_versioned(found: Struct) -> Versioned:
    return Versioned(found.get("value"), found["commitTs"])


def to_versioned_pairs(page: Struct) -> list[tuple[bytes, bytes, int]]:
    pairs = page.get("pairs", [])
    return [(pair.get("key", b""), pair.get("value", b""), pair["commitTs"]) for pair in pairs]

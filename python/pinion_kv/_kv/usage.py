"""Estimates of how much a range holds."""

from __future__ import annotations

from dataclasses import dataclass

from .._errors import StoreError
from .._rpc.wire import Struct


@dataclass(frozen=True)
class Usage:
    """About how much one replica of a range holds."""

    bytes: int
    """It includes past versions and deleted values until a compaction removes them."""

    keys: int
    is_complete: bool
    """False if no replica has answered for a part of the range, which then counts as empty."""


def to_usage(answer: Struct) -> Usage:
    """Reads the answer for one range."""
    ranges = answer["estimate"].get("ranges", [])
    if len(ranges) != 1:
        raise StoreError(f"the store has sent {len(ranges)} estimates for one range")
    return Usage(ranges[0]["bytes"], ranges[0]["keys"], ranges[0]["isComplete"])

"""Reads a range page by page, for raw and transactional keys alike."""

from __future__ import annotations

import sys
from collections.abc import AsyncGenerator, Awaitable, Callable
from typing import TypeVar

from .._cluster.identity import cluster_of
from .._errors import InvalidArgumentError
from .._rpc.wire import Struct
from .operations import Data, to_bytes, to_whole

T = TypeVar("T")

# Pages double, so a caller who stops early fetches little in vain. The store bounds their bytes.
_FIRST_PAGE_PAIRS = 1024
_PAGE_PAIRS_MAX = 8192


def to_pairs(page: Struct) -> list[tuple[bytes, bytes]]:
    return [(pair.get("key", b""), pair.get("value", b"")) for pair in page.get("pairs", [])]


async def scan_pages(
    read_page: Callable[[Struct], Awaitable[Struct]],
    bounds: Struct | None,
    limit: int | None,
    reverse: bool,
    keys_only: bool,
    convert: Callable[[Struct], list[T]],
) -> AsyncGenerator[T, None]:
    """Yields the pairs within `bounds`, and reads a page only when it is needed."""
    left = sys.maxsize if limit is None else to_whole(limit)
    if not left >= 0:
        raise InvalidArgumentError(f"limit must be None or at least 0, not {limit}")
    page_pairs = _FIRST_PAGE_PAIRS
    while bounds and left > 0:
        options = {"limit": min(left, page_pairs), "reverse": reverse, "keysOnly": keys_only}
        answer = await read_page({**bounds, **options})
        bounds["origin"] = cluster_of(answer).id
        page = answer["page"]
        for pair in convert(page):
            left -= 1
            yield pair
        if not page.get("resumeKey"):
            return
        bounds["end" if reverse else "start"] = page["resumeKey"]
        page_pairs = min(2 * page_pairs, _PAGE_PAIRS_MAX)


def to_bounds(start: Data, end: Data, prefix: Data) -> Struct | None:
    """Returns the part of `[start, end)` whose keys have the prefix, or None if there is none."""
    start, end, prefix = to_bytes(start), to_bytes(end), to_bytes(prefix)
    if end and start > end:
        raise InvalidArgumentError("start must not be after end, also in a reverse scan")
    start = max(start, prefix)
    if after := _after_prefix(prefix):
        end = min(end, after) if end else after
    return None if end and start >= end else {"start": start, "end": end}


def range_to_delete(start: Data | None, end: Data | None, instead: str) -> Struct:
    """Refuses a bound that was never set. `instead` is the method that deletes all keys."""
    if start is None or end is None:
        raise InvalidArgumentError(
            f'the range needs both bounds: b"" is an open one, and `{instead}` deletes all keys'
        )
    return {"start": to_bytes(start), "end": to_bytes(end)}


def prefix_to_delete(prefix: Data | None, instead: str) -> tuple[bytes, bytes]:
    """Returns the bounds of a prefix, and refuses an empty one."""
    if prefix is None or not (start := to_bytes(prefix)):
        raise InvalidArgumentError(f"the prefix is empty: to delete all keys, call `{instead}`")
    return start, _after_prefix(start)


def _after_prefix(prefix: bytes) -> bytes:
    """Returns the first key after all that have the prefix, or no bytes if there is none."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes([stem[-1] + 1]) if stem else b""

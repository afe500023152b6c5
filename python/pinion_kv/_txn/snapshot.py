"""A snapshot as its caller sees it."""

from __future__ import annotations

import contextlib
import functools
import os
from collections.abc import AsyncIterator, Iterable
from typing import TYPE_CHECKING

from .._calls.retry import Effect
from .._errors import PinionError
from .._kv.operations import Data, to_keys
from .._kv.scan import scan_pages, to_bounds, to_pairs
from .._rpc.wire import Struct
from .._runtime.thread import call_soon, spawn
from .holds import Hold
from .session import GET_KEYS_MAX
from .versions import Versioned, to_versioned, to_versioned_pairs

if TYPE_CHECKING:
    from typing_extensions import Self

    from .._client import AsyncClient


class AsyncSnapshot:
    """The transactional keys at one timestamp, from `snapshot` or `hold_snapshot` of a client.

    It has the reads of a transaction, and any task may use it. As a context manager it releases
    its hold at the end of the block.
    """

    def __init__(
        self, client: AsyncClient, choice: Struct, timeout: float | None, hold: Hold | None = None
    ) -> None:
        """`choice` has the fields of a read that choose its snapshot."""
        self._client = client
        self._choice = choice
        self._timeout = timeout
        self._hold = hold
        self._process = os.getpid()
        if hold:
            call_soon(hold.keep)

    def __del__(self) -> None:
        if hold := self._give_up_hold():
            abandon = functools.partial(hold.abandon, self._client)
            call_soon(lambda: spawn(abandon()))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        # The block's reads are valid, and the hold ends by itself.
        with contextlib.suppress(PinionError):
            await self.release()

    @property
    def timestamp(self) -> int:
        """The snapshot's timestamp."""
        return int(self._choice["readTs"])

    async def get(self, key: Data) -> bytes | None:
        """Returns a key's value, or None."""
        return (await self._find([key]))[0].get("value")

    async def batch_get(self, keys: Iterable[Data]) -> list[bytes | None]:
        """Returns the values in the order of the keys, with one round trip for 256 keys."""
        return [found.get("value") for found in await self._find(keys)]

    async def get_versioned(self, keys: Iterable[Data]) -> list[Versioned]:
        """Like `batch_get`, and also returns the version of each key."""
        return list(map(to_versioned, await self._find(keys)))

    def scan(
        self,
        start: Data = b"",
        end: Data = b"",
        *,
        prefix: Data = b"",
        limit: int | None = None,
        reverse: bool = False,
        keys_only: bool = False,
    ) -> AsyncIterator[tuple[bytes, bytes]]:
        """Iterates over a range, like the client's `scan`."""
        bounds = to_bounds(start, end, prefix)
        return scan_pages(self._page, bounds, limit, reverse, keys_only, to_pairs)

    def scan_versioned(
        self,
        start: Data = b"",
        end: Data = b"",
        *,
        prefix: Data = b"",
        limit: int | None = None,
        reverse: bool = False,
        keys_only: bool = False,
    ) -> AsyncIterator[tuple[bytes, bytes, int]]:
        """Like `scan`, and yields each key with its value and its version, as in `Versioned`."""
        bounds = to_bounds(start, end, prefix)
        return scan_pages(self._page, bounds, limit, reverse, keys_only, to_versioned_pairs)

    async def release(self) -> None:
        """Ends its hold, if it has one. After an error, the hold ends by itself within a minute."""
        if hold := self._give_up_hold():
            call_soon(hold.stop)
            deadline = self._client._deadline(self._timeout)
            await self._client._run(hold.release(deadline), deadline)

    def _give_up_hold(self) -> Hold | None:
        """Returns the hold once. In a forked child, the hold belongs to the parent."""
        hold = self._hold
        self._hold = None
        return hold if hold and self._process == os.getpid() else None

    async def _find(self, keys: Iterable[Data]) -> list[Struct]:
        wanted = to_keys(keys)
        results: list[Struct] = []
        for first in range(0, len(wanted), GET_KEYS_MAX):
            answer = await self._read("get", {"keys": wanted[first : first + GET_KEYS_MAX]})
            results += answer["results"]
        return results

    async def _page(self, request: Struct) -> Struct:
        return await self._read("scan", request)

    async def _read(self, method: str, request: Struct) -> Struct:
        end = self._client._end(self._timeout)
        return await self._client._call("txn", method, request | self._choice, Effect.READ, end)

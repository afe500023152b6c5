"""The reads that snapshots and transactions have in common."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Iterable, Iterator
from typing import TYPE_CHECKING, Protocol

from .._kv.operations import Data
from .versions import Versioned


class AsyncReader(Protocol):
    """Reads transactional keys: an `AsyncSnapshot` or an `AsyncTransaction`."""

    def get(self, key: Data) -> Awaitable[bytes | None]:
        """Returns a key's value, or None."""

    def batch_get(self, keys: Iterable[Data]) -> Awaitable[list[bytes | None]]:
        """Returns the values in the order of the keys."""

    def get_versioned(self, keys: Iterable[Data]) -> Awaitable[list[Versioned]]:
        """Like `batch_get`, and also returns the version of each key."""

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
        """Iterates over a range."""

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
        """Like `scan`, and yields each key with its value and its version."""


class Reader(Protocol):
    """Reads transactional keys: a `Snapshot` or a `Transaction`."""

    def get(self, key: Data) -> bytes | None:
        """Returns a key's value, or None."""

    def batch_get(self, keys: Iterable[Data]) -> list[bytes | None]:
        """Returns the values in the order of the keys."""

    def get_versioned(self, keys: Iterable[Data]) -> list[Versioned]:
        """Like `batch_get`, and also returns the version of each key."""

    def scan(
        self,
        start: Data = b"",
        end: Data = b"",
        *,
        prefix: Data = b"",
        limit: int | None = None,
        reverse: bool = False,
        keys_only: bool = False,
    ) -> Iterator[tuple[bytes, bytes]]:
        """Iterates over a range."""

    def scan_versioned(
        self,
        start: Data = b"",
        end: Data = b"",
        *,
        prefix: Data = b"",
        limit: int | None = None,
        reverse: bool = False,
        keys_only: bool = False,
    ) -> Iterator[tuple[bytes, bytes, int]]:
        """Like `scan`, and yields each key with its value and its version."""


if TYPE_CHECKING:
    from .._blocking import Snapshot, Transaction
    from .snapshot import AsyncSnapshot
    from .transaction import AsyncTransaction

    # The type checker verifies that these classes have all the reads.
    _ASYNC_READERS: list[type[AsyncReader]] = [AsyncSnapshot, AsyncTransaction]
    _READERS: list[type[Reader]] = [Snapshot, Transaction]

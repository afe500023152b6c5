"""What a first try has read before any store keeps the transaction.

The caller's threads add to it, and the I/O thread reads it after the handover. They share no lock.
A reader adds its keys first and then looks at `is_closed`. A handover sets `is_closed` first and
then reads. So the session knows every read whose values the caller has got.
"""

from __future__ import annotations

from collections.abc import Container

from .._cluster.store_state import StoreState
from .._rpc.wire import Struct

# The values of one repeated read. A store bounds the size of an answer.
_BATCH_BYTES_MAX = 1 << 20
_BATCH_KEYS_MAX = 256


class Reservation:
    """A timestamp that is the start and the snapshot of one try, and the keys read at it."""

    def __init__(self) -> None:
        # Whether the first try makes no further call, because it has ended or was handed over.
        self.is_closed = False
        # Each key with the bytes of its value.
        self.reads: dict[bytes, int] = {}
        # Concurrent first reads each bring a timestamp with its proof and its store. The first
        # one counts.
        self._offers: list[tuple[int, bytes, StoreState]] = []

    def start_ts(self) -> int:
        """Returns the timestamp, or 0 before the first answer."""
        return self._offers[0][0] if self._offers else 0

    def proof(self) -> bytes:
        """Returns the bytes with which the store has reserved the timestamp."""
        return self._offers[0][1]

    def home(self) -> StoreState | None:
        """Returns the state of the store that has reserved the timestamp."""
        return self._offers[0][2] if self._offers else None

    def accept(self, keys: list[bytes], answer: Struct) -> bool:
        """Notes a read. Returns False if its caller must not use the values."""
        if proof := answer.get("reservation"):
            self._offers.append((answer["readTs"], proof, answer["store_state"]))
        if answer["readTs"] != self.start_ts():
            return False
        for key, found in zip(keys, answer["results"], strict=True):
            self.reads[key] = len(found.get("value", b""))
        return not self.is_closed

    def batches(self, without: Container[bytes] = ()) -> list[list[bytes]]:
        """Divides the keys that were read into calls of `get`."""
        batches: list[list[bytes]] = []
        size = 0
        for key, value_bytes in self.reads.copy().items():
            if key in without:
                continue
            size += value_bytes
            if not batches or size > _BATCH_BYTES_MAX or len(batches[-1]) == _BATCH_KEYS_MAX:
                batches.append([])
                size = value_bytes
            batches[-1].append(key)
        return batches

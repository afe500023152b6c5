"""Keeps a transaction's later writes out of its scans.

The store holds the writes. Before it gets one that was made during a scan, `beginScan` makes it
keep the earlier state for that scan's pages. A scan that ends before then takes no further call.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable

from .._errors import PinionError, StoreError
from .._rpc.wire import Struct
from .._transport.connection import Reply


class OpenScan:
    """One scan, from the call that creates it."""

    def __init__(self, position: int, ended: deque[OpenScan]) -> None:
        # How many mutations were made before it.
        self.position = position
        # The range of its latest page, with all that follows.
        self.bounds: Struct = {"start": b"", "end": b""}
        # The id and the answer of its `beginScan`, once that is sent.
        self.id = 0
        self.begun: Reply | None = None
        # How many of the later keys cannot be in the rest of its range.
        self.passed_keys = 0
        self.has_ended = False
        self._ended = ended

    def end(self) -> None:
        """Notes that it reads no further page. Any thread, and finalizers, may call this."""
        if not self.has_ended:
            self.has_ended = True
            self._ended.append(self)

    def has_ahead(self, key: bytes) -> bool:
        start: bytes = self.bounds["start"]
        end: bytes = self.bounds["end"]
        return start <= key and (not end or key < end)


class OpenScans:
    """The scans of one try. The caller's thread counts mutations and calls `begin`."""

    def __init__(self) -> None:
        self.buffered_mutations = 0
        self._sent_mutations = 0
        self._unannounced: deque[OpenScan] = deque()
        self._ended: deque[OpenScan] = deque()
        self._latest_id = 0
        # The keys that were changed since the first `beginScan`.
        self._later_keys: list[bytes] = []

    def begin(self) -> OpenScan:
        scan = OpenScan(self.buffered_mutations, self._ended)
        self._unannounced.append(scan)
        return scan

    def announce(self, send: Callable[[str, Struct], Reply], wanted: int) -> int:
        """Sends what must precede the next mutation. Returns how many of `wanted` may follow."""
        while self._ended:
            if scan_id := self._ended.popleft().id:
                send("endScan", {"id": scan_id})
        while self._unannounced:
            scan = self._unannounced[0]
            if not scan.has_ended:
                if scan.position > self._sent_mutations:
                    return min(wanted, scan.position - self._sent_mutations)
                self._latest_id += 1
                scan.begun = send("beginScan", {"id": self._latest_id, **scan.bounds})
                scan.id = self._latest_id
                scan.passed_keys = len(self._later_keys)
            self._unannounced.popleft()
        return wanted

    def note_sent(self, mutations: list[Struct]) -> None:
        self._sent_mutations += len(mutations)
        if self._latest_id:
            changes = (each for each in mutations if "key" in each and "check" not in each)
            self._later_keys += (change["key"] for change in changes)

    async def check_page(self, scan: OpenScan) -> None:
        """Fails if the page may show a later write, because a store of 0.5.0 lacks `beginScan`."""
        assert scan.begun
        answer = await asyncio.shield(scan.begun)
        if not isinstance(answer, PinionError):
            return
        if any(map(scan.has_ahead, self._later_keys[scan.passed_keys :])):
            raise StoreError(f"the transaction has changed a key ahead of its scan: {answer}")
        scan.passed_keys = len(self._later_keys)

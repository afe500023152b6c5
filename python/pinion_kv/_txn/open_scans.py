"""Keeps a transaction's later writes out of its scans.

The store holds the writes. Before it gets one that was made during a scan, `beginScan` makes it
keep the earlier state for that scan's pages. A scan that ends before then takes no further call.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from .._rpc.wire import Struct
from .._transport.connection import Reply


class OpenScan:
    """One scan, from the call that creates it."""

    def __init__(self, position: int, ended: deque[OpenScan]) -> None:
        # How many mutations were made before it.
        self.position = position
        # The range of its latest page, with all that follows.
        self.bounds: Struct = {"start": b"", "end": b""}
        # It is 0 until the store knows the scan.
        self.id = 0
        self.has_ended = False
        self._ended = ended

    def end(self) -> None:
        """Notes that it reads no further page. Any thread, and finalizers, may call this."""
        if not self.has_ended:
            self.has_ended = True
            self._ended.append(self)


class OpenScans:
    """The scans of one try. The caller's thread counts mutations and calls `begin`."""

    def __init__(self) -> None:
        self.buffered_mutations = 0
        self.sent_mutations = 0
        self._unannounced: deque[OpenScan] = deque()
        self._ended: deque[OpenScan] = deque()
        self._latest_id = 0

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
                if scan.position > self.sent_mutations:
                    return min(wanted, scan.position - self.sent_mutations)
                self._latest_id += 1
                # A refusal ends the transaction, so the next call gets its error.
                send("beginScan", {"id": self._latest_id, **scan.bounds})
                scan.id = self._latest_id
            self._unannounced.popleft()
        return wanted

    def note_sent(self, count: int) -> None:
        self.sent_mutations += count

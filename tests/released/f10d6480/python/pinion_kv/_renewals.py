"""Keeps the held leases of a client alive in shared calls. This runs on the I/O thread."""

from __future__ import annotations

import asyncio
import contextlib
import os
import time

from . import _lease_calls as calls
from ._deadline import Deadline
from ._errors import ClosedError, PinionError
from ._stores import Stores
from ._thread import spawn

# A lease is due after a third of its time to live. After a sixth it joins the call of others.
DUE_SHARE = 1 / 3
_JOIN_SHARE = 1 / 6
_CALL_SECONDS_MIN = 0.5
_PAUSE_SECONDS = 0.1
# The revocations of many dropped leases must not delay the keep-alives of the others.
_REVOCATIONS_MAX = 16


class Held:
    """A lease that lives for `ttl` from the monotonic time `since`."""

    def __init__(self, lease: int, ttl: float, since: float) -> None:
        self.id, self.ttl, self.since = lease, ttl, since
        self._is_lost = False
        self._loss = asyncio.Event()

    def seconds_left(self) -> float:
        return self.since + self.ttl - time.monotonic()

    def is_lost(self) -> bool:
        """Any thread may ask. Once the answer is True, a late keep-alive does not change it."""
        if self.seconds_left() <= 0:
            self._is_lost = True
        return self._is_lost

    def lose(self) -> None:
        self._is_lost = True
        self._loss.set()

    async def wait(self, seconds: float) -> None:
        with contextlib.suppress(asyncio.TimeoutError):
            await asyncio.wait_for(self._loss.wait(), seconds)


class Renewals:
    """The held leases of one client in one process."""

    def __init__(self, stores: Stores) -> None:
        self._stores = stores
        self._process = os.getpid()
        self._held: set[Held] = set()
        self._in_flight: set[Held] = set()
        self._timer: asyncio.TimerHandle | None = None
        self._revocations = asyncio.Semaphore(_REVOCATIONS_MAX)

    def is_inherited(self) -> bool:
        """Returns whether this process is a forked child of the one that holds the leases."""
        return self._process != os.getpid()

    def add(self, held: Held) -> None:
        self._held.add(held)
        self._schedule(held)

    def remove(self, held: Held) -> None:
        self._held.discard(held)
        held.lose()

    def close(self) -> None:
        if not self.is_inherited():
            while self._held:
                self._held.pop().lose()
            if self._timer:
                self._timer.cancel()
                self._timer = None

    async def abandon(self, held: Held, _client: object) -> None:
        """Tries to revoke a lease. The reference keeps its client open until then."""
        self.remove(held)
        async with self._revocations:
            with contextlib.suppress(PinionError):
                await calls.revoke(self._stores, held.id, Deadline(held.ttl))

    def _schedule(self, held: Held) -> None:
        due = held.since + held.ttl * DUE_SHARE
        if self._timer:
            if self._timer.when() <= due:
                return
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_at(due, self._send_due)

    def _send_due(self) -> None:
        self._timer = None
        now, due = time.monotonic(), []
        for held in self._held - self._in_flight:
            if held.is_lost():
                self.remove(held)
            elif now - held.since >= held.ttl * _JOIN_SHARE:
                due.append(held)
            else:
                self._schedule(held)
        self._in_flight.update(due)
        for first in range(0, len(due), calls.AT_ONCE_MAX):
            spawn(self._renew(due[first : first + calls.AT_ONCE_MAX]))

    async def _renew(self, batch: list[Held]) -> None:
        sent = time.monotonic()
        deadline = Deadline(max(min(map(Held.seconds_left, batch)), _CALL_SECONDS_MIN))
        try:
            states = await calls.keep_alive(self._stores, [held.id for held in batch], deadline)
            for held, state in zip(batch, states, strict=True):
                if isinstance(state, PinionError) or held.is_lost():
                    self.remove(held)
                else:
                    held.since = sent
        except ClosedError:
            self.close()
        except PinionError:
            await asyncio.sleep(_PAUSE_SECONDS)
        finally:
            self._in_flight.difference_update(batch)
        for held in self._held.intersection(batch):
            self._schedule(held)

"""Tells the logger `pinion_kv` what a client does. No notice has a key, a value or a token.

A handler may be slow, or use a client. So a thread of its own calls the handlers, and lives only
while notices wait.
"""

from __future__ import annotations

import atexit
import contextlib
import logging
import os
from collections import deque
from typing import Literal

from .._errors import PinionError, UndeterminedError
from .native import original, start_thread

Kind = Literal["failover", "move", "cluster_changed", "lease_lost", "undetermined"]

_WAITING_MAX = 65_536
_EXIT_SECONDS_MAX = 1.0

_logger = logging.getLogger("pinion_kv")


def notify(kind: Kind, message: str, address: str | None = None) -> None:
    """Any thread may call this. It does not wait."""
    if _logger.isEnabledFor(logging.INFO):
        _outboxes[-1].post(message, {"kind": kind, "address": address})


def notify_if_undetermined(error: BaseException, what: str) -> None:
    """Reports an error that reaches the caller. Its text is left out, since it may name a key."""
    if isinstance(error, UndeterminedError):
        notify("undetermined", f"{what} may or may not take effect{_cause(error)}")


def _cause(error: PinionError) -> str:
    return f": the store has answered {error.kind}" if error.kind else ""


class _Outbox:
    def __init__(self) -> None:
        self._waiting: deque[tuple[str, dict[str, object]]] = deque(maxlen=_WAITING_MAX)
        # The delivering thread holds this lock. No caller waits for it.
        self._claim = original("_thread", "allocate_lock")()

    def post(self, message: str, extra: dict[str, object]) -> None:
        self._waiting.append((message, extra))
        if self._claim.acquire(False):
            try:
                start_thread(self._deliver)
            except OSError:
                self._claim.release()

    def close(self) -> None:
        """Lets the thread finish. If it wrote to stderr during the exit, Python could abort."""
        self._claim.acquire(timeout=_EXIT_SECONDS_MAX)
        self._waiting.clear()

    def _deliver(self) -> None:
        while True:
            # Even `SystemExit` from a handler must not end the delivery of later notices.
            with contextlib.suppress(BaseException):
                message, extra = self._waiting.popleft()
                _logger.info(message, extra=extra)
            if not self._waiting:
                self._claim.release()
                # A notice may have come before the release.
                if not (self._waiting and self._claim.acquire(False)):
                    return


# The last one belongs to this process.
_outboxes = [_Outbox()]
atexit.register(lambda: _outboxes[-1].close())
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=lambda: _outboxes.append(_Outbox()))

"""Finds the code of an error. Only this module reads the words of a store's messages.

An exception of Cap'n Proto has no field for a code. So the words that are named here are part of
the protocol, and stores never change them.
"""

from __future__ import annotations

# The channel puts this before the reason of an exception or an `Abort` of the store.
REMOTE = "remote exception: "
STOPPING = "the store is stopping; unanswered calls were not executed"
# The user is over its limit. The store is healthy, and has done no part of the call.
RATE_LIMITED = "rateLimited"
# The store reaches no majority of the stores, and has done no part of the call.
CUT_OFF = "cutOff"
# The limit for the wait of a lock has passed. That is no conflict: the transaction goes on.
WAIT_LIMIT = "waitLimit"
# The queue of a lock is too long for the transaction's time.
QUEUE_TOO_LONG = "queueTooLong"
_DENIED = f"{REMOTE}permission denied: "
_RIGHTS_CHANGED = "connect again"
_STOPPED_DURING_CALL = "the store stopped during this call"


def of_exception(kind: str, reason: str) -> str | None:
    """Returns the code of an exception whose type is `kind`."""
    if kind == "OVERLOADED" and reason.endswith(_RIGHTS_CHANGED):
        return "rightsChanged"
    if kind == "DISCONNECTED" and reason.removeprefix(REMOTE).startswith(_STOPPED_DURING_CALL):
        return "stoppedDuringCall"
    return None


def is_denied(reason: str) -> bool:
    """Returns whether an exception says that the caller lacks a right."""
    return reason.startswith(_DENIED)


def is_stopping(kind: str, reason: str) -> bool:
    """Returns whether an exception says that the store stops, and has not executed the call."""
    return kind == "DISCONNECTED" and reason.endswith(STOPPING)

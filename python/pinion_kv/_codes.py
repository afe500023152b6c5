"""Finds the code of an error. Only this module reads the words of a store's messages.

Stores of 0.3.0 and earlier send no code, and an exception of Cap'n Proto has no field for one. So
the words that are named here are part of the protocol, and stores never change them.
"""

from __future__ import annotations

# The channel puts this before the reason of an exception or an `Abort` of the store.
REMOTE = "remote exception: "
STOPPING = "the store is stopping; unanswered calls were not executed"
# The user is over its limit. The store is healthy, and has done no part of the call.
RATE_LIMITED = "rateLimited"
# The store reaches no majority of the stores, and has done no part of the call.
CUT_OFF = "cutOff"
_DENIED = f"{REMOTE}permission denied: "
_RIGHTS_CHANGED = "connect again"
_STOPPED_DURING_CALL = "the store stopped during this call"

# For each kind, the words with which the text of an older store begins, and their code.
_WORDS: dict[str, dict[str, str]] = {
    "invalidArgument": {"the first lease needs all stores": "leasesNotReady"},
    "tooLarge": {
        "a key's bytes": "keyTooLarge",
        "the bytes of a key with a lease": "keyTooLarge",
        "a value's bytes": "valueTooLarge",
        "the bytes of a transactional value": "valueTooLarge",
        "a transactional value's bytes": "valueTooLarge",
        "the bytes of a computed value": "valueTooLarge",
        "the bytes of the present values of a call's keys": "presentValuesTooLarge",
    },
}


def of_text(kind: str, text: str) -> str | None:
    """Returns the code of an `Error` that came without one."""
    cases = _WORDS.get(kind, {})
    return next((code for words, code in cases.items() if text.startswith(words)), None)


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

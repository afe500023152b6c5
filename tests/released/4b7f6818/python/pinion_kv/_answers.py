"""Turns the errors in answers into exceptions, and decides whether a write may have been done."""

from __future__ import annotations

import enum
import re
from typing import Any

from . import _errors as errors

# A struct of the schemas as plain Python data.
Struct = dict[str, Any]


class Effect(enum.Enum):
    """What a call changes. The meaning of its errors depends on that."""

    READ = enum.auto()
    RAW_WRITE = enum.auto()
    # A store can find a region missing after it has written the batch's other regions.
    BATCH_WRITE = enum.auto()
    # A refusal can come after some regions were changed.
    RANGE_WRITE = enum.auto()
    COMMIT = enum.auto()


_STOPPING = "the store is stopping; unanswered calls were not executed"
# The library puts this before the reason of an exception or an `Abort` of the store.
_REMOTE = "remote exception: "
_DENIED = f"{_REMOTE}permission denied: "
# A store adds these words without knowing whether the call writes.
_DOUBT = re.compile(
    "( while the write was under way|; a write may still be done|; it may have been executed).*"
)

_CLASSES: dict[str, type[errors.PinionError]] = {
    "batchSpansRegions": errors.BatchSpansRegionsError,
    "conditionFailed": errors.ConditionFailedError,
    "conflict": errors.ConflictError,
    "deadlock": errors.DeadlockError,
    "epochNotMatch": errors.UnavailableError,
    "invalidArgument": errors.InvalidArgumentError,
    "keyNotInRegion": errors.UnavailableError,
    "leaseEnded": errors.LeaseEndedError,
    "leaseForeign": errors.LeaseForeignError,
    "locked": errors.ConflictError,
    "notANumber": errors.NotANumberError,
    "notLeader": errors.UnavailableError,
    "outOfBounds": errors.OutOfBoundsError,
    "refreshFailed": errors.ConflictError,
    "regionNotFound": errors.UnavailableError,
    "rolledBack": errors.ConflictError,
    "serverBusy": errors.UnavailableError,
    "shuttingDown": errors.UnavailableError,
    "staleCommand": errors.UnavailableError,
    "storeNotMatch": errors.UnavailableError,
    "timedOut": errors.TimedOutError,
    "tooLarge": errors.TooLargeError,
    "tooOld": errors.TooOldError,
    # Of a read, which can be sent again.
    "undetermined": errors.UnavailableError,
}


def from_error(error: Struct, effect: Effect) -> errors.PinionError:
    """Converts an `Error` of common.capnp or txn.capnp."""
    cause = error.get("store", error)
    # An error that is newer than our schemas has no member.
    kind = next((name for name in cause if name not in ("message", "retryable")), "unknown")
    detail = cause.get(kind)
    message = error.get("message") or cause.get("message") or f"{kind}: {detail}"
    if kind == "tooLarge" and str(detail["limit"]) not in message:
        message += f": {detail['got']} is over the limit of {detail['limit']}"
    exception = _CLASSES.get(kind, errors.StoreError)(_DOUBT.sub("", message))
    exception.retryable |= error.get("retryable", False)
    if _may_be_done(kind, effect):
        exception = unanswered(exception, effect)
    exception.kind = kind
    if isinstance(exception, errors.LeaseError):
        exception.lease = detail
    key = detail.get("key") if isinstance(detail, dict) else detail
    exception.key = key if isinstance(key, bytes) else None
    return exception


def from_exception(kind: str, reason: str, message: str, effect: Effect) -> errors.PinionError:
    """Converts an exception of Cap'n Proto, whose type is `kind` and whose text is `reason`."""
    if reason.startswith(_DENIED):
        return errors.PermissionDeniedError(reason.removeprefix(_REMOTE))
    if kind == "DISCONNECTED" and reason.endswith(_STOPPING):
        return errors.UnavailableError(f"{message}: {_STOPPING}")
    if kind == "DISCONNECTED" and reason.startswith(_REMOTE):
        message += f": {reason.removeprefix(_REMOTE)}"
    message = _DOUBT.sub("", message) if effect is Effect.READ else message
    if kind == "UNIMPLEMENTED":
        return errors.StoreError(f"the store is too old for this call: {message}")
    if kind == "OVERLOADED" and (effect is Effect.COMMIT or reason.startswith(_REMOTE)):
        return errors.UnavailableError(message)
    cause = errors.StoreError if kind == "FAILED" else errors.UnavailableError
    return unanswered(cause(message), effect)


def unanswered(cause: errors.PinionError, effect: Effect) -> errors.PinionError:
    """Returns the exception for a call that was sent and whose outcome is unknown."""
    if effect is Effect.READ:
        return cause
    what = "commit" if effect is Effect.COMMIT else "write"
    return errors.UndeterminedError(f"the {what} may or may not take effect: {cause}")


def _may_be_done(kind: str, effect: Effect) -> bool:
    """Follows the table of errors in docs/clients/your-own.md. A test compares the two."""
    if effect is Effect.RANGE_WRITE:
        return kind not in ("invalidArgument", "tooLarge")
    if kind == "timedOut":
        return effect is not Effect.COMMIT
    if kind == "regionNotFound":
        return effect is Effect.BATCH_WRITE
    return kind in ("undetermined", "corruption", "internal", "unknown")

"""Turns the errors in answers into exceptions, and decides whether a write may have been done."""

from __future__ import annotations

import enum

from .. import _errors as errors
from .._rpc.wire import Struct
from . import codes


class Effect(enum.Enum):
    """What a call changes. The meaning of its errors depends on that."""

    READ = enum.auto()
    RAW_WRITE = enum.auto()
    # A store can find a region missing after it has written the batch's other regions.
    BATCH_WRITE = enum.auto()
    # A refusal can come after some regions were changed.
    RANGE_WRITE = enum.auto()
    COMMIT = enum.auto()


# A store words these errors without knowing whether the call writes, and says that it may be done.
# The package adds that itself where it is true.
_WITHOUT_DOUBT = {
    "undetermined": "the peer lost its region or stopped",
    "stoppedDuringCall": "the store stopped during this call",
}
# The fields of an `Error` beside its union.
_FIELDS = ("message", "retryable", "code", "quota", "quotaPrefix")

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
    kind = next((name for name in cause if name not in _FIELDS), "unknown")
    detail = cause.get(kind)
    message = error.get("message") or cause.get("message") or f"{kind}: {detail}"
    if kind == "tooLarge" and str(detail["limit"]) not in message:
        message = _size_message(message, detail["got"], detail["limit"])
    message = _WITHOUT_DOUBT.get(kind, message)
    error_class = _CLASSES.get(kind, errors.StoreError)
    if cause.get("code") == codes.WAIT_LIMIT:
        error_class = errors.LockHeldError
    exception = error_class(message)
    exception.retryable |= error.get("retryable", False)
    if _may_be_done(kind, effect) and cause.get("code") not in (codes.RATE_LIMITED, codes.CUT_OFF):
        exception = unanswered(exception, effect)
    exception.kind = kind
    exception.code = cause.get("code") or None
    exception.quota = cause.get("quota") or None
    if isinstance(exception, errors.LeaseError):
        exception.lease = detail
    if kind == "notLeader" and isinstance(detail, dict):
        exception._leader_address = detail.get("leaderAddress", "")
    if kind == "serverBusy" and isinstance(detail, dict):
        exception._retry_after = detail.get("retryAfterMs", 0) / 1000
    key = detail.get("key") if isinstance(detail, dict) else detail
    exception.key = key if isinstance(key, bytes) else None
    return exception


def from_exception(kind: str, reason: str, message: str, effect: Effect) -> errors.PinionError:
    """Converts an exception of Cap'n Proto, whose type is `kind` and whose text is `reason`."""
    code = codes.of_exception(kind, reason)
    if code in _WITHOUT_DOUBT and effect is Effect.READ:
        reason = codes.REMOTE + _WITHOUT_DOUBT[code]
    exception = _classify(kind, reason, message, effect)
    exception.code = code
    exception._is_disconnected = kind == "DISCONNECTED"
    return exception


def _classify(kind: str, reason: str, message: str, effect: Effect) -> errors.PinionError:
    if codes.is_denied(reason):
        return errors.PermissionDeniedError(reason.removeprefix(codes.REMOTE))
    if codes.is_stopping(kind, reason):
        return errors.UnavailableError(f"{message}: {codes.STOPPING}")
    if kind == "DISCONNECTED" and reason.startswith(codes.REMOTE):
        message += f": {reason.removeprefix(codes.REMOTE)}"
    if kind == "UNIMPLEMENTED":
        return errors.StoreError(too_old(message))
    if kind == "OVERLOADED" and (effect is Effect.COMMIT or reason.startswith(codes.REMOTE)):
        return errors.UnavailableError(message)
    cause = errors.StoreError if kind == "FAILED" else errors.UnavailableError
    return unanswered(cause(message), effect)


def too_old(why: str) -> str:
    """Returns the message for a store that lacks what the client needs."""
    return f"the store is too old for this call ({why}): upgrade the stores before their clients"


def unanswered(cause: errors.PinionError, effect: Effect) -> errors.PinionError:
    """Returns the exception for a call that was sent and whose outcome is unknown."""
    if effect is Effect.READ:
        return cause
    what = "commit" if effect is Effect.COMMIT else "write"
    return errors.UndeterminedError(f"the {what} may or may not take effect: {cause}")


def _size_message(what: str, got: int, limit: int) -> str:
    """Forms a sentence from the store's phrase for what is too large, such as "a key's bytes"."""
    subject, bracket, remark = what.partition(" (")
    if subject.endswith("'s bytes"):
        owner = subject.removesuffix("'s bytes").removeprefix("a ")
        size = f"the {owner} has {got} bytes"
    elif subject.startswith("the bytes of "):
        size = f"the size of {subject.removeprefix('the bytes of ')} is {got} bytes"
    else:
        size = f"{subject} is {got}"
    return f"{size}; the limit is {limit}{bracket}{remark}"


def _may_be_done(kind: str, effect: Effect) -> bool:
    """Follows the table of errors in docs/clients/your-own.md. A test compares the two."""
    if effect is Effect.RANGE_WRITE:
        return kind not in ("invalidArgument", "tooLarge")
    if kind == "timedOut":
        return effect is not Effect.COMMIT
    if kind == "regionNotFound":
        return effect is Effect.BATCH_WRITE
    return kind in ("undetermined", "corruption", "internal", "unknown")

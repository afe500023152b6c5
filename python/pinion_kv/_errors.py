"""The package's exceptions."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ._txn.name import TransactionName


class PinionError(Exception):
    """The base class of the package's exceptions."""

    kind: str | None = None
    """The error's name in the schemas, such as "diskFull", if a store has sent it."""

    code: str | None = None
    """Which case of its kind the error is, such as "keyTooLarge". Most errors have no code."""

    quota: str | None = None
    """The name of the exceeded quota, if one has refused the write. The kind is "diskFull"."""

    key: bytes | None = None
    """The key of a conflict or of a failed condition."""

    retryable: bool = False
    """Nothing was changed, and the same call or a new transaction may succeed."""

    _is_disconnected = False
    _leader_address = ""
    # The id that a store of another cluster has named.
    _cluster_id = 0
    # The pause that a busy store has asked for, in seconds.
    _retry_after = 0.0
    # An overloaded store has refused the work, which the client does not try again.
    _is_overload = False


class UndeterminedError(PinionError):
    """A write or a commit may or may not take effect. The client has not sent it again."""

    name: TransactionName | None = None
    """The name for the client's `outcome`, if this was the commit of a transaction with one."""


class BatchError(PinionError):
    """Some operations of a batch have failed, and the others are done.

    `kind`, `code` and `quota` are those of the first failure. If the outcome of any write is
    unknown, the error is also an `UndeterminedError`.
    """

    results: list[bytes | PinionError | None]
    """A value, None or an exception for each operation."""


class UndeterminedBatchError(BatchError, UndeterminedError):
    """A `BatchError` in which the outcome of a write is unknown."""


class UnavailableError(PinionError):
    """No store could be reached, or the store was busy or found no leader."""

    retryable = True


class TimedOutError(PinionError, TimeoutError):
    """The deadline has passed, and nothing was changed."""


class ConflictError(PinionError):
    """Another transaction was in the way, and nothing was changed."""


class ConditionFailedError(PinionError):
    """The condition on `key` does not hold, and nothing was changed."""


class DeadlockError(ConflictError):
    """The transaction waited for the lock of `key` in a cycle, and has ended."""


class NotANumberError(PinionError):
    """A computed change needs a number, and `key` has another value. Nothing was changed."""


class OutOfBoundsError(PinionError):
    """An addition would take the number of `key` out of its bounds. Nothing was changed."""


class LeaseError(PinionError):
    """The caller cannot use a lease, and nothing was changed."""

    lease: int | None = None
    """The lease's id."""


class LeaseEndedError(LeaseError):
    """The lease has ended, or was never granted. That is final."""

    kind = "leaseEnded"


class LeaseForeignError(LeaseError):
    """The lease is another user's."""

    kind = "leaseForeign"


class LockHeldError(PinionError):
    """The lock `key` still has a holder or earlier waiters, and the time to wait is over.

    From a transaction's `lock` it has the code "waitLimit", and the transaction goes on.
    """


class InvalidArgumentError(PinionError, ValueError):
    """An argument is not valid: for example, a key is empty."""


class TooLargeError(InvalidArgumentError):
    """A key, a value, a batch or a transaction exceeds its limit."""


class BatchSpansRegionsError(InvalidArgumentError):
    """An atomic raw batch has keys of several regions, and nothing was written."""


class PermissionDeniedError(PinionError):
    """The store refuses the client's identity, or the call lacks a right. Nothing was changed."""


class TlsError(PinionError):
    """The folder of certificates is wrong, or no store agrees on TLS. Nothing was sent."""


class ClosedError(PinionError):
    """The client is closed, or the transaction has ended."""


class DroppedStepError(ClosedError):
    """A step of the transaction was cancelled or left running, so nothing was committed."""


class StoreError(PinionError):
    """Any other failure of a store, such as a full disk or damaged data. See `kind`."""


class TooOldError(StoreError):
    """The timestamp is beyond the retention. This says nothing about a transaction's outcome."""


class WatchLostError(PinionError):
    """A watch is too far behind, or the cluster has gone back. Begin anew, and scan the range."""

"""Client of Pinion, a distributed transactional key-value store.

`Client` blocks, and `AsyncClient` has the same methods for asyncio.
"""

from ._blocking import Client, Election, Lease, Lock, Snapshot, Transaction, Watch
from ._client import AsyncClient
from ._errors import (
    BatchError,
    BatchSpansRegionsError,
    ClosedError,
    ConditionFailedError,
    ConflictError,
    DeadlockError,
    DroppedStepError,
    InvalidArgumentError,
    LeaseEndedError,
    LeaseError,
    LeaseForeignError,
    LockHeldError,
    NotANumberError,
    OutOfBoundsError,
    PermissionDeniedError,
    PinionError,
    StoreError,
    TimedOutError,
    TlsError,
    TooLargeError,
    TooOldError,
    UnavailableError,
    UndeterminedError,
    WatchLostError,
)
from ._kv.operations import (
    Absent,
    Add,
    Append,
    Check,
    Condition,
    Delete,
    DemandLease,
    Equals,
    Exists,
    Get,
    Max,
    Min,
    Put,
    UnchangedSince,
)
from ._kv.usage import Usage
from ._kv.watch import AsyncWatch, Batch, Event
from ._leases.election import AsyncElection, Leader
from ._leases.lease import AsyncLease
from ._leases.lease_calls import LeaseInfo
from ._leases.lock import AsyncLock
from ._transport.connection import SCHEMA_DIR
from ._txn.name import TransactionName
from ._txn.reader import AsyncReader, Reader
from ._txn.snapshot import AsyncSnapshot
from ._txn.transaction import AsyncTransaction
from ._txn.versions import Versioned

__version__ = "0.7.0"

__all__ = [
    "SCHEMA_DIR",
    "Absent",
    "Add",
    "Append",
    "AsyncClient",
    "AsyncElection",
    "AsyncLease",
    "AsyncLock",
    "AsyncReader",
    "AsyncSnapshot",
    "AsyncTransaction",
    "AsyncWatch",
    "Batch",
    "BatchError",
    "BatchSpansRegionsError",
    "Check",
    "Client",
    "ClosedError",
    "Condition",
    "ConditionFailedError",
    "ConflictError",
    "DeadlockError",
    "Delete",
    "DemandLease",
    "DroppedStepError",
    "Election",
    "Equals",
    "Event",
    "Exists",
    "Get",
    "InvalidArgumentError",
    "Leader",
    "Lease",
    "LeaseEndedError",
    "LeaseError",
    "LeaseForeignError",
    "LeaseInfo",
    "Lock",
    "LockHeldError",
    "Max",
    "Min",
    "NotANumberError",
    "OutOfBoundsError",
    "PermissionDeniedError",
    "PinionError",
    "Put",
    "Reader",
    "Snapshot",
    "StoreError",
    "TimedOutError",
    "TlsError",
    "TooLargeError",
    "TooOldError",
    "Transaction",
    "TransactionName",
    "UnavailableError",
    "UnchangedSince",
    "UndeterminedError",
    "Usage",
    "Versioned",
    "Watch",
    "WatchLostError",
]

"""Client of Pinion, a distributed transactional key-value store.

`Client` blocks, and `AsyncClient` has the same methods for asyncio.
"""

from ._blocking import Client, Transaction, Watch
from ._client import AsyncClient
from ._connection import SCHEMA_DIR
from ._errors import (
    BatchSpansRegionsError,
    ClosedError,
    ConditionFailedError,
    ConflictError,
    DeadlockError,
    InvalidArgumentError,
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
from ._name import TransactionName
from ._operations import (
    Absent,
    Add,
    Append,
    Check,
    Condition,
    Delete,
    Equals,
    Exists,
    Get,
    Max,
    Min,
    Put,
    UnchangedSince,
)
from ._transaction import AsyncTransaction
from ._watch import AsyncWatch, Batch, Event

__version__ = "0.2.0"

__all__ = [
    "SCHEMA_DIR",
    "Absent",
    "Add",
    "Append",
    "AsyncClient",
    "AsyncTransaction",
    "AsyncWatch",
    "Batch",
    "BatchSpansRegionsError",
    "Check",
    "Client",
    "ClosedError",
    "Condition",
    "ConditionFailedError",
    "ConflictError",
    "DeadlockError",
    "Delete",
    "Equals",
    "Event",
    "Exists",
    "Get",
    "InvalidArgumentError",
    "Max",
    "Min",
    "NotANumberError",
    "OutOfBoundsError",
    "PermissionDeniedError",
    "PinionError",
    "Put",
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
    "Watch",
    "WatchLostError",
]

"""Whether the key of a held lock is still its holder's. This runs on the I/O thread.

A lease of the lock's own names its holder. A shared lease does not, because its other callers may
take the same lock, so there the fencing number does. Nothing here lists a lease's keys.
"""

from __future__ import annotations

import contextlib

from .._backpressure.pause import Place
from .._calls.deadline import Deadline
from .._calls.retry import Effect
from .._calls.stores import Stores
from .._errors import (
    ConditionFailedError,
    LeaseEndedError,
    PinionError,
    TooLargeError,
    TooOldError,
    UndeterminedError,
)
from .._kv.operations import Delete, DemandLease, UnchangedSince, to_mutation
from .._rpc.wire import Struct
from . import lease_calls as calls

# A member has this before its lease's id and its key.
_MEMBERS = calls.RECORDS + b"k"
# A fence record has this before the lock's name. Its value is the format 1 and the number.
FENCES = _MEMBERS + bytes(8)
_FENCE_BYTES = 9
# Versions of a key that are searched for a deletion at most.
_VERSIONS_MAX = 16


class Claim:
    """A lock's key, its lease, and the newest version that is known to be this holder's."""

    def __init__(self, name: bytes, lease: int, fence: int, *, is_shared: bool) -> None:
        self.name = name
        self.lease = lease
        self.fence = fence
        self.version = fence
        # Whether the lease existed before the lock, and outlives it.
        self.is_shared = is_shared

    def is_unchanged(self, found: Struct) -> bool:
        return "value" in found and bool(found["commitTs"] == self.version)

    async def holds(self, stores: Stores, deadline: Deadline) -> bool:
        """Returns whether the lock is still held. Its holder may have put the key again."""
        [found] = await read(stores, [self.name], deadline)
        if self.is_unchanged(found):
            return True
        if "value" not in found:
            return False
        if self.is_shared:
            records = await read(stores, [FENCES + self.name], deadline)
            holds = fence_of(found["commitTs"], records) == self.fence
        else:
            holds = await self._is_member(stores, found, deadline)
        if holds:
            self.version = max(self.version, found["commitTs"])
        return holds

    async def delete(self, stores: Stores, deadline: Deadline) -> bool:
        """Deletes the key, and never that of a later holder. Returns False if the lock is lost."""
        doubt: UndeterminedError | None = None
        while True:
            try:
                # An earlier try without an answer may have deleted the key.
                return await self._try_to_delete(stores, deadline) or doubt is not None
            except UndeterminedError as error:
                if deadline.seconds_left() <= 0:
                    raise
                doubt = error
            except PinionError:
                if doubt:
                    raise doubt from None
                raise

    async def _try_to_delete(self, stores: Stores, deadline: Deadline) -> bool:
        while True:
            delete = to_mutation(Delete(self.name, UnchangedSince(self.version)))
            demand = to_mutation(DemandLease(self.lease))
            own_deadline = Deadline.until(deadline.end)
            place = own_deadline.place = Place(stores.pauses, own_deadline, is_nested=False)
            try:
                await stores.atomic_write([delete, demand], own_deadline)
                return True
            except LeaseEndedError:
                return False
            except ConditionFailedError:
                if not await self.holds(stores, deadline):
                    return False
            finally:
                place.leave()

    async def _is_member(self, stores: Stores, found: Struct, deadline: Deadline) -> bool:
        """Returns whether the key has belonged to the lease all the time up to `found`."""
        if await self._was_deleted(stores, found, deadline):
            return False
        key = _MEMBERS + self.lease.to_bytes(8, "big") + self.name
        [member] = await read(stores, [key], deadline)
        return "value" in member and bool(member["commitTs"] >= found["commitTs"])

    async def _was_deleted(self, stores: Stores, found: Struct, deadline: Deadline) -> bool:
        """Returns whether others could take the lock between the known version and `found`."""
        with contextlib.suppress(TooOldError):
            for _ in range(_VERSIONS_MAX):
                [found] = await read(stores, [self.name], deadline, found["commitTs"] - 1)
                if found["commitTs"] <= self.version:
                    break
                if "value" not in found:
                    return True
        return False


def fence_of(version: int, records: list[Struct]) -> int:
    """Returns the fencing number of a lock whose key has this version, and these fence records."""
    for record in records:
        value = record.get("value", b"")
        if record["commitTs"] >= version and len(value) == _FENCE_BYTES and value[0] == 1:
            return int.from_bytes(value[1:], "little")
    return version


async def read(stores: Stores, keys: list[bytes], deadline: Deadline, at: int = 0) -> list[Struct]:
    """Returns the versions of keys. It takes several calls if one is too large for the store."""
    request = {"keys": keys, "readTs": at}
    try:
        return list((await stores.call("txn", "get", request, Effect.READ, deadline))["results"])
    except TooLargeError:
        if not (half := len(keys) // 2):
            raise
    first = await read(stores, keys[:half], deadline, at)
    return first + await read(stores, keys[half:], deadline, at)

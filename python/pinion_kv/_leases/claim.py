"""Whether the key of a held lock still belongs to its lease. This runs on the I/O thread."""

from __future__ import annotations

import contextlib
from dataclasses import dataclass

from .._calls.deadline import Deadline
from .._calls.retry import Effect
from .._calls.stores import Stores
from .._errors import LeaseError, TooLargeError, TooOldError
from .._rpc.wire import Struct
from . import lease_calls as calls

# Versions of a key that are searched for a deletion at most.
_VERSIONS_MAX = 16


@dataclass
class Claim:
    """A lock's key, its lease, and the newest version that is known to belong to that lease."""

    name: bytes
    lease: int
    version: int

    def is_unchanged(self, found: Struct) -> bool:
        return "value" in found and bool(found["commitTs"] == self.version)

    async def holds(self, stores: Stores, deadline: Deadline) -> bool:
        """Returns whether the lock is still held. Its holder may have put the key again."""
        [found] = await read(stores, [self.name], deadline)
        if self.is_unchanged(found):
            return True
        if "value" not in found or await self._was_deleted(stores, found, deadline):
            return False
        with contextlib.suppress(LeaseError):
            if self.name in (await calls.describe(stores, self.lease, deadline)).keys:
                self.version = found["commitTs"]
                return True
        return False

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

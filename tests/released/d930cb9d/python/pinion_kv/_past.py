"""Timestamps for reads of the past."""

from __future__ import annotations

import math

from ._answers import Effect, Struct
from ._deadline import Deadline, positive_seconds
from ._errors import InvalidArgumentError, PinionError
from ._stores import Stores


def to_snapshot(at: int | None, age_max: float | None, from_replicas: bool) -> Struct:
    """Returns the fields of a transactional read that choose its snapshot."""
    if at is not None and (not isinstance(at, int) or isinstance(at, bool)):
        raise TypeError(f"`at` must be a timestamp from `timestamp`, not {type(at).__name__}")
    if at is not None and not 0 < at < 2**64:
        raise InvalidArgumentError(f"{at} is not a timestamp")
    if at is not None and age_max is not None:
        raise InvalidArgumentError("give either `at` or `age_max`")
    age_ms = 0 if age_max is None else math.floor(positive_seconds("age_max", age_max) * 1000)
    return {"readTs": at, "ageMaxMs": age_ms, "fromReplica": bool(from_replicas)}


async def timestamp_ago(stores: Stores, seconds: float, deadline: Deadline) -> int:
    """Asks the store that leads the system region, which no other forwards to.

    The question has its own connections, so that the client stays at its store. This runs on the
    I/O thread.
    """
    request = {"ageMs": math.ceil(seconds * 1000)}
    leader = ""
    tries = 0
    while True:
        # A store may know no leader, or name an address that this client cannot reach.
        asked = stores.others(leader, skipped=tries)
        tries += 1
        try:
            connection = await asked.connection(deadline)
            answer = await connection.call("txnKv", "timestampAgo", request, Effect.READ, deadline)
            return int(answer["ts"])
        except PinionError as error:
            if not (error.retryable and await deadline.back_off()):
                raise
            leader = error._leader_address
        finally:
            asked.close()

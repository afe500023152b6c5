"""Timestamps for reads of the past."""

from __future__ import annotations

import asyncio
import contextlib
import math

from .._calls.deadline import Deadline, positive_seconds
from .._calls.retry import Effect
from .._calls.stores import Stores
from .._cluster.endpoints import Candidate, parse
from .._cluster.identity import cluster_of
from .._cluster.search import Search
from .._errors import InvalidArgumentError, PinionError, UnavailableError
from .._rpc.wire import Struct
from .._transport.connection import Connection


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
    asked: Connection | None = None
    while True:
        # The main connection decides which cluster the client is in.
        main = await stores.failover.main(deadline)
        # A store may know no leader, or name an address that this client cannot reach.
        first = Candidate(parse(leader)) if leader else None
        if not asked:
            first = Candidate.of(main.endpoint)
        try:
            asked = await _open(stores, first, asked or main, deadline)
            answer = await asked.call("txnKv", "timestampAgo", request, Effect.READ, deadline)
            return cluster_of(answer).note_issued(answer["ts"])
        except PinionError as error:
            if not (error.retryable and await deadline.back_off()):
                raise
            leader = error._leader_address
        finally:
            if asked:
                asked.close()


async def _open(
    stores: Stores, first: Candidate | None, after: Connection, deadline: Deadline
) -> Connection:
    seconds = deadline.seconds_left()
    search = Search(stores.connector, seconds)
    with contextlib.suppress(asyncio.TimeoutError):
        if found := await asyncio.wait_for(search.anywhere(first, after), seconds):
            return found
    failures = search.failures() or "no answer in time"
    raise search.refusal() or UnavailableError(f"cannot reach a store: {failures}")

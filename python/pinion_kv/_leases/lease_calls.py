"""The forms of the call `Txn.lease`. The coroutines run on the I/O thread."""

from __future__ import annotations

import contextlib
from dataclasses import dataclass

from .._calls.deadline import Deadline
from .._calls.idempotent import Question
from .._calls.stores import Stores
from .._cluster.identity import cluster_of, lost_lease
from .._cluster.spare import Connect
from .._errors import (
    InvalidArgumentError,
    LeaseEndedError,
    LeaseError,
    LeaseForeignError,
    PermissionDeniedError,
    PinionError,
    StoreError,
    UndeterminedError,
)
from .._kv.operations import to_ttl_ms
from .._rpc.wire import Struct

# The store's limits.
AT_ONCE_MAX = 4096
_TTL_SECONDS_MAX = 30 * 24 * 3600
# The records of leases begin with this; see docs/formats.md.
_KEY_BYTES_MAX = 512
RECORDS = b"\xff\xff\xffpinion/lease/"


@dataclass(frozen=True)
class LeaseInfo:
    """A lease that lives. Times are in seconds."""

    id: int
    ttl: float
    left: float
    """It lives at least so long without a keep-alive."""

    owner: str
    """The user who has asked for it; empty for an administrator."""

    keys: list[bytes]
    """Only `describe_lease` lists them."""


async def grant(stores: Stores, ttl: float, deadline: Deadline) -> int:
    if not 1 <= ttl <= _TTL_SECONDS_MAX:
        raise InvalidArgumentError(f"a lease's ttl must be from a second to 30 days, not {ttl} s")
    answer = await Question(stores, "lease", {"grant": to_ttl_ms(ttl)}).ask(deadline)
    return cluster_of(answer).note_issued(only(_states(answer)).id)


async def keep_alive(
    stores: Stores, ids: list[int], deadline: Deadline
) -> list[LeaseInfo | LeaseError]:
    states: list[LeaseInfo | LeaseError] = []
    for first in range(0, len(ids), AT_ONCE_MAX):
        states += await _keep_some_alive(stores, ids[first : first + AT_ONCE_MAX], deadline)
    return states


async def _keep_some_alive(
    stores: Stores, ids: list[int], deadline: Deadline
) -> list[LeaseInfo | LeaseError]:
    try:
        return await _ask(stores, {"keepAlive": ids}, deadline)
    except LeaseEndedError:
        if not (lost := stores.connector.cluster.lost.intersection(ids)):
            raise
    others = iter(await keep_alive(stores, [each for each in ids if each not in lost], deadline))
    return [lost_lease(each) if each in lost else next(others) for each in ids]


async def keep_alive_through(
    stores: Stores, connect: Connect, ids: list[int], deadline: Deadline
) -> list[LeaseInfo | LeaseError]:
    """Sends one keep-alive until a connection from `connect` answers it."""
    return _states(await Question(stores, "lease", {"keepAlive": ids}).repeat(connect, deadline))


async def revoke(
    stores: Stores, lease: int, deadline: Deadline, is_repeated: bool = False
) -> LeaseInfo | None:
    """Returns the store's answer, or None if a try without an answer may have ended the lease."""
    question = Question(stores, "lease", {"revoke": lease})
    try:
        states = _states(await question.ask(deadline))
        if (is_repeated or question.tries > 1) and isinstance(_one(states), LeaseEndedError):
            return None
        return only(states)
    except LeaseError:
        raise
    except PinionError as error:
        refused = int(isinstance(error, PermissionDeniedError | InvalidArgumentError | StoreError))
        if question.tries <= refused:
            raise
        doubt = f"lease {lease} may or may not be revoked, and its keys may still be there"
        raise UndeterminedError(f"{doubt}: {error}") from None


async def describe(stores: Stores, lease: int, deadline: Deadline) -> LeaseInfo:
    info, resume_key = await _describe_from(stores, lease, b"\0", deadline)
    while resume_key:
        page, resume_key = await _describe_from(stores, lease, resume_key, deadline)
        info.keys.extend(page.keys)
    return info


async def _describe_from(
    stores: Stores, lease: int, first_key: bytes, deadline: Deadline
) -> tuple[LeaseInfo, bytes]:
    """Returns the lease with a page of its keys, and the key of the next page if there is one."""
    request = {"describe": lease, "keysFrom": first_key}
    answer = await Question(stores, "lease", request).ask(deadline)
    return only(_states(answer)), answer["leases"][0]["alive"].get("resumeKey", b"")


async def list_all(stores: Stores, deadline: Deadline) -> list[LeaseInfo]:
    leases: list[LeaseInfo] = []
    while True:
        page = await _ask(stores, {"listAfter": leases[-1].id if leases else 0}, deadline)
        leases += [state for state in page if isinstance(state, LeaseInfo)]
        if len(page) < AT_ONCE_MAX:
            return leases


async def find(stores: Stores, key: bytes, deadline: Deadline) -> LeaseInfo | None:
    for listed in reversed(await list_all(stores, deadline)):
        with contextlib.suppress(LeaseError):
            page, _ = await _describe_from(stores, listed.id, key[:_KEY_BYTES_MAX], deadline)
            if key in page.keys:
                return await describe(stores, listed.id, deadline)
    return None


def only(states: list[LeaseInfo | LeaseError]) -> LeaseInfo:
    """Returns the one lease of an answer, or raises its error."""
    if isinstance(state := _one(states), LeaseError):
        raise state
    return state


def _one(states: list[LeaseInfo | LeaseError]) -> LeaseInfo | LeaseError:
    if len(states) != 1:
        raise StoreError(f"the store has answered with {len(states)} leases instead of one")
    return states[0]


async def _ask(stores: Stores, request: Struct, deadline: Deadline) -> list[LeaseInfo | LeaseError]:
    return _states(await Question(stores, "lease", request).ask(deadline))


def _states(answer: Struct) -> list[LeaseInfo | LeaseError]:
    return [_state(lease) for lease in answer.get("leases", [])]


def _state(lease: Struct) -> LeaseInfo | LeaseError:
    if alive := lease.get("alive"):
        times = alive["ttlMs"] / 1000, alive["leftMs"] / 1000
        return LeaseInfo(lease["id"], *times, alive.get("owner", ""), alive.get("keys", []))
    error: LeaseError
    if "foreign" in lease:
        error = LeaseForeignError(f"lease {lease['id']} is another user's")
    else:
        error = LeaseEndedError(f"lease {lease['id']} has ended, or was never granted")
    error.lease = lease["id"]
    return error

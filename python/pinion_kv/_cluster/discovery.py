"""Learns of each change of the stores, also while the client is idle. Runs on the I/O thread.

One call always waits at the client's store for a change of the list (long polling).
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import time
from typing import TYPE_CHECKING

from .._calls.deadline import Deadline
from .._calls.retry import Effect
from .._errors import PermissionDeniedError, PinionError
from .._transport.connection import Connection
from .search import Connector

if TYPE_CHECKING:
    from .failover import Failover

# How long a store holds the call. A store that falls silent is noticed after this time.
_WAIT_SECONDS = 5
# The pause between two calls. It doubles, up to the wait, while no store serves for long.
_PAUSE_SECONDS_MIN = 0.05
# How often a store is asked that denies the call.
_POLL_SECONDS = 20.0
# Clients that have failed over together should not act together.
_JITTER_SHARE = 0.2


async def discover(failover: Failover, connector: Connector) -> None:
    """Runs until it is cancelled."""
    pause = _PAUSE_SECONDS_MIN
    while True:
        with contextlib.suppress(PinionError):
            connection = await failover.main(Deadline(connector.failover_after))
            began = time.monotonic()
            await _learn_on(connection, connector)
            if time.monotonic() - began >= _WAIT_SECONDS:
                pause = _PAUSE_SECONDS_MIN
        await sleep_about(pause)
        pause = min(2 * pause, _WAIT_SECONDS)


async def sleep_about(seconds: float) -> None:
    await asyncio.sleep(seconds * random.uniform(1 - _JITTER_SHARE, 1 + _JITTER_SHARE))


async def _learn_on(connection: Connection, connector: Connector) -> None:
    """Returns when the store fails or is left. The channel's health check notices a silence."""
    store_state = connection.channel.store_state
    version = 0
    while connection.is_usable():
        request = {"knownVersion": version, "waitMs": 1000 * _WAIT_SECONDS}
        # A call without a deadline is no use of the client, and retires no store.
        answer = await connection.send("admin", "stores", request, Effect.READ)
        if isinstance(answer, PermissionDeniedError):
            version = 0
        elif isinstance(answer, PinionError):
            if answer.kind == "notLeader":
                store_state.note_no_leader()
            return
        else:
            version = answer["version"]
            if answer.get("stores") and store_state.cluster is connector.cluster:
                connector.order.learn(answer["stores"])
        await sleep_about(_PAUSE_SECONDS_MIN if version else _POLL_SECONDS)

"""The calls `Txn.outcome` and `Txn.lease`, which may always be repeated. Runs on the I/O thread."""

from __future__ import annotations

from .._cluster.spare import Connect
from .._errors import ConflictError, TimedOutError, UnavailableError
from .._rpc.wire import Struct
from .._txn.name import TransactionName
from .deadline import Deadline
from .retry import Effect
from .stores import Stores

# A store that hangs uses all the time that it gets. After a part of it, another one is asked too.
PATIENCE_SHARE = 1 / 4
_PATIENCE_SECONDS_MIN = 0.25
_PATIENCE_SECONDS_MAX = 3.0


class Question:
    """A call that also goes to a second store. `tries` counts how often it was sent."""

    def __init__(self, stores: Stores, method: str, request: Struct) -> None:
        self.tries = 0
        self._stores = stores
        self._method = method
        self._request = request

    async def ask(self, deadline: Deadline) -> Struct:
        seconds = deadline.seconds_left() * PATIENCE_SHARE
        patience = min(max(seconds, _PATIENCE_SECONDS_MIN), _PATIENCE_SECONDS_MAX)
        patience += self._request.get("line", {}).get("waitMs", 0) / 1000
        return await self._stores.standby.hedge(lambda way: self.repeat(way, deadline), patience)

    async def repeat(self, connect: Connect, deadline: Deadline) -> Struct:
        """Sends the call until a connection from `connect` answers it."""
        while True:
            try:
                connection = await connect(deadline)
                request = {**self._request, "header": {"timeoutMs": deadline.timeout_ms()}}
                self.tries += 1
                return await connection.call("txn", self._method, request, Effect.READ, deadline)
            except (UnavailableError, TimedOutError, ConflictError) as error:
                if self._method == "outcome" and error.kind == "rolledBack":
                    return {"rolledBack": None}
                self._stores.limit.note(error)
                if not await deadline.back_off(error):
                    raise


async def ask_outcome(stores: Stores, name: TransactionName, deadline: Deadline) -> int | None:
    """Returns the timestamp of a transaction's commit, or None if it will never have one."""
    request = {"startTs": name.start_ts, "key": name.key, "origin": name._origin}
    answer = await Question(stores, "outcome", request).ask(deadline)
    return None if "rolledBack" in answer else int(answer["committedTs"])

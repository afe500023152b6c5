"""The calls `Txn.outcome` and `Txn.lease`, which may always be repeated. Runs on the I/O thread."""

from __future__ import annotations

from ._answers import Effect, Struct
from ._deadline import Deadline
from ._errors import ConflictError, PinionError, TimedOutError, UnavailableError
from ._name import TransactionName
from ._stores import Stores

# A try gets only a part of the time, because a store that hangs or is cut off uses all it gets.
_TRY_SHARE = 1 / 4
_TRY_SECONDS_MIN = 0.25
_TRY_SECONDS_MAX = 3.0


class Question:
    """A call that goes to one store after another. `tries` counts how often it was sent."""

    def __init__(self, stores: Stores, method: str, request: Struct) -> None:
        self.tries = 0
        self._stores = stores
        self._method = method
        self._request = request

    async def ask(self, deadline: Deadline) -> Struct:
        seconds = min(max(deadline.seconds_left() * _TRY_SHARE, _TRY_SECONDS_MIN), _TRY_SECONDS_MAX)
        while True:
            try:
                connection = await self._stores.connection(deadline.within(seconds))
                turn = deadline.within(seconds)
                request = {**self._request, "header": {"timeoutMs": turn.timeout_ms()}}
                self.tries += 1
                return await connection.call("txn", self._method, request, Effect.READ, turn)
            except (UnavailableError, TimedOutError, ConflictError) as error:
                is_answer = self._method == "outcome" and error.kind == "rolledBack"
                if is_answer or not await deadline.back_off(error):
                    raise


async def ask_outcome(stores: Stores, name: TransactionName, deadline: Deadline) -> int | None:
    """Returns the timestamp of a transaction's commit, or None if it will never have one."""
    question = Question(stores, "outcome", {"startTs": name.start_ts, "key": name.key})
    try:
        return int((await question.ask(deadline))["committedTs"])
    except PinionError as error:
        if error.kind != "rolledBack":
            raise
        return None

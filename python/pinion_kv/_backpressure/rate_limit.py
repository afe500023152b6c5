"""Names the user's limit when a call runs out of time behind calls that the limit holds back."""

from __future__ import annotations

import time

from .._calls.codes import RATE_LIMITED
from .._errors import PinionError, TimedOutError

# A call that a limit holds back is refused again within this time.
_RECENT_SECONDS = 2.0
_LATE = "the time ran out behind the client's other calls"


class RecentLimit:
    """A client's last refusal by its user's limit. Any thread may use it."""

    def __init__(self) -> None:
        self._last: tuple[float, str] | None = None

    def note(self, error: PinionError) -> None:
        if error.code == RATE_LIMITED and error.kind:
            self._last = (time.monotonic(), str(error))

    def is_recent(self) -> bool:
        last = self._last
        return last is not None and time.monotonic() - last[0] < _RECENT_SECONDS

    def late_in_queue(self, text: str = _LATE) -> TimedOutError:
        """Returns the error of a call whose time has run out in the client."""
        last = self._last
        if not last or time.monotonic() - last[0] >= _RECENT_SECONDS:
            return TimedOutError(text)
        error = TimedOutError(f"{text}: {last[1]}")
        error.code = RATE_LIMITED
        return error

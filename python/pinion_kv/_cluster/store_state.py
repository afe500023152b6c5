"""A client's stay at one store. All its channels to that store share it, on any thread."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TYPE_CHECKING

from .identity import Cluster

if TYPE_CHECKING:
    from .former_store import FormerStore
    from .health_check import RescueRequest

TIMEOUT = "a call was not answered in time"


class StoreState:
    """Whether new calls should go to another store, and why."""

    is_retired = False
    # The first failure, in words for a notice.
    failure = ""
    # Set while the client has left a healthy store, where earlier work may go on.
    former: FormerStore | None = None
    # The deadline of the latest call. It changes only while the client is in use.
    last_deadline = 0.0
    # Until this time `notLeader` does not retire the store, because the others have said it too.
    stays_until = 0.0
    # The same for a timeout, because the client has just left this store after one.
    patient_until = 0.0
    # Looks for a connection that serves. Without it, a silent channel closes.
    rescue: Callable[[RescueRequest], None] | None = None

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster

    def note_no_leader(self) -> None:
        if time.monotonic() >= self.stays_until:
            self.retire("the store has answered notLeader")

    def note_timeout(self) -> None:
        if time.monotonic() >= self.patient_until:
            self.retire(TIMEOUT)

    def retire(self, failure: str) -> None:
        self.failure = self.failure or failure
        self.former = None
        self.is_retired = True

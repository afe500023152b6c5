"""The cluster that a client stays in, and what must not cross into another one.

A request that continues earlier work has the id of that work's cluster as its `origin`. The codec
ignores this member. A channel checks it just before it sends the request.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Iterator

from .._errors import (
    InvalidArgumentError,
    LeaseEndedError,
    PinionError,
    StoreError,
    WatchLostError,
)
from .._rpc.wire import Struct

NOT_MATCH = "clusterNotMatch"
_ISSUED_MAX = 8192


class ClusterAwayError(StoreError):
    """Only other clusters have answered in time, but the client's own one may return."""

    kind = code = NOT_MATCH


class Cluster:
    """An `id` of 0 is unknown. Any thread may use the methods."""

    def __init__(
        self, cluster_id: int = 0, *, is_required: bool = False, may_follow: bool = False
    ) -> None:
        self.id = cluster_id
        # Whether the caller has named the id, so that a store must name it too.
        self.is_required = is_required
        # Whether the client moves to a cluster that has replaced this one.
        self.may_follow = may_follow
        # A store orders only the commits of one connection. So each commit names the latest one.
        self.latest_commit_ts = 0
        # Whether the client was in another cluster before. Only then a request needs a check.
        self.is_successor = False
        # The ids of leases and the timestamps that earlier clusters have given to the caller.
        self.lost: set[int] = set()
        self._issued: deque[int] = deque(maxlen=_ISSUED_MAX)

    @classmethod
    def parse(cls, text: str | None, may_follow: bool) -> Cluster:
        """Takes the arguments `cluster_id` and `follow_replaced_cluster` of a client."""
        if not isinstance(may_follow, bool):
            kind = type(may_follow).__name__
            raise TypeError(f"follow_replaced_cluster must be bool, not {kind}")
        if text is None:
            return cls(may_follow=may_follow)
        if may_follow:
            raise InvalidArgumentError("give either `cluster_id` or `follow_replaced_cluster`")
        if not isinstance(text, str):
            raise TypeError(f"cluster_id must be str, not {type(text).__name__}")
        if not re.fullmatch("[0-9a-fA-F]{16}", text):
            raise InvalidArgumentError(
                f"{text!r} is not a cluster's id: `pinion init` prints its 16 hexadecimal digits"
            )
        return cls(int(text, 16), is_required=True)

    def successor(self, cluster_id: int) -> Cluster:
        following = Cluster(cluster_id, may_follow=True)
        following.is_successor = True
        following.lost = self.lost.union(self._issued)
        return following

    def admits(self, cluster_id: int) -> bool:
        """Returns whether the client may use a store that names this id."""
        if self.id and cluster_id:
            return self.id == cluster_id
        return not self.is_required

    def mismatch(self, store: str, cluster_id: int) -> StoreError:
        """Returns the error for a store that this cluster does not admit."""
        found = f"cluster {cluster_id:016x}" if cluster_id else "an unknown cluster"
        error = not_match(f"{store}: the store belongs to {found}, not to {self.id:016x}")
        error._cluster_id = cluster_id
        return error

    def note_commit(self, commit_ts: int) -> int:
        """Returns its argument."""
        # Unlike a call of `max`, these lines do not let another thread in between.
        if commit_ts > self.latest_commit_ts:  # noqa: PLR1730
            self.latest_commit_ts = commit_ts
        return commit_ts

    def note_issued(self, number: int) -> int:
        """Remembers a lease's id or a timestamp that the caller may pass back, and returns it."""
        self._issued.append(number)
        self.lost.discard(number)
        return number

    def refusal(self, request: Struct) -> PinionError | None:
        """Returns an error if a request depends on an earlier cluster."""
        is_foreign = request.get("origin", 0) not in (0, self.id)
        if is_foreign or (request.get("readTs") or request.get("afterTs")) in self.lost:
            text = f"this began in another cluster, and the client has changed to {self.id:016x}"
            return WatchLostError(text) if "waitMs" in request else not_match(text)
        for lease in _leases(request):
            if lease in self.lost:
                return lost_lease(lease)
        return None


def not_match(message: str) -> StoreError:
    error = StoreError(message)
    error.kind = error.code = NOT_MATCH
    return error


def lost_lease(lease: int) -> LeaseEndedError:
    error = LeaseEndedError(f"lease {lease} belongs to a cluster that the client has left")
    error.lease = lease
    return error


def cluster_of(answer: Struct) -> Cluster:
    """Returns the cluster that has given an answer."""
    cluster: Cluster = answer["store_state"].cluster
    return cluster


def _leases(request: Struct) -> Iterator[int | None]:
    yield request.get("revoke") or request.get("describe")
    yield from request.get("keepAlive", ())
    line = request.get("line", {})
    yield from line.get("waiting", ())
    yield from line.get("leaving", ())
    for mutation in request.get("mutations", ()):
        yield mutation.get("demandLease") or mutation.get("putLeased", {}).get("lease")

"""The name by which any store can tell whether a transaction is committed."""

from __future__ import annotations

import re
from dataclasses import dataclass

from .._errors import InvalidArgumentError


@dataclass(frozen=True)
class TransactionName:
    """The start of one try, and a key that it changes. `str` gives text that `parse` reads."""

    start_ts: int
    key: bytes
    # The id of its cluster, if a transaction has made this name. It is no field.
    _origin = 0

    def __post_init__(self) -> None:
        if not (0 < self.start_ts < 2**64 and self.key):
            raise InvalidArgumentError("a transaction's name needs a timestamp and a key")

    def __str__(self) -> str:
        # With the key last, truncated text could name another key and get a wrong outcome.
        return f"{self.key.hex()}@{self.start_ts:020}"

    @classmethod
    def _of_cluster(cls, start_ts: int, key: bytes, cluster_id: int) -> TransactionName:
        name = cls(start_ts, key)
        object.__setattr__(name, "_origin", cluster_id)
        return name

    @classmethod
    def parse(cls, text: str) -> TransactionName:
        """Reads the text that `str` has made of a name."""
        if not (parts := re.fullmatch("((?:[0-9a-f]{2})+)@([0-9]{20})", text)):
            raise InvalidArgumentError(f"{text!r} is not the name of a transaction")
        return cls(int(parts[2]), bytes.fromhex(parts[1]))

"""The order in which a client tries endpoints. The methods run on the I/O thread.

A name's endpoints and the learned stores are ranked by rendezvous hashing with a random salt. So
clients spread, and a new or lost store moves only its own share of them.
"""

from __future__ import annotations

import contextlib
import hashlib
import operator
import os
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from .._errors import InvalidArgumentError
from .._rpc.wire import Struct
from .._transport.network import Endpoint

Address = tuple[str, int]


class Candidate(NamedTuple):
    """The endpoints of an address, or those whose rank has a relation to that of `pivot`."""

    address: Address
    pivot: Endpoint | None = None
    relation: Callable[[Any, Any], bool] = operator.eq

    @classmethod
    def of(
        cls, endpoint: Endpoint, relation: Callable[[Any, Any], bool] = operator.eq
    ) -> Candidate:
        return cls((endpoint.host, endpoint.port), endpoint, relation)


class EndpointOrder:
    """The given addresses, and the stores that the client has learned."""

    def __init__(self, addresses: str | Iterable[str]) -> None:
        listed = addresses.split(",") if isinstance(addresses, str) else addresses
        self._given = list(dict.fromkeys(map(parse, listed)))
        if not self._given:
            raise InvalidArgumentError("a client needs the address of at least one store")
        # By the ids of the stores, in the order of their ranks.
        self._learned: dict[int, Address] = {}
        # How many endpoints each given address had when it was last resolved.
        self._counts = dict.fromkeys(self._given, 1)
        self._salt = os.urandom(16)

    def count(self) -> int:
        """Returns about how many endpoints there are."""
        return sum(self._counts.values()) + len(self._learned)

    def learn(self, stores: list[Struct]) -> None:
        """Replaces the learned stores by these `StoreRecord`s."""
        self._learned = {}
        for store in sorted(stores, key=lambda each: self._rank(each["id"])):
            if not store["removed"] and store.get("addresses"):
                with contextlib.suppress(InvalidArgumentError):
                    self._learned[store["id"]] = parse(store["addresses"][0])

    def given_after(self, failed: Endpoint | None) -> list[Candidate]:
        """Returns all given endpoints: those after the failed one first, and that one last."""
        if not failed or (failed.host, failed.port) not in self._given:
            return list(map(Candidate, self._given))
        index = self._given.index((failed.host, failed.port))
        others = map(Candidate, self._given[index + 1 :] + self._given[:index])
        return [Candidate.of(failed, operator.gt), *others, Candidate.of(failed, operator.le)]

    def learned_after(self, failed_store: int) -> list[Candidate]:
        """Returns all learned stores: those after the failed one first, and that one last."""
        candidates = list(map(Candidate, self._learned.values()))
        if failed_store not in self._learned:
            return candidates
        start = list(self._learned).index(failed_store) + 1
        return candidates[start:] + candidates[:start]

    def before(self, endpoint: Endpoint, store: int) -> list[Candidate]:
        """Returns the endpoints that the client prefers to the one that it uses."""
        candidates: list[Candidate] = []
        used = (endpoint.host, endpoint.port)
        for learned_store, address in self._learned.items():
            if learned_store == store and (address == used or used not in self._given):
                return candidates
            # The client stays with its store if the learned address of that can be reached.
            candidates.append(Candidate(address))
            if learned_store == store:
                break
        for address in self._given:
            if address == used:
                return [*candidates, Candidate.of(endpoint, operator.lt)]
            candidates.append(Candidate(address))
        return candidates

    def select(self, candidate: Candidate, resolved: list[Endpoint]) -> list[Endpoint]:
        """Returns a candidate's part of its address's endpoints, in the order of their ranks."""

        def rank(endpoint: Endpoint) -> tuple[bool, bytes]:
            return endpoint.family != resolved[0].family, self._rank(endpoint.address[:2])

        if candidate.address in self._counts:
            self._counts[candidate.address] = len(resolved)
        ranked = sorted(resolved, key=rank)
        if not (pivot := candidate.pivot):
            return ranked
        return [each for each in ranked if candidate.relation(rank(each), rank(pivot))]

    def _rank(self, name: object) -> bytes:
        # The workers that a server forks share the salt, and must spread too.
        text = repr((os.getpid(), name))
        return hashlib.sha256(self._salt + text.encode()).digest()


def parse(address: str) -> Address:
    host, _, port = str(address).strip().rpartition(":")
    if not host or "/" in host or not port.isdecimal() or not 0 < int(port) < 2**16:
        raise InvalidArgumentError(f"{address!r} is not an address of the form HOST:PORT")
    return host.strip("[]"), int(port)

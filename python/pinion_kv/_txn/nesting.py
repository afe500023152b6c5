"""Finds out how many transactions wait for a new one, because their functions have started it.

Each depth has its own gate, so outer transactions cannot take the slots that their inner ones need.
"""

from __future__ import annotations

from contextvars import ContextVar

# Deeper transactions share their gate. Each of an endless chain of jobs may start the next.
_DEPTH_MAX = 8

_latest: ContextVar[Scope | None] = ContextVar("pinion_kv.scope", default=None)


class Scope:
    """The time in which `transact` runs a function. It begins with this object."""

    __slots__ = ("depth", "is_open", "outer")

    def __init__(self) -> None:
        # A task of the function may outlive the transaction, and keeps its scope. So a scope is
        # closed, and the variable is never reset.
        outer = _first_open(_latest.get())
        self.outer: Scope | None = outer
        # The number of transactions around this one.
        self.depth: int = min(outer.depth + 1, _DEPTH_MAX) if outer else 0
        self.is_open: bool = True
        _latest.set(self)

    def close(self) -> None:
        self.is_open = False
        # Otherwise a chain of jobs would keep all of its scopes.
        if self.outer:
            self.outer = _first_open(self.outer)


def is_nested() -> bool:
    """Returns whether the function of a transaction runs the caller."""
    return _first_open(_latest.get()) is not None


def _first_open(scope: Scope | None) -> Scope | None:
    while scope and not scope.is_open:
        scope = scope.outer
    return scope

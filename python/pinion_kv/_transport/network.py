"""The addresses of a name, and TCP connections to them."""

from __future__ import annotations

import asyncio
import codecs
import contextlib
import os
import socket
import weakref
from collections.abc import Callable
from typing import Any, NamedTuple

from .._runtime.native import original, start_thread

# Address translators forget a connection that is idle for 350 s. macOS has another name for the
# first option.
_KEEPALIVE = {"TCP_KEEPIDLE": 60, "TCP_KEEPALIVE": 60, "TCP_KEEPINTVL": 10, "TCP_KEEPCNT": 3}

_sockets: weakref.WeakSet[socket.socket] = weakref.WeakSet()
_reserved: weakref.WeakSet[socket.socket] = weakref.WeakSet()
_forks = 0


class _Socket(original("socket", "socket")):  # type: ignore[misc]
    """Closes itself without a warning: a client need not be closed, and a loop may end first."""

    def __del__(self) -> None:
        self.close()


# The resolver imports this codec. A fork during that import would leave it locked in the child.
codecs.lookup("idna")


class Endpoint(NamedTuple):
    """One of the addresses of a store's name."""

    host: str
    port: int
    family: socket.AddressFamily
    address: tuple[Any, ...]


async def resolve(host: str, port: int) -> list[Endpoint]:
    """Returns all addresses of a name, in the order that the system prefers."""
    look_up = original("socket", "getaddrinfo")
    try:
        found = look_up(host, port, 0, socket.SOCK_STREAM, 0, socket.AI_NUMERICHOST)
    except socket.gaierror:
        found = await _on_new_thread(lambda: look_up(host, port, 0, socket.SOCK_STREAM))
    return list(dict.fromkeys(Endpoint(host, port, each[0], each[4]) for each in found))


async def connect(endpoint: Endpoint) -> socket.socket:
    """Returns a connected socket that sends keepalives."""
    connected = _new_socket(endpoint.family)
    try:
        connected.setblocking(False)
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connected.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in _KEEPALIVE.items():
            if hasattr(socket, name):
                connected.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
        await asyncio.get_running_loop().sock_connect(connected, endpoint.address)
    except BaseException:
        connected.close()
        raise
    return connected


def reserve_in_children(watched: socket.socket) -> None:
    """Keeps forked children from reusing the descriptor of a socket that a caller's loop watches.

    A daemon may go on with that loop, which would then take a new socket for the old one.
    """
    _reserved.add(watched)


async def _on_new_thread(function: Callable[[], Any]) -> Any:
    """Replaces the loop's executor, which refuses work once the main thread has ended."""
    loop = asyncio.get_running_loop()
    outcomes: asyncio.Queue[Any] = asyncio.Queue()

    def run() -> None:
        try:
            outcome = function()
        except (OSError, UnicodeError) as error:
            outcome = error
        loop.call_soon_threadsafe(outcomes.put_nowait, outcome)

    start_thread(run)
    if isinstance(outcome := await outcomes.get(), Exception):
        raise outcome
    return outcome


def _new_socket(family: socket.AddressFamily) -> socket.socket:
    """Returns a socket that forked children do not keep open."""
    while True:
        forks = _forks
        new: socket.socket = _Socket(family, socket.SOCK_STREAM)
        _sockets.add(new)
        if forks == _forks:
            return new
        # The child may have inherited the socket before it was in the set.
        new.close()


def _count_fork() -> None:
    global _forks
    _forks += 1


def _close_inherited_sockets() -> None:
    """Lets a store see the death of the parent. Unlike `shutdown`, this sends nothing."""
    for inherited in list(_sockets):
        if inherited in _reserved and inherited.fileno() >= 0:
            with contextlib.suppress(OSError), open(os.devnull, "rb") as placeholder:
                os.dup2(placeholder.fileno(), inherited.fileno(), inheritable=False)
                inherited.detach()
        with contextlib.suppress(OSError):
            inherited.close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_parent=_count_fork, after_in_child=_close_inherited_sockets)

"""The addresses of a name, and TCP connections to them."""

from __future__ import annotations

import asyncio
import socket
from typing import Any, NamedTuple

# Address translators forget a connection that is idle for 350 s. macOS has another name for the
# first option.
_KEEPALIVE = {"TCP_KEEPIDLE": 60, "TCP_KEEPALIVE": 60, "TCP_KEEPINTVL": 10, "TCP_KEEPCNT": 3}


class Endpoint(NamedTuple):
    """One of the addresses of a store's name."""

    host: str
    port: int
    family: socket.AddressFamily
    address: tuple[Any, ...]


async def resolve(host: str, port: int) -> list[Endpoint]:
    """Returns all addresses of a name, in the order that the system prefers."""
    try:
        # The loop's resolver needs a thread, which an interpreter that is exiting does not start.
        found = socket.getaddrinfo(host, port, 0, socket.SOCK_STREAM, 0, socket.AI_NUMERICHOST)
    except socket.gaierror:
        found = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
    return list(dict.fromkeys(Endpoint(host, port, each[0], each[4]) for each in found))


async def connect(endpoint: Endpoint) -> socket.socket:
    """Returns a connected socket that sends keepalives."""
    # asyncio sets TCP_NODELAY only if the protocol is named.
    connected = socket.socket(endpoint.family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        connected.setblocking(False)
        connected.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in _KEEPALIVE.items():
            if hasattr(socket, name):
                connected.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
        await asyncio.get_running_loop().sock_connect(connected, endpoint.address)
    except BaseException:
        connected.close()
        raise
    return connected

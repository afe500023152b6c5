"""The helpers that several tests of the package share. tests/interop has the stores."""

from __future__ import annotations

import contextlib
import logging
import socket
import threading
import time
from collections.abc import Callable, Iterator

from cluster import wait_until
from proxy import Proxy, _copy

_POLL_SECONDS = 0.05


def has_channel(client):
    return any(each.is_usable() for each in client._stores.pool._channels)


def warm(client):
    """Makes calls until the blocking client has a connection for its caller."""
    wait_until(lambda: (client.get("k"), client._inner._stores.pool._idle)[1])
    return client


async def warm_async(client):
    while not has_channel(client):
        await client.get("k")
    await client.get("k")
    return client


class Balancer(Proxy):
    """It can refuse new connections, forget its present ones, and lead to another store."""

    is_down = False
    accepted = 0
    _forgotten = 0

    def open_count(self) -> int:
        return sum(each.fileno() >= 0 for each in self._sockets[::2])

    def forget(self) -> None:
        self._forgotten = self.accepted

    def lead_to(self, store: str) -> None:
        self._store = store.rsplit(":", 1)
        self.cut()

    def serve(self, client: socket.socket, store: socket.socket) -> None:
        self.accepted += 1
        number = self.accepted
        if self.is_down:
            client.close()
            store.close()
            return

        def answer(_: bytes) -> None:
            while number <= self._forgotten and client.fileno() >= 0:
                time.sleep(_POLL_SECONDS)

        for way in (client, store, self._record), (store, client, answer):
            threading.Thread(target=_copy, args=way, daemon=True).start()


class Notices(logging.Handler):
    def __init__(self) -> None:
        super().__init__()
        self.records: list[logging.LogRecord] = []
        self.react: Callable[[], object] = lambda: None

    def emit(self, record: logging.LogRecord) -> None:
        self.records.append(record)
        self.react()

    def kinds(self, about: str = "") -> list[str]:
        """Clients of earlier tests may still give notices, so a test can name its subject."""
        return [record.kind for record in self.records if about in record.getMessage()]


@contextlib.contextmanager
def listen() -> Iterator[Notices]:
    logger = logging.getLogger("pinion_kv")
    handler = Notices()
    logger.addHandler(handler)
    logger.setLevel(logging.INFO)
    try:
        yield handler
    finally:
        logger.setLevel(logging.NOTSET)
        logger.removeHandler(handler)

"""The world whose store seems to be of a release that the clients refuse."""

import contextlib
import os
import socket
import threading

import worlds
from cluster import output
from proxy import Proxy


class _AgingProxy(Proxy):
    def __init__(self, store: str, listen: tuple[str, int]) -> None:
        self._version = output(os.environ["PINION_SERVER"], "--version").split()[1].encode() + b"\0"
        super().__init__(store, listen)

    def serve(self, client: socket.socket, store: socket.socket) -> None:
        for way in (client, store), (store, client):
            threading.Thread(target=self._copy, args=way, daemon=True).start()

    def _copy(self, source: socket.socket, sink: socket.socket) -> None:
        old = b"0.5.0".ljust(len(self._version), b"\0")
        with source, contextlib.suppress(OSError):
            while data := source.recv(65536):
                self.requests.extend(data)
                sink.sendall(data.replace(self._version, old))
            sink.shutdown(socket.SHUT_WR)


class OldStore(worlds.Proxied):
    """One store behind a proxy that changes the version in its answers."""

    proxy_type = _AgingProxy

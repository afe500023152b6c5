"""A TCP proxy before a store, which holds back calls or answers, or cuts its connections."""

import contextlib
import socket
import threading


class Proxy:
    """`requests` has all bytes from clients. They pass while `calling` is set.

    Answers pass while `answering` is set.
    """

    def __init__(self, store, listen=("127.0.0.1", 0)):
        self.requests = bytearray()
        self.calling = threading.Event()
        self.calling.set()
        self.answering = threading.Event()
        self.answering.set()
        self._store = store.rsplit(":", 1)
        self._sockets = []
        self._listener = socket.create_server(listen)
        self.address = f"{listen[0]}:{self._listener.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    def cut(self):
        """Ends the present connections. New ones work."""
        sockets, self._sockets = self._sockets, []
        for end in sockets:
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
        self.calling.set()
        self.answering.set()

    def close(self):
        self._sockets.insert(0, self._listener)
        self.cut()

    def _record(self, data):
        self.requests.extend(data)
        self.calling.wait()

    def _accept(self):
        with self._listener, contextlib.suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                store = socket.create_connection(self._store)
                self._sockets += [client, store]
                self.serve(client, store)

    def serve(self, client, store):
        """Starts the threads of a new connection."""
        answers = (store, client, lambda _: self.answering.wait())
        for way in (client, store, self._record), answers:
            threading.Thread(target=_copy, args=way, daemon=True).start()


def _copy(source, sink, before_sending):
    with source, contextlib.suppress(OSError):
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(65536):
            before_sending(data)
            sink.sendall(data)
        sink.shutdown(socket.SHUT_WR)

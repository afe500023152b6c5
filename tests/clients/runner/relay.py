"""A network before a store, which is slow, forgets connections, or is partitioned."""

import contextlib
import queue
import socket
import threading
import time


class Relay:
    """`is_affected` gets the source of a connection, and says whether a partition holds it."""

    def __init__(self, listen, store, is_affected=lambda _: True):
        self.is_whole = threading.Event()
        self._store, self._is_affected = store, is_affected
        self._ends = []
        self.repair()
        self._listener = socket.create_server(listen, backlog=1024)
        _background(self._accept)

    def repair(self):
        self.answer_delay_seconds = 0
        # For the calls of each connection.
        self.bytes_per_second = float("inf")
        self._forgotten = set()
        self.is_whole.set()

    def forget(self):
        """The present connections stay open, and pass nothing. New ones work."""
        self._forgotten = set(self._ends)

    def cut(self):
        ends, self._ends = self._ends, []
        _shut(*ends)

    def close(self):
        _shut(self._listener)
        self.cut()
        self.repair()

    def _accept(self):
        with self._listener:
            while True:
                _background(self._serve, *self._listener.accept())

    def _serve(self, client, source):
        with client, socket.create_connection(self._store) as store:
            self._ends += [client, store]
            answers = _background(self._pass, store, client, source, True)
            with contextlib.suppress(OSError):
                self._pass(client, store, source, False)
            answers.join()

    def _pass(self, source, sink, origin, is_answer):
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        chunks = queue.SimpleQueue()
        _background(_read_all, source, chunks)
        try:
            for arrived, data in iter(chunks.get, None):
                if is_answer:
                    time.sleep(max(0, arrived + self.answer_delay_seconds - time.monotonic()))
                elif self.bytes_per_second < float("inf"):
                    time.sleep(len(data) / self.bytes_per_second)
                if not self.is_whole.is_set() and self._is_affected(origin):
                    self.is_whole.wait()
                if source not in self._forgotten:
                    sink.sendall(data)
        finally:
            if source not in self._forgotten:
                _shut(sink)


def _read_all(source, chunks):
    try:
        while data := source.recv(65536):
            chunks.put((time.monotonic(), data))
    finally:
        chunks.put(None)


def _shut(*ends):
    for end in ends:
        with contextlib.suppress(OSError):
            end.shutdown(socket.SHUT_RDWR)


def _background(function, *arguments):
    def run():
        with contextlib.suppress(OSError):
            function(*arguments)

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    return thread

"""A scripted store: a proxy that reads the messages of a real store, and changes chosen answers.

A connection belongs to a player from the first call that has the player's prefix. Every call goes
on to the store, so the state of the protocol stays real. If the script refuses a call, the store
gets a harmless one in its place.
"""

import contextlib
import re
import socket
import threading
import time
from collections import defaultdict
from dataclasses import dataclass

import answers
import wire
from proxy import Proxy
from schemas import FILES, RPC

_PREFIX = re.compile(rb"app/\d+-\w+/")
_BUSY_WORDS = b"busy"
_UNKNOWN_METHOD = 999


def _methods(interface, *names):
    """Maps the interface's id and a method's number to the schema of the method's results."""
    schema = interface.schema
    numbers = {name: schema.method_names.index(name) for name in names}
    return {(schema.node.id, numbers[it]): schema.methods[it].result_type for it in names}


_RAW = ("get", "put", "batch", "batchGet", "batchPut", "scan", "compareAndSwap", "each")
_TRANSACTION = FILES["txn"].Transaction
CALLS = {
    "raw": _methods(FILES["raw"].Raw, *_RAW),
    "commit": _methods(_TRANSACTION, "commit")
    | _methods(FILES["txn"].Txn, "commit")
    | _methods(FILES["txn"].TxnKv, "prewrite", "prewriteComputed", "each"),
    "read": _methods(_TRANSACTION, "get") | _methods(FILES["txn"].Txn, "get"),
    "lock": _methods(_TRANSACTION, "lock"),
    "upload": _methods(_TRANSACTION, "write") | _methods(FILES["txn"].Txn, "commit"),
    "watch": _methods(FILES["watch"].Watch, "next"),
}
((_, _ROLLBACK),) = _methods(_TRANSACTION, "rollback")
_LOCK_PARAMETERS = _TRANSACTION.schema.methods["lock"].param_type


class Script:
    """What one player's calls are answered with."""

    def __init__(self):
        self.count = 0
        # The connections that have carried these calls.
        self.carriers = set()
        self.fault = None
        self.has_met_busy = False
        self._calls, self._answer, self._is_repeated = {}, [], False
        self._held = []
        self._is_released = threading.Event()
        self._lock = threading.Lock()

    def set(self, calls, *answer):
        with self._lock:
            self._is_repeated = answer[-1] == "always"
            self._answer = answer[: len(answer) - self._is_repeated]
            self._calls = {} if answer == ("truly",) else CALLS[calls]
            self.count = 0
            self.carriers = set()
            self._is_released = threading.Event()

    def take(self, call, connection):
        """Returns what to do about a call, if it is scripted."""
        with self._lock:
            results = self._calls.get((call.interfaceId, call.methodId))
            if not results or (self.count and not self._is_repeated):
                return None
            self.carriers.add(connection)
            self.count += 1
            return Change(self._answer[0], self._answer[1:], results)

    def hold(self, send):
        """Keeps an answer until `release`."""
        with self._lock:
            if self._calls:
                self._held.append(send)
                return
        send()

    def wait(self):
        """Returns after `release`."""
        self._is_released.wait()

    def release(self):
        """Sends the held answers in their order, and ends the script."""
        with self._lock:
            self._calls = {}
            self._is_released.set()
            while self._held:
                self._held.pop(0)()


@dataclass
class Change:
    kind: str
    arguments: tuple
    results: object


class ScriptedStore(Proxy):
    """`requests` has the messages of all clients."""

    def __init__(self, store, listen):
        self._scripts = defaultdict(Script)
        self._lock = threading.Lock()
        super().__init__(store, listen)

    def script(self, prefix):
        with self._lock:
            return self._scripts[prefix]

    def serve(self, client, store):
        _Connection(self, client, store)


class _Connection:
    def __init__(self, proxy, client, store):
        self._proxy, self._client, self._store = proxy, client, store
        self._script = Script()
        # The questions whose `Return` the client has not got, each with its `Change` or None.
        self._questions = {}
        self._is_silent = False
        self._sending = threading.Lock()
        for way in (client, self._on_request), (store, self._on_answer):
            threading.Thread(target=self._read, args=way, daemon=True).start()

    def _read(self, source, handle):
        with source, contextlib.suppress(OSError), source.makefile("rb") as stream:
            source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            try:
                while data := wire.read_message(stream):
                    with RPC.Message.from_bytes(data) as message:
                        handle(data, message)
            finally:
                self._close()

    def _on_request(self, data, message):
        self._proxy.requests.extend(data)
        if prefix := _PREFIX.search(data):
            self._script = self._proxy.script(prefix[0])
        if message.which() == "call":
            question = message.call.questionId
            if question in self._questions:
                self._script.fault = f"the client has used question {question} before its Return"
            change = self._questions[question] = self._script.take(message.call, self)
            if change and change.kind == "drop":
                self._close()
                return
            if change and change.kind == "wait":
                # A store reads no further message while one waits for its memory.
                self._script.wait()
                self._questions[question] = None
            if change and change.kind == "long-queue":
                lock = message.call.params.content.as_struct(_LOCK_PARAMETERS)
                change.arguments = (lock.keys[0],)
            if change and change.kind in answers.REFUSALS:
                data = _harmless(message)
        self._store.sendall(data)

    def _on_answer(self, data, message):
        if message.which() != "return":
            self._send(data)
            return
        question = getattr(message, "return").answerId
        change = self._questions.get(question)
        self._script.has_met_busy |= _BUSY_WORDS in data
        if not change:
            self._send(data, question)
        elif change.kind == "hold":
            self._script.hold(lambda: self._send(data, question))
        else:
            reply = answers.change(change.kind, change.arguments, question, change.results, data)
            self._send(reply.data, question, reply.piece_bytes)
            self._is_silent |= reply.then == "silence"
            if reply.then == "close":
                self._close()

    def _send(self, data, question=None, piece_bytes=0):
        with self._sending, contextlib.suppress(OSError):
            if not self._is_silent:
                self._questions.pop(question, None)
                while 0 < piece_bytes < len(data):
                    self._client.sendall(data[:piece_bytes])
                    data = data[piece_bytes:]
                    time.sleep(0.001)
                self._client.sendall(data)

    def _close(self):
        for end in self._client, self._store:
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)


def _harmless(message):
    """A commit becomes a rollback, because a real refusal also ends the transaction."""
    copy = message.as_builder()
    is_commit = copy.call.interfaceId == _TRANSACTION.schema.node.id
    copy.call.methodId = _ROLLBACK if is_commit else _UNKNOWN_METHOD
    return copy.to_bytes()

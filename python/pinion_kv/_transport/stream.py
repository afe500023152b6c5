"""A socket that never blocks, with or without TLS. One thread at a time may use it."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
from collections import deque

from .._runtime.native import SocketWaiter

# Python allocates so much for each read, so a large size pays only while the reads are large.
_READ_BYTES_MIN = 32 << 10
_READ_BYTES_MAX = 1 << 20


class Stream:
    """Its methods raise no errors of the connection. They keep the first one in `failure`."""

    def __init__(self, connected: socket.socket) -> None:
        self.socket = connected
        self.wait = SocketWaiter(connected).wait
        self.failure: OSError | None = None
        # Whether TLS has ended. The socket may stay open and silent.
        self.has_ended = False
        self.unsent: deque[bytes | memoryview] = deque()
        # Whether another `receive` is worth its cost without a wait.
        self.may_have_more = False
        self._read_bytes = _READ_BYTES_MIN
        self._tls: _Tls | None = None

    async def start_tls(self, context: ssl.SSLContext, host: str) -> bytes:
        """Returns the store's certificate, or raises an `OSError`."""
        self._tls = _Tls(context, host)
        return await self._tls.shake_hands(self.socket)

    def send(self, data: bytes) -> None:
        """Sends as much as the socket takes. `flush` sends the rest."""
        self.unsent.append(self._tls.encrypt(data) if self._tls else data)
        self.flush()

    def flush(self) -> None:
        try:
            while self.unsent:
                data = self.unsent[0]
                if (sent := self.socket.send(data)) < len(data):
                    self.unsent[0] = memoryview(data)[sent:]
                    return
                self.unsent.popleft()
        except BlockingIOError:
            pass
        except OSError as error:
            self._fail(error)

    def receive(self) -> bytes | None:
        """Returns the next bytes, or None if the socket has none. TLS may make them empty."""
        try:
            data = self.socket.recv(self._read_bytes)
        except BlockingIOError:
            return None
        except OSError as error:
            self._fail(error)
            return None
        if not data:
            self.failure = self.failure or ConnectionResetError()
            return None
        self.may_have_more = is_large = len(data) >= _READ_BYTES_MIN
        self._read_bytes = min(2 * len(data), _READ_BYTES_MAX) if is_large else _READ_BYTES_MIN
        if not self._tls:
            return data
        data, failure = self._tls.decrypt(data)
        if failure:
            # An alert says more than the reset that a send has met.
            self.failure = failure
            self.has_ended = True
        return data

    def shut_down(self) -> None:
        """Ends the connection, and wakes the thread that uses it. Any thread may call this."""
        with contextlib.suppress(OSError):
            self.socket.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self.unsent.clear()
        self.socket.close()

    def _fail(self, error: OSError) -> None:
        # A signal handler may have raised this, for example as a `TimeoutError`.
        if error.errno is None:
            raise error
        self.failure = self.failure or error.with_traceback(None)


class _Tls:
    def __init__(self, context: ssl.SSLContext, host: str) -> None:
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._session = context.wrap_bio(self._incoming, self._outgoing, server_hostname=host)

    async def shake_hands(self, connected: socket.socket) -> bytes:
        loop = asyncio.get_running_loop()
        while not self._try_handshake(connected):
            await loop.sock_sendall(connected, self._outgoing.read())
            if not (data := await loop.sock_recv(connected, _READ_BYTES_MIN)):
                raise ConnectionResetError("the store has closed the connection")
            self._incoming.write(data)
        await loop.sock_sendall(connected, self._outgoing.read())
        return self._session.getpeercert(binary_form=True) or b""

    def encrypt(self, data: bytes) -> bytes:
        rest = memoryview(data)
        while rest:
            rest = rest[self._session.write(rest) :]
        return self._outgoing.read()

    def decrypt(self, data: bytes) -> tuple[bytes, OSError | None]:
        """Returns the text of all whole records, and the failure that has followed them."""
        self._incoming.write(data)
        parts: list[bytes] = []
        failure: OSError | None = None
        try:
            while not failure and (self._incoming.pending or self._session.pending()):
                parts.append(self._session.read(_READ_BYTES_MIN))
                if not parts[-1]:
                    failure = ConnectionResetError()
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLError as error:
            failure = error.with_traceback(None)
        return b"".join(parts), failure

    def _try_handshake(self, connected: socket.socket) -> bool:
        try:
            self._session.do_handshake()
        except ssl.SSLWantReadError:
            return False
        except ssl.SSLError:
            # The alert tells the store's log why the client has left.
            with contextlib.suppress(OSError):
                connected.send(self._outgoing.read())
            raise
        return True

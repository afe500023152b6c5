"""Threads of the operating system and waits, also under gevent and while the interpreter exits.

The I/O thread is such a thread. A greenlet cannot replace it: heartbeats would stop while the
application computes, and a forked child would go on running its parent's loop.
"""

from __future__ import annotations

import functools
import os
import select
import socket
import sys
from collections import deque
from collections.abc import Callable
from typing import Any

_WAIT_SECONDS_MAX = 3600.0

_unstarted: deque[Callable[[], None]] = deque()


def original(module: str, name: str) -> Any:
    """Returns a member of an imported standard module, without gevent's patches."""
    if "gevent.monkey" in sys.modules and (monkey := _gevent_patches(module)):
        return monkey.get_original(module, name)
    return getattr(sys.modules[module], name)


def thread_id() -> int:
    return int(original("_thread", "get_ident")())


def start_thread(function: Callable[[], None]) -> None:
    """Starts a daemon thread, or raises an `OSError`. Unlike `threading`, this takes no lock."""
    try:
        original("_thread", "start_new_thread")(function, ())
    except RuntimeError as error:
        # Python 3.12 refuses new threads in `atexit` handlers, although old ones still run.
        if sys.version_info[:2] != (3, 12) or os.name != "posix":
            raise OSError(str(error)) from None
        _start_posix_thread(function)


def new_event() -> tuple[Callable[[], object], Callable[[float], bool]]:
    """Returns `wake`, which any thread may call once, and `wait(seconds)` for this thread."""
    if _is_greenlet():
        event = __import__("gevent.event").event.Event()
        loop = sys.modules["gevent"].get_hub().loop
        return functools.partial(loop.run_callback_threadsafe, event.set), event.wait
    lock = original("_thread", "allocate_lock")()
    lock.acquire()
    return lock.release, functools.partial(lock.acquire, True)


class SocketWaiter:
    """Lets one thread or greenlet at a time wait for a socket."""

    def __init__(self, connected: socket.socket) -> None:
        self._socket = connected
        # Unlike `select`, `poll` takes descriptors above 1,023. Windows and eventlet lack it.
        self._poll = original("select", "poll")() if hasattr(select, "poll") else None
        if self._poll:
            self._poll.register(connected, select.POLLIN)

    def wait(self, seconds: float, to_write: bool = False) -> bool:
        """Returns whether the socket can be read or, with `to_write`, written within the time."""
        if not 0 <= seconds <= _WAIT_SECONDS_MAX:
            seconds = min(max(seconds, 0), _WAIT_SECONDS_MAX)
        if seconds and "gevent.monkey" in sys.modules and _is_greenlet():
            wait = __import__("gevent.select").select.select
        elif not self._poll:
            wait = original("select", "select")
        elif to_write:
            poll = original("select", "poll")()
            poll.register(self._socket, select.POLLIN | select.POLLOUT)
            return bool(poll.poll(seconds * 1000))
        else:
            return bool(self._poll.poll(seconds * 1000))
        return any(wait([self._socket], [self._socket] if to_write else [], [], seconds))


def _is_greenlet() -> bool:
    """Returns whether the caller should let other greenlets run while it waits."""
    if any(map(_gevent_patches, ("socket", "threading"))):
        gevent = sys.modules["gevent"]
        # Signal handlers and finalizers may run in the hub, which cannot yield to other greenlets.
        return gevent.get_hub() is not gevent.getcurrent()
    return False


def _gevent_patches(module: str) -> Any:
    """Returns `gevent.monkey` if it has patched a module."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey if module in getattr(monkey, "saved", ()) else None


def _start_posix_thread(function: Callable[[], None]) -> None:
    import ctypes

    library, thread = ctypes.CDLL(None), ctypes.c_void_p()
    _unstarted.append(function)
    if code := library.pthread_create(ctypes.byref(thread), None, _entry_point(), None):
        _unstarted.pop()
        raise OSError(code, "cannot start a thread")
    library.pthread_detach(thread)


@functools.cache
def _entry_point() -> object:
    """Returns the C function that all POSIX threads begin with. It must outlive them."""
    import ctypes

    return ctypes.CFUNCTYPE(ctypes.c_void_p, ctypes.c_void_p)(lambda _: _unstarted.popleft()())

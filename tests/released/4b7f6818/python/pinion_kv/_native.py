"""Threads of the operating system, also under gevent and while the interpreter exits.

pycapnp keeps its event loop in such a thread. A greenlet cannot replace it: a forked child would
go on running its parent's loop.
"""

from __future__ import annotations

import functools
import os
import sys
from collections import deque
from collections.abc import Callable
from typing import Any

_unstarted: deque[Callable[[], None]] = deque()


def original(module: str, name: str) -> Any:
    """Returns a member of an imported standard module, without gevent's patches."""
    if monkey := _gevent_patches(module):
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
    if _gevent_patches("socket") or _gevent_patches("threading"):
        gevent = sys.modules["gevent"]
        # Signal handlers and finalizers may run in the hub, which cannot yield to other greenlets.
        if (hub := gevent.get_hub()) is not gevent.getcurrent():
            event = __import__("gevent.event").event.Event()
            return functools.partial(hub.loop.run_callback_threadsafe, event.set), event.wait
    lock = original("_thread", "allocate_lock")()
    lock.acquire()
    return lock.release, functools.partial(lock.acquire, True)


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

"""Finds the TCP connections of a process, for IPv4."""

import contextlib
import os
import socket
import struct
from pathlib import Path

_ESTABLISHED = "01"


def connections_of(pid):
    """Returns the local and the remote address of each, as HOST:PORT."""
    files = set()
    with contextlib.suppress(OSError):
        for file in Path(f"/proc/{pid}/fd").iterdir():
            with contextlib.suppress(OSError):
                files.add(os.readlink(file))
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    own = [row for row in rows if row[3] == _ESTABLISHED and f"socket:[{row[9]}]" in files]
    return {(_address(row[1]), _address(row[2])) for row in own}


def _address(text):
    host, port = (int(part, 16) for part in text.split(":"))
    return f"{socket.inet_ntoa(struct.pack('=I', host))}:{port}"

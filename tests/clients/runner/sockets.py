"""Finds the TCP connections of a process, for IPv4, by sock_diag(7).

/proc/net/tcp also lists the closed connections of all other tests, and takes seconds to read.
"""

import contextlib
import os
import socket
import struct
from pathlib import Path

_NETLINK_SOCK_DIAG, _SOCK_DIAG_BY_FAMILY = 4, 20
_REQUEST, _DUMP = 0x1, 0x300
_ESTABLISHED = 1 << 1
_HEADER = struct.Struct("=IHHII")
_NO_COOKIE = b"\xff" * 8
_ANY = ("0.0.0.0", 0)


def remotes_of(pid):
    """The remote address of each connection, as HOST:PORT."""
    files = _files_of(pid)
    return [remote for remote, file in _ask(_REQUEST | _DUMP, _ANY, _ANY) if file in files]


def has_connection(pid, local, remote):
    return any(file in _files_of(pid) for _, file in _ask(_REQUEST, local, remote))


def _files_of(pid):
    files = set()
    with contextlib.suppress(OSError):
        for file in Path(f"/proc/{pid}/fd").iterdir():
            with contextlib.suppress(OSError):
                files.add(os.readlink(file))
    return files


def _ask(flags, local, remote):
    """Yields the remote address of each socket in the answer, and its name among open files."""
    ends = struct.pack("!HH", local[1], remote[1])
    ends += b"".join(socket.inet_aton(host).ljust(16, b"\0") for host, _ in (local, remote))
    request = struct.pack("=BBxxI", socket.AF_INET, socket.IPPROTO_TCP, _ESTABLISHED)
    request += ends + bytes(4) + _NO_COOKIE
    header = _HEADER.pack(_HEADER.size + len(request), _SOCK_DIAG_BY_FAMILY, flags, 0, 0)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_SOCK_DIAG) as kernel:
        kernel.send(header + request)
        while True:
            data, at = kernel.recv(1 << 16), 0
            while at < len(data):
                size, kind, *_ = _HEADER.unpack_from(data, at)
                if kind != _SOCK_DIAG_BY_FAMILY:
                    return
                port, host = struct.unpack_from("!6xH16x4s", data, at + _HEADER.size)
                (inode,) = struct.unpack_from("=68xI", data, at + _HEADER.size)
                yield f"{socket.inet_ntoa(host)}:{port}", f"socket:[{inode}]"
                at += size
            if not flags & _DUMP:
                return

"""Runs programs under a seccomp profile in Docker's format, and names the calls that it refuses.

A filter binds one thread and its children. So a thread of the tests loads it, and starts the
programs. The kernel passes each refused call to a listener, which runs this file as a program: it
prints the call, and answers with the profile's error.
"""

import contextlib
import ctypes
import fcntl
import json
import os
import struct
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pyseccomp

COMPARISONS = {"SCMP_CMP_EQ": pyseccomp.EQ, "SCMP_CMP_MASKED_EQ": pyseccomp.MASKED_EQ}
# From linux/prctl.h and linux/seccomp.h.
PR_SET_NO_NEW_PRIVS = 38
SET_MODE_FILTER, NEW_LISTENER = 1, 8
RECEIVE, SEND = 0xC0502100, 0xC0182101
NOTIFICATION, RESPONSE = struct.Struct("QIIi60x"), struct.Struct("QqiI")
INSTRUCTION_BYTES = 8


class Confinement(contextlib.ExitStack):
    def __init__(self, path):
        super().__init__()
        profile = json.loads(path.read_text())
        self._thread = self.enter_context(ThreadPoolExecutor(1))
        self._log = self.enter_context(tempfile.TemporaryFile("a+"))  # noqa: SIM115
        descriptor = self.call(load, compile_filter(profile))
        command = [sys.executable, __file__, str(descriptor), str(profile["defaultErrnoRet"])]
        listener = subprocess.Popen(command, stdout=self._log, pass_fds=[descriptor])
        os.close(descriptor)
        self.enter_context(listener)
        self.callback(listener.kill)

    def call(self, function, *arguments, **options):
        """Calls a function under the profile, which the processes that it starts inherit."""
        return self._thread.submit(function, *arguments, **options).result()

    def refused(self):
        """Each call that was refused so far, with the name of a thread that has made it."""
        self._log.seek(0)
        return dict(line.split(" ", 1) for line in self._log.read().splitlines())


def compile_filter(profile):
    assert profile["defaultAction"] == "SCMP_ACT_ERRNO"
    rules = pyseccomp.SyscallFilter(pyseccomp.NOTIFY)
    # The profile refuses this call on purpose: it cannot see the flags.
    rules.add_rule(pyseccomp.ERRNO(profile["defaultErrnoRet"]), "clone3")
    for group in profile["syscalls"]:
        if group["action"] == "SCMP_ACT_ERRNO":
            # The listener gives the same answer, and reports the call.
            assert group["errnoRet"] == profile["defaultErrnoRet"]
            continue
        assert group["action"] == "SCMP_ACT_ALLOW"
        for name in group["names"]:
            rules.add_rule(pyseccomp.ALLOW, name, *conditions(group))
    with tempfile.TemporaryFile() as file:
        rules.export_bpf(file)
        file.seek(0)
        return file.read()


def conditions(group):
    return [
        pyseccomp.Arg(it["index"], COMPARISONS[it["op"]], it["value"], it.get("valueTwo", 0))
        for it in group.get("args", [])
    ]


def load(code):
    """Loads a filter into this thread, and returns the descriptor for its listener."""
    library = ctypes.CDLL(None, use_errno=True)
    instructions = ctypes.create_string_buffer(code)
    program = struct.pack("HP", len(code) // INSTRUCTION_BYTES, ctypes.addressof(instructions))
    assert library.prctl(PR_SET_NO_NEW_PRIVS, *map(ctypes.c_ulong, (1, 0, 0, 0))) == 0
    seccomp = pyseccomp.resolve_syscall(pyseccomp.Arch.NATIVE, "seccomp")
    descriptor = library.syscall(seccomp, SET_MODE_FILTER, NEW_LISTENER, program)
    assert descriptor >= 0, os.strerror(ctypes.get_errno())
    return descriptor


def listen(descriptor, error):
    while True:
        # The caller may be killed at any time.
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            received = fcntl.ioctl(descriptor, RECEIVE, bytes(NOTIFICATION.size))
            request, thread, _, number = NOTIFICATION.unpack(received)
            call = pyseccomp.resolve_syscall(pyseccomp.Arch.NATIVE, number).decode()
            print(call, Path(f"/proc/{thread}/comm").read_text().strip(), flush=True)
            fcntl.ioctl(descriptor, SEND, RESPONSE.pack(request, 0, -error, 0))


if __name__ == "__main__":
    listen(*map(int, sys.argv[1:]))

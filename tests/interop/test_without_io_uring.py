"""The demo, the command line and the package under a seccomp filter like Docker's default one."""

import os
import subprocess
import sys

from cluster import PATIENCE_SECONDS, output
from launcher import read_address
from suite import ROOT

FILTER_AND_EXEC = """
import errno, os, sys, pyseccomp
rules = pyseccomp.SyscallFilter(pyseccomp.ALLOW)
for call in "io_uring_setup", "io_uring_enter", "io_uring_register":
    rules.add_rule(pyseccomp.ERRNO(errno.EPERM), call)
rules.load()
os.execv(sys.argv[1], sys.argv[1:])
"""
FILTERED = [sys.executable, "-c", FILTER_AND_EXEC]


def test_a_demo_serves_the_command_line_and_the_package(tmp_path):
    pinion = [*FILTERED, os.environ["PINION_SERVER"]]
    env = {**os.environ, "TMPDIR": str(tmp_path), "PYTHONPATH": str(ROOT / "python")}

    def example(name, address):
        return output(*FILTERED, sys.executable, ROOT / "examples/python" / name, address, env=env)

    command = [*pinion, "demo", "--stores", "3", "--cores", "1"]
    with (tmp_path / "log").open("w") as log:
        demo = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True, env=env)
    with demo:
        try:
            first, second, third = (read_address(demo) for _ in range(3))
            wait = ["--timeout", PATIENCE_SECONDS, "status", "--wait"]
            output(*pinion, "cluster", "--connect", third, *wait)
            assert example("greeting.py", second).startswith("b'hello'\n")
            assert output(*pinion, "raw", "--connect", third, "get", "greeting/fr") == "salut\n"
            output(*pinion, "txn", "--connect", first, "put", "account/alice", "50")
            assert example("transfer.py", third) == "alice has 40, bob has 110\n"
            demo.terminate()
            assert demo.wait(PATIENCE_SECONDS) == 0
        finally:
            demo.kill()
    assert "falling back to portable I/O" in (tmp_path / "log").read_text()

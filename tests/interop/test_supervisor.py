"""The tests' children have default signals, however the tests were started."""

import signal
import subprocess
import sys


def test_a_child_has_default_signals():
    status = subprocess.check_output(["cat", "/proc/self/status"], text=True)
    fields = dict(line.split(":", 1) for line in status.splitlines())
    # The C library keeps the signals 32 and 33 for itself.
    assert [int(fields[name], 16) & ~(3 << 31) for name in ("SigIgn", "SigBlk")] == [0, 0]


def test_also_if_the_tests_ignore_and_block_signals():
    def inherit():
        for number in (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT):
            signal.signal(number, signal.SIG_IGN)
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM, signal.SIGUSR1])

    test = f"{__file__}::test_a_child_has_default_signals"
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", test]
    subprocess.run(command, preexec_fn=inherit, check=True)

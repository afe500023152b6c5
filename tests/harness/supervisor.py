"""A plugin of pytest that gives the tests' children default signals and an empty mask.

src/supervisor/signals.rs does the same for the tests in Rust, and says how it works.
"""

import signal

LEFT_TO_DEFAULT = {
    signal.SIGCHLD,
    signal.SIGBUS,
    signal.SIGFPE,
    signal.SIGILL,
    signal.SIGSEGV,
    signal.SIGTTIN,
    signal.SIGTTOU,
}
# Python ignores these itself, and `subprocess` resets them.
IGNORED_BY_PYTHON = {signal.SIGPIPE, signal.SIGXFSZ}


def pytest_configure() -> None:
    """Leaves no inherited signal ignored or blocked. The tests still survive such a signal."""
    blocked = signal.pthread_sigmask(signal.SIG_BLOCK, [])
    for number in signal.valid_signals() - IGNORED_BY_PYTHON:
        is_ignored = signal.getsignal(number) == signal.SIG_IGN
        if number in LEFT_TO_DEFAULT:
            if is_ignored:
                signal.signal(number, signal.SIG_DFL)
        elif is_ignored or number in blocked:
            signal.signal(number, lambda *_: None)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, blocked)

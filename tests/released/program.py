"""The program under test, which PINION_SERVER names: its commands and its stores."""

import os
import subprocess
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
from launcher import Server

RELEASES = Path(__file__).resolve().parent
ROOT = RELEASES.parents[1]
SCHEMAS = ROOT / "capnp/schema"
PINION = Path(os.environ["PINION_SERVER"]).resolve()
ENVIRONMENT = {name: text for name, text in os.environ.items() if not name.startswith("PINION_")}
PATIENCE_SECONDS = 120


def run(*arguments, stdin="", cwd=None):
    """Runs a command to its end."""
    return subprocess.run(
        [PINION, *arguments],
        input=stdin,
        cwd=cwd,
        env=ENVIRONMENT,
        capture_output=True,
        text=True,
        timeout=PATIENCE_SECONDS,
        check=False,
    )


def printed(*arguments):
    """The output of a command that must succeed."""
    result = run(*arguments)
    assert result.returncode == 0, f"{arguments}: {result.stderr}"
    return result.stdout


def wait_for(what, look):
    """The first true value that `look` returns."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not (found := look()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.05)
    return found


class Store:
    """A store on a free port. It founds a cluster unless it joins that of another store."""

    def __init__(self, directory, *flags, join=None):
        if join:
            flags += ("--join", join.address)
        else:
            printed("init", "--data-dir", directory)
        flags += ("--memory", "256M")
        self.log = directory.with_suffix(".log")
        self.process = Server(PINION, directory, self.log, *flags, env=ENVIRONMENT)
        self.address = self.process.address

    def kill(self):
        self.process.kill()
        self.process.wait()

    def __enter__(self):
        return self

    def __exit__(self, error, *_):
        self.kill()
        if error:
            print(self.log.read_text())

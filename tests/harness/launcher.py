"""Starts real stores for the tests in Python."""

import subprocess
from pathlib import Path
from typing import Any, Union

Word = Union[str, Path]


class Server(subprocess.Popen):
    """A ready store of one core on a free port. The end of a `with` block kills it."""

    def __init__(self, program: Word, data: Word, log: Path, *flags: Word, **options: Any) -> None:
        command = [program, "server", "--data-dir", data]
        command += [] if "--listen" in flags else ["--listen", "127.0.0.1:0"]
        command += ["--cores", "1", "--cpus", "none", *flags]
        with log.open("w") as file:
            super().__init__(command, stdout=subprocess.PIPE, stderr=file, text=True, **options)
        try:
            self.address = read_address(self)
        except BaseException:
            self.__exit__(None, None, None)
            print(log.read_text())
            raise

    def __exit__(self, *error: object) -> None:
        self.kill()
        super().__exit__(*error)


def read_address(server: subprocess.Popen) -> str:
    """Waits for the line that a store prints when it serves."""
    line = server.stdout.readline()
    assert line.startswith("ready store="), f"the store did not start: {line!r}"
    return dict(field.split("=") for field in line.split()[1:])["listen"]

"""Three real stores, whose raw and transactional keys are each in four regions."""

import contextlib
import json
import os
import subprocess
import time

from launcher import Server

PATIENCE_SECONDS = 60


def output(*command, **options):
    """Runs a program that must succeed, and returns what it has printed."""
    words = [str(word) for word in command]
    return subprocess.check_output(words, text=True, timeout=2 * PATIENCE_SECONDS, **options)


def wait_until(holds):
    end = time.monotonic() + PATIENCE_SECONDS
    while not holds():
        assert time.monotonic() < end, "the condition did not come true"
        time.sleep(0.02)


class Cluster(contextlib.ExitStack):
    """Store n has `addresses[n - 1]` and `servers[n - 1]`, and logs to `directory`/n.log.

    Each store gets the `flags` of `pinion server`.
    """

    def __init__(self, directory, stores=3, flags=()):
        super().__init__()
        self._directory, self._flags = directory, ["--memory", "1G", *flags]
        self.program = os.environ["PINION_SERVER"]
        self.addresses, self.servers = [], []
        try:
            output(self.program, "init", "--data-dir", directory / "1")
            for number in range(1, stores + 1):
                self._start(directory / str(number))
            if stores > 2:
                self._spread_regions()
        except BaseException:
            self.close()
            raise

    def command(self, *words):
        """Runs `pinion cluster`."""
        options = ["--connect", ",".join(self.addresses), "--timeout", PATIENCE_SECONDS]
        return output(self.program, "cluster", *options, "--output", "json", *words)

    def regions(self):
        return [json.loads(line) for line in self.command("regions").splitlines()]

    def restart(self, number):
        """Starts a store that has ended, at the address that it had."""
        data, address = self._directory / str(number), self.addresses[number - 1]
        flags = [*self._flags, "--listen", address]
        server = Server(self.program, data, data.with_suffix(".log"), *flags)
        self.servers[number - 1] = self.enter_context(server)

    def _start(self, data):
        join = ["--join", self.addresses[0]] if self.addresses else []
        server = Server(self.program, data, data.with_suffix(".log"), *self._flags, *join)
        self.servers.append(self.enter_context(server))
        self.addresses.append(server.address)

    def _spread_regions(self):
        self.command("status", "--wait")
        self.command("balance", "off")
        self.command("split", "h", "p", "x")
        self.command("split", "--txn", "account/b", "p", "x")
        self.command("status", "--wait")
        for index, region in enumerate(self.regions()):
            self.command("transfer-leader", region["id"], index % len(self.servers) + 1)

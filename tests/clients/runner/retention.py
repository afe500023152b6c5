"""The world in which old versions go soon."""

import json
import os
import subprocess
import time

from cluster import PATIENCE_SECONDS, wait_until
from secure import Home
from worlds import World

RETENTION_SECONDS = 10
# Each look at the safe points starts a command.
LOOK_EVERY_SECONDS = 0.5
COMMANDS = ["txn scan --prefix app/", "export txn - --format tsv --no-header --prefix app/"]


class ShortRetention(World):
    """Three secure stores with the shortest retention. The first one leads all regions."""

    def found(self, directory):
        home = self._home = self.enter_context(Home(directory, os.environ["PINION_SERVER"]))
        (home / "short.toml").write_text(f"txn.retention_seconds = {RETENTION_SECONDS}\n")
        home.run("init --secure --data-dir 1")
        self._first = home.start("1", "--config", "short.toml")
        for name, token in zip("23", home.run("token create --join --count 2").split()):
            home.start(name, "--config", "short.toml", "--join-token", token)
        home.run("cluster balance off")
        home.run("cluster status --wait")
        for region in home.regions():
            if region["leader_store"] != 1:
                home.run(f"cluster transfer-leader {region['id']} 1")
        self.stores = home.addresses
        self._add_user("commands", "--read app/")

    def credentials(self, certs, token):
        return self._home / certs, token

    def variants(self, language):
        """The blocking client of Python plays too."""
        return [[], ["blocking"]] if language.name == "python" else [[]]

    def step_login(self, player, *settings):
        """Connects as a new user, who may only write the player's prefix."""
        self._add_user(_user(player), f"--write {player.prefix.decode()}")
        answer = player.step_connect(f"certs={_user(player)}", *settings)
        assert answer == ["ok"], answer

    def step_holds(self, player):
        return [self._holds(_user(player))]

    def all_begin(self):
        """Starts commands whose output nobody reads, and notes the time."""
        self._expected = self._home.run(COMMANDS[0])
        env = {"PINION_CERTS": "commands", "PINION_TIMEOUT": f"{PATIENCE_SECONDS}s"}
        env["PINION_CONNECT"] = ",".join(self.stores)
        options = {"cwd": self._home.path, "env": env, "stdout": subprocess.PIPE, "text": True}
        self._commands = []
        for line in COMMANDS:
            command = subprocess.Popen([self._home.program, *line.split()], pipesize=1, **options)
            self._commands.append(self.enter_context(command))
            self.callback(command.kill)
        wait_until(lambda: self._holds("commands") == len(COMMANDS))
        self._begun = time.monotonic()
        self._last_held_ts = int(self._home.run("txn timestamp").split()[0])

    def all_crash(self):
        self._first.kill()

    def all_outlast(self, retentions):
        """Waits until so many retentions have passed since `begin`, and ends the commands."""
        time.sleep(max(0, self._begun + int(retentions) * RETENTION_SECONDS - time.monotonic()))
        wait_until(self._is_collected_up_to_the_holds)
        assert self._holds("commands") == len(COMMANDS)
        for command in self._commands:
            printed, _ = command.communicate(timeout=2 * PATIENCE_SECONDS)
            is_same = printed == self._expected
            assert command.returncode == 0 and is_same, command.args
        assert self._holds("commands") == 0

    def all_collected(self):
        """Waits until the GC safe point has passed all snapshots from before `begin`."""
        wait_until(lambda: self._safe_points(LOOK_EVERY_SECONDS)["snapshots"] > self._last_held_ts)

    def _is_collected_up_to_the_holds(self):
        points = self._safe_points()
        return points["snapshots"] == points["holders"][0]["timestamp"]

    def _add_user(self, name, rights):
        self._home.run(f"user add {name} {rights}")
        self._home.run(f"cert client {name} --out {name}")
        self._home.wait_until_known(name)

    def _safe_points(self, after_seconds=0):
        time.sleep(after_seconds)
        return json.loads(self._home.run("txn safe-point --output json"))

    def _holds(self, user):
        return sum(it["holds"] for it in self._safe_points()["holders"] if it["user"] == user)


def _user(player):
    return player.prefix.decode().split("/")[1]

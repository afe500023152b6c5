"""Every command under packaging/docker/seccomp.json.

The profile must refuse no call at all, even one whose error the program hides.
"""

import contextlib
import json
import os
import pty
import re
import select
import shlex
import signal
import subprocess
import sys
import termios
from subprocess import PIPE

from bucket import Bucket
from cluster import PATIENCE_SECONDS, output, wait_until
from confinement import Confinement
from launcher import Server, read_address
from suite import ROOT

PROFILE = ROOT / "packaging/docker/seccomp.json"
KEY_FILE = ROOT / "tests/fixtures/backup-1-encrypted.key"
# A job that uses the shell's own commands, pipes, and the usual tools.
SCRIPT = "echo $PINION_FENCE > fence; cat fence | sort > sorted; sleep 0 & wait; rm sorted"
TOOLS = "timeout 60 cp -p fence copy; mv copy moved; mkfifo pipe; ls -l; tar cf all moved; times"
PRINT_SIGNALS = f"""
from signal import *
pthread_sigmask(SIG_BLOCK, [SIGUSR1, SIGTERM])
print("ready")
while arrival := sigtimedwait([SIGUSR1, SIGTERM], {PATIENCE_SECONDS}):
    print(Signals(arrival.si_signo).name)
    if arrival.si_signo == SIGTERM:
        raise SystemExit(9)
"""


class Tour(contextlib.ExitStack):
    """Runs commands under a profile in one folder, and remembers their words."""

    def __init__(self, home, profile):
        super().__init__()
        self.home, self.program = home, os.environ["PINION_SERVER"]
        self.confinement = self.enter_context(Confinement(profile))
        self.env = {"PATH": os.environ["PATH"], "HOME": str(home), "TMPDIR": str(home)}
        self.env |= {"PINION_TIMEOUT": f"{PATIENCE_SECONDS}s", "TERM": "xterm"}
        self.lines = []

    def start(self, line, **options):
        self.lines.append(line)
        command = [self.program, *shlex.split(line)]
        options = {"stdin": PIPE, "stdout": PIPE, "text": True, **options}
        call = self.confinement.call
        process = call(subprocess.Popen, command, cwd=self.home, env=self.env, **options)
        self.enter_context(process)
        self.callback(process.kill)
        return process

    def run(self, line, stdin="", status=0):
        process = self.start(line)
        printed, _ = process.communicate(stdin, timeout=2 * PATIENCE_SECONDS)
        statuses = status if isinstance(status, tuple) else (status,)
        assert process.returncode in statuses, f"{line}: refused {self.confinement.refused()}"
        return printed

    def run_all(self, *lines):
        for line in lines:
            self.run(line)

    def field(self, line, name):
        return json.loads(self.run(f"{line} --output json").splitlines()[-1])[name]

    def serve(self, name, *flags):
        self.lines.append("server")
        arguments = self.program, name, self.home / f"{name}.log", "--memory", "256M", *flags
        return self.enter_context(self.confinement.call(Server, *arguments, cwd=self.home, env={}))

    def has_run(self, command):
        lines = (re.sub(r"^inspect \S+", "inspect", line) for line in self.lines)
        return any(f"{line} ".startswith(f"{command} ") for line in lines)


def subcommands():
    """The script of completions names them all, with those that the help hides."""
    script = output(os.environ["PINION_SERVER"], "completions", "bash")
    names = {"pinion": []}
    for parent, word, name in re.findall(r' (\w+),([\w-]+)\)\n +cmd="(\w+)"', script):
        names[name] = [*names[parent], word]
    commands = {" ".join(words) for words in names.values() if words and "help" not in words}
    assert {"lock", "cluster rules set"} <= commands
    return commands


def stop(process):
    process.terminate()
    assert process.wait(PATIENCE_SECONDS) == 0


def use_no_store(tour):
    tour.run_all("config print", "config check --data-dir checked", "completions zsh", "man")
    demo = tour.start("demo --cores 1 --memory 256M --port 0")
    read_address(demo)
    stop(demo)
    small = "--cores 1 --memory 256M --records 20 --operations 20 --reports ."
    tour.run_all(f"bench raw {small} --name own", "report own own --reports . --name both")


def start_cluster(tour):
    """Two stores with TLS. The first has io_uring where the machine allows it."""
    tour.run("init --secure --data-dir 1")
    first = tour.serve("1", "--status", "127.0.0.1:0")
    # A name makes the C library's resolver run.
    by_name = first.address.replace("127.0.0.1", "localhost")
    tour.env |= {"PINION_CONNECT": by_name, "PINION_CERTS": "pinion-admin"}
    tour.run_all("cluster balance off", "cluster rules set all --raw --replicas 2")
    token = tour.run("token create --join").strip()
    second = tour.serve("2", "--io", "portable", "--join", first.address, "--join-token", token)
    return first, second


def use_keys(tour):
    for mode in ("raw", "txn"):
        for line in ["put k v", "get k", "cas k w --expect v", "scan", "delete x"]:
            tour.run(f"{mode} {line}")
        tour.run_all(f"{mode} delete-range --prefix x", f"export {mode} {mode}.csv")
        tour.run(f"import {mode} {mode}.csv --existing keep")
    tour.run("raw batch-put -", "a\t1\n")
    tour.run("txn run -", "put\ta\t1\n")
    tour.run("shell", "get k\n")
    now = tour.run("txn timestamp").strip()
    tour.run_all("txn add n 1", "txn max n 2", "txn min n 1", "txn append s x", "txn history k")
    tour.run_all("raw ttl k", "txn locks", "txn resolve", "txn safe-point")
    tour.run(f"txn outcome {now} k")
    tour.run(f"watch n --txn --after {now} --limit 1 --position-file position")
    tour.run("bench txn --workload load --records 20 --reports none")


def use_terminal(tour, line, prompt, keys):
    ours, its = pty.openpty()
    tour.callback(os.close, ours)
    tour.callback(os.close, its)
    subprocess.run(["stty", "rows", "40", "cols", "120"], stdin=its, check=True)
    process = tour.start(line, stdin=its, stdout=its)
    screen = bytearray()

    def read():
        while select.select([ours], [], [], 0)[0]:
            screen.extend(os.read(ours, 1 << 16))
        return screen

    wait_until(lambda: prompt in read() and not termios.tcgetattr(its)[3] & termios.ICANON)
    os.write(ours, keys)
    wait_until(lambda: read() and process.poll() is not None)
    assert process.returncode == 0


def use_leases(tour):
    lease = tour.run("lease grant 1h").strip()
    tour.run_all(f"txn put held 1 --lease {lease}", f"lease proclaim {lease} held 2")
    tour.run_all("lease leader held", "lease list", f"lease show {lease}")
    tour.run(f"lease keep-alive {lease} --once")
    tour.run("lock held --wait 0 -- true", status=4)
    tour.run(f"lease revoke {lease}")
    tour.run(f"lock job -- sh -ec '{SCRIPT}; exit 7'", status=7)


def signal_a_job(tour):
    """The command gets a signal once, whether it was sent to `pinion lock` or to its group."""
    job = shlex.join([sys.executable, "-uc", PRINT_SIGNALS])
    holder = tour.start(f"lock job --wait {PATIENCE_SECONDS}s -- {job}", start_new_session=True)
    assert holder.stdout.readline() == "ready\n"
    for send in (os.kill, os.killpg):
        send(holder.pid, signal.SIGUSR1)
        assert holder.stdout.readline() == "SIGUSR1\n"
    waiter = tour.start("lock job -- true")
    wait_until(lambda: len(tour.run("lease list --output json").splitlines()) == 2)
    waiter.terminate()
    assert waiter.wait(PATIENCE_SECONDS) == -signal.SIGTERM
    holder.terminate()
    assert holder.wait(PATIENCE_SECONDS) == 9
    assert holder.stdout.read() == "SIGTERM\n"


def back_up(tour):
    bucket = tour.enter_context(Bucket())
    tour.env |= bucket.environment
    for place in (f"backups --key-file {shlex.quote(str(KEY_FILE))}", "s3://bucket/shop"):
        tour.run(f"backup create {place}")
        tour.run_all(f"backup list {place}", f"backup verify {place}")
        tour.run(f"backup prune {place} --keep 1")
    follower = tour.start("backup follow s3://bucket/shop --every 50ms")
    wait_until(lambda: any(key.endswith((".changes", ".none")) for key in bucket.objects.copy()))
    stop(follower)
    for mode in ("raw", "txn"):
        tour.run(f"{mode} delete-range a zz")
    tour.run_all("restore s3://bucket/shop --until latest", "backup abandon-restore")


def administer_users(tour):
    tour.run_all("role set readers --read a", "user add app --write app/", "role list")
    tour.run_all("user set app --role readers", "user list", "user whoami", "token list")
    tour.run_all("user limit app --calls 1k", "quota set app --prefix app/ --size 1G")
    tour.run_all("quota list", "quota remove app")
    tour.run(f"token revoke {tour.field('token create app', 'id')}")
    tour.run_all("cert client app --out app", "cert monitor monitor --out monitor")
    # In a data directory, the folder gets that directory's owner.
    (tour.home / "9").mkdir()
    tour.run_all("cert store 9 --out 9/certs", "cert show 9/certs")
    tour.run("cert admin second --out second")
    tour.run("cert allow app")
    tour.run_all("cert revoke app/tls.crt", "user remove app", "role remove readers")
    tour.run_all("cert authority new --replaces pinion-admin", "cert trust second --certs new")


def administer_cluster(tour):
    def cluster(*lines):
        tour.run_all(*(f"cluster {line}" for line in lines))

    cluster("split m")
    cluster("split --txn m", "status --wait", "stores", "regions", "operators", "tso", "hot")
    cluster("contention")
    left, right = (tour.field(f"cluster region {key}", "id") for key in "az")
    cluster(f"merge {left} {right}", f"explain {left}", "scatter --dry-run", "scrub 1", "recover")
    cluster(f"transfer-leader {left} 1", f"move-core {left} 1 0 --dry-run")
    cluster(f"remove-peer {left} 2 --dry-run", "cancel-drain 2", "labels 1 zone=a", "usage")
    # There is no third store, and no operator. These commands ask the cluster before they fail.
    lines = [f"add-peer {left} 3", f"move-peer {left} 1 3", "drain 2", "remove 2", "remove-store 3"]
    for line in [*lines, "cancel 999"]:
        tour.run(f"cluster {line}", status=3)
    cluster("settings", "clients")
    tour.run("cluster clients close --name nobody", status=1)
    for line in ["cluster reload", "config reload --data-dir 1"]:
        # The stores have no file.
        tour.run(line, status=2)
    cluster("config set store_down_after 1h", "config unset store_down_after")
    cluster("rules remove all", "balance on")


def test_every_command_works_under_the_profile(tmp_path):
    with Tour(tmp_path, PROFILE) as tour:
        use_no_store(tour)
        stores = start_cluster(tour)
        for part in (use_keys, use_leases, signal_a_job, back_up):
            part(tour)
        use_terminal(tour, "shell", b">", b"exit\r")
        use_terminal(tour, "top", b"store", b"q")
        administer_users(tour)
        administer_cluster(tour)
        tour.run(f"lock job -- sh -ec '{TOOLS}'")
        for store in stores:
            stop(store)
        for line in ["log", "manifest", "tables", "key k", "verify"]:
            tour.run(f"inspect 1 {line}")
        # A store of a cluster may have writes that it does not know to be committed.
        tour.run("salvage 1 salvaged", status=(0, 1))
        refused = tour.confinement.refused()
    assert not [command for command in subcommands() if not tour.has_run(command)]
    assert not refused


def test_a_refused_call_is_reported_although_the_program_hides_it():
    hides = "import contextlib, os\nwith contextlib.suppress(OSError): os.pidfd_open(os.getpid())"
    with Confinement(PROFILE) as confinement:
        confinement.call(output, sys.executable, "-c", hides)
        assert list(confinement.refused()) == ["pidfd_open"]

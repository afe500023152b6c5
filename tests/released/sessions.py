"""Runs the commands as a script would, and notes exit codes, JSON fields and plain output.

The lists of earlier releases quote these command lines: add lines, and change none.
"""

import contextlib
import json
import shlex
import struct
import subprocess
import sys

from program import ROOT, SCHEMAS, Store, run, wait_for

TYPES = {bool: "boolean", int: "number", float: "number", str: "string"}
TYPES |= {list: "array", dict: "object"}
# Timing or the machine decides whether these are null or empty, so only their presence is noted.
UNSTEADY = {"leader_store", "learners", "operator", "peers_pending", "shortages"}
UNSTEADY |= {"processor", "system"}


def fields(value, path=""):
    """Each path into a JSON value, with its type unless it is null."""
    if path.rpartition(".")[2] in UNSTEADY or value is None:
        yield from [] if path.endswith("[]") else [path]
        return
    if path:
        yield f"{path} {TYPES[type(value)]}"
    if isinstance(value, dict):
        for name, inner in value.items():
            yield from fields(inner, f"{path}.{name}")
    elif isinstance(value, list):
        for inner in value:
            yield from fields(inner, f"{path}[]")


class Session:
    """Command lines may have {names}, for the values that differ from run to run."""

    def __init__(self, home, store=None):
        self.home = home
        self.connect = ["--connect", store.address] if store else []
        self.names = {}
        self.facts = set()

    def run(self, line, stdin=""):
        result = run(
            *shlex.split(line.format(**self.names)), *self.connect, stdin=stdin, cwd=self.home
        )
        if result.returncode:
            print(f"{line}: exit {result.returncode} {result.stderr.splitlines()[:1]}")
        return result

    def plain(self, line, stdin=""):
        """Notes the exact output of a command."""
        result = self.run(line, stdin)
        self.facts.add(f"{line}: exit {result.returncode} prints {result.stdout!r}")

    def json(self, line, until=None):
        """Notes the JSON fields of a command, once its objects meet the condition `until`."""

        def look():
            result = self.run(f"{line} --output json")
            objects = [json.loads(text) for text in result.stdout.splitlines()]
            return (not until or (objects and until(objects))) and (result.returncode, objects)

        code, objects = wait_for(line, look)
        self.facts.add(f"{line}: exit {code}")
        for found in objects:
            self.note(f"{line} ({found['kind']})" if "kind" in found else line, found)
        return objects

    def note(self, source, value):
        self.facts.update(f"{source}: {field}" for field in fields(value))


def use_keys(session):
    session.plain("raw batch-put -", "a\t1\nb\\x00\t\\xff\n")
    session.plain("txn run -", "absent\ta\nput\ta\t1\nput\tb\\x00\t\\xff\ndelete\tc\n")
    session.plain("txn run - --hex", "exists\t61\nequals\t61\t31\n")
    both = ["put k v", "get k", "get 6b --hex", "get none", "cas k v --expect v"]
    both += ["cas k w --absent", "scan --start a --end z --limit 9", "delete k", "get", "get ''"]
    raw = ["ttl a", "scan --reverse --keys-only", "put t v --ttl 1h --cf lock", "delete-range x y"]
    for mode, lines in [("raw", both + raw), ("txn", both)]:
        for line in lines:
            session.json(f"{mode} {line}")
            session.plain(f"{mode} {line}")
    session.json("raw ttl t --cf lock")
    session.json("txn history k")


def use_locks(session, store):
    session.names["now"] = session.json("txn timestamp")[0]["timestamp"]
    session.plain("txn get a --at {now}")
    session.json("txn safe-point --hold backup --for 1h")
    session.json("txn safe-point --release backup")
    leave_locks = [sys.executable, ROOT / "xtask/src/fixture/locks.py", SCHEMAS, "k", store.address]
    subprocess.run(leave_locks, check=True)
    session.names |= {lock["key"]: lock["start_ts"] for lock in session.json("txn locks")}
    session.json("txn outcome {k-half-2} k-half-1")
    session.json("txn outcome {k-abandoned-1} k-abandoned-1")
    session.json("txn resolve")


def single_store(home):
    """`raw`, `txn`, `region`, `bench` and `report`."""
    with Store(home / "store") as store:
        session = Session(home, store)
        use_keys(session)
        use_locks(session, store)
        session.json("region list")
        session.names["small"] = "--records 20 --connections 1 --reports ."
        session.json("bench raw {small} --name one --workload get --rate 50,100 --duration 2s")
        session.json("bench txn {small} --name two --workload load")
        session.json("region split m")
    session.connect = []
    session.json("report one two --reports . --name both")
    for name in ("one", "both"):
        session.facts.update(f"report {name}: file {path.name}" for path in (home / name).iterdir())
        session.note(f"report {name}", json.loads((home / name / "summary.json").read_text()))
    return session.facts


def cluster(home):
    """`cluster`, from the first store to the loss of a majority."""
    with contextlib.ExitStack() as running:
        first = running.enter_context(Store(home / "1"))
        session = Session(home, first)
        session.json("cluster balance off")
        others = [running.enter_context(Store(home / name, join=first)) for name in "23"]
        settle(session)
        look_at_cluster(session)
        change_settings(session)
        with Store(home / "4", join=first):
            move_replicas(session)
        for store in others:
            store.kill()
        # The first store may not have learned that the fourth was removed.
        lost = session.json("cluster recover")[0]["stores_that_do_not"]
        session.names["lost"] = ",".join(map(str, lost))
        session.json("cluster recover --lost {lost} --yes")
    return session.facts


def settle(session):
    def is_settled(found):
        status = found[0]
        return status["well"] and status["stores_that_may_be_lost"] and not status["operators"]

    session.json("cluster status", until=is_settled)


def look_at_cluster(session):
    session.names["region"] = session.json("cluster region k")[0]["id"]
    for line in ["stores", "regions", "explain {region}", "cancel {region}", "drain 3"]:
        session.json(f"cluster {line}")
    session.json("cluster operators --ended", until=len)
    session.json("cluster tso", until=lambda found: found[0]["clocks"])
    session.plain("cluster cancel-drain 3 --output plain")
    session.json("cluster split m --dry-run")
    session.json("cluster split m")
    settle(session)
    session.json("cluster scatter --dry-run")


def preview_and_run(session, *lines):
    for line in lines:
        session.json(f"cluster {line} --dry-run")
        session.json(f"cluster {line}")


def change_settings(session):
    for setting in session.json("cluster config"):
        session.facts.add(f"cluster config: {setting['name']} = {setting['default']}")
    for store in "123":
        session.names["store"] = store
        preview_and_run(session, "labels {store} zone={store} disk=ssd")
    session.names["rule"] = "--replicas 3 --voters 3 --apart-by zone --on disk=ssd"
    preview_and_run(session, "rules set all {rule} --leaders-on disk=ssd")
    session.json("cluster rules")
    preview_and_run(session, "rules remove all", "balance off --for 1h")
    preview_and_run(session, "config set store_down_after 1h", "config unset store_down_after")


def move_replicas(session):
    session.json("cluster explain {region}", until=lambda found: found[0]["stores"])
    settle(session)
    preview_and_run(session, "move-peer {region} 3 4")
    settle(session)
    preview_and_run(session, "transfer-leader {region} 2", "cancel-drain 4", "drain 4")
    settle(session)
    session.json("cluster add-peer {region} 4 --dry-run")
    session.json("cluster remove-peer {region} 3 --dry-run")
    session.json("cluster remove-store 4 --dry-run")
    preview_and_run(session, "remove 4")


def stopped_store(home):
    """`inspect`, on a fixture, which has every kind of record."""
    unpack(ROOT / "tests/fixtures/before-scheduler.fixture", home)
    session = Session(home)
    for line in ["", "log", "manifest", "tables", "key a-20", "key brief", "key none", "verify"]:
        session.json(f"inspect 1 {line}".strip())
    for table in home.glob("2/regions/*/*"):
        with table.open("r+b") as file:
            file.write(b"damage" * 10)
    session.json("inspect 2 verify")
    return session.facts


def unpack(fixture, home):
    """docs/formats.md describes the format."""
    end, folder, file = range(3)
    with fixture.open("rb") as packed:

        def number(code):
            return struct.unpack(code, packed.read(struct.calcsize(code)))[0]

        def path():
            return home / packed.read(number("<I")).decode()

        packed.seek(12)
        while (kind := number("B")) != end:
            target = path()
            if kind == folder:
                target.mkdir()
            elif kind == file:
                length = number("<Q")
                with target.open("wb") as content:
                    for _ in range(number("<I")):
                        content.seek(64 * number("<I"))
                        content.write(packed.read(64))
                    content.truncate(length)
            else:
                target.write_bytes(path().read_bytes())

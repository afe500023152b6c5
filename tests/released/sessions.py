"""Runs the commands as a script would, and notes exit codes, JSON fields and plain output.

The lists of earlier releases quote these command lines: add lines, and change none.
"""

import contextlib
import json
import shlex
import shutil
import struct
import subprocess
import sys
from pathlib import Path

from program import ENVIRONMENT, PINION, ROOT, SCHEMAS, Store, printed, run, wait_for

TYPES = {bool: "boolean", int: "number", float: "number", str: "string"}
TYPES |= {list: "array", dict: "object"}
# Timing or the machine decides whether these are null or empty, so only their presence is noted.
UNSTEADY = {"leader_store", "learners", "operator", "peers_pending", "shortages"}
UNSTEADY |= {"processor", "system"}
# The same in the views of the load.
UNSTEADY_LOAD = {"busy", "columns", "hot_key", "hot_key_percent", "kinds", "latency_us"}
UNSTEADY_LOAD |= {"clients", "load", "notices", "operators", "rate", "scheduler", "timeline"}
# The same in the reports of benchmarks.
UNSTEADY_BENCH = {"filesystem", "high", "low", "marks", "missing", "slow_spans", "warnings"}
UNSTEADY_BENCH |= {"read_size_bytes", "stores_side.stores", "throughout", "zipf_exponent"}


def fields(value, path="", unsteady=UNSTEADY):
    """Each path into a JSON value, with its type unless it is null."""
    if any(path.endswith(f".{name}") for name in unsteady) or value is None:
        yield from [] if path.endswith("[]") else [path]
        return
    if path:
        yield f"{path} {TYPES[type(value)]}"
    if isinstance(value, dict):
        for name, inner in value.items():
            yield from fields(inner, f"{path}.{name}", unsteady)
    elif isinstance(value, list):
        for inner in value:
            yield from fields(inner, f"{path}[]", unsteady)


class Session:
    """Command lines may have {names}, for the values that differ from run to run."""

    def __init__(self, home, store=None):
        self.home = home
        self.connect = ["--connect", store.address] if store else []
        self.names = {}
        self.facts = set()
        self.unsteady = UNSTEADY

    def run(self, line, stdin=""):
        words = shlex.split(line.format(**self.names))
        # The words after `--` belong to another program.
        end = words.index("--") if "--" in words else len(words)
        result = run(*words[:end], *self.connect, *words[end:], stdin=stdin, cwd=self.home)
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
        self.facts.update(f"{source}: {field}" for field in fields(value, "", self.unsteady))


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
    leave_locks = [sys.executable, ROOT / "xtask/src/fixture/locks.py", SCHEMAS, "k", "0"]
    subprocess.run([*leave_locks, store.address], check=True)
    session.names |= {lock["key"]: lock["start_ts"] for lock in session.json("txn locks")}
    session.json("txn outcome {k-half-2} k-half-1")
    session.json("txn outcome {k-abandoned-1} k-abandoned-1")
    session.json("txn resolve")


def measure(session: Session, store: Store) -> None:
    """Workloads from files, the search for a rate, rounds and comparisons."""
    (session.home / "mix.toml").write_text('ttl = "1h"\n[mix]\nread = 50\nupdate = 50\n')
    (session.home / "ycsb").write_text("readproportion=0.5\nupdateproportion=0.5\n")
    (session.home / "trace").write_text("0.000 update a 10 60\n0.001 read a 10\n")
    session.names["baseline"] = store.address
    session.names["rounds"] = "--workload get --rate 200 --rounds 2 --duration 200ms"
    for line in [
        "{small} --workload-file mix.toml --operations 100",
        "{small} --workload-file ycsb --operations 100",
        "--reports none --trace trace --speed max --key-prefix traced/",
        "{small} --workload get --find-rate max<1us --duration 100ms",
        "{small} {rounds}",
        "{small} {rounds} --against {baseline} --margin 100000%",
    ]:
        session.json(f"bench raw {line}")


def add_up(session: Session) -> None:
    """A copy with another seed stands for a run at the same time."""
    summary = shutil.copytree(session.home / "one", session.home / "twin") / "summary.json"
    summary.write_text(json.dumps(json.loads(summary.read_text()) | {"seed": 12345}))
    session.json("report one twin --sum --reports . --name sum")


def single_store(home):
    """`raw`, `txn`, `region`, `bench` and `report`."""
    with Store(home / "store") as store:
        session = Session(home, store)
        use_keys(session)
        use_locks(session, store)
        session.json("region list")
        session.unsteady = UNSTEADY | UNSTEADY_BENCH
        session.names["small"] = "--records 20 --connections 1 --reports ."
        session.json("bench raw {small} --name one --workload get --rate 50,100 --duration 2s")
        session.json("bench txn {small} --name two --workload load")
        session.json("region split m")
        measure(session, store)
    session.connect = []
    add_up(session)
    session.json("report one two --reports . --name both")
    for name in ("one", "both"):
        session.facts.update(f"report {name}: file {path.name}" for path in (home / name).iterdir())
        if name == "both":
            # A comparison of these two runs always warns.
            session.unsteady = session.unsteady - {"warnings"} | {"runs[].warnings"}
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


def has_ended_operator(session):
    """Causes one if there is none: a new leader of the system region knows no earlier ones."""
    if session.run("cluster operators --ended --output json").stdout:
        return True
    regions = session.run("cluster regions --output json").stdout.splitlines()
    coordinator = json.loads(regions[0])["leader_store"] if regions else None
    other = 3 if coordinator == 2 else 2
    session.run(f"cluster transfer-leader {{region}} {other}")
    session.run(f"cluster drain {other} --allow-partial")
    session.run(f"cluster cancel-drain {other}")
    return False


def look_at_cluster(session):
    session.names["region"] = session.json("cluster region k")[0]["id"]
    for line in ["stores", "regions", "explain {region}", "cancel {region}", "drain 3"]:
        session.json(f"cluster {line}")
    wait_for("an ended operator", lambda: has_ended_operator(session))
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


def data(home):
    """Computed changes, `shell`, `watch`, `export`, `import`, `backup` and `restore`."""
    with Store(home / "store") as store, Store(home / "new") as new:
        session = Session(home, store)
        compute(session)
        use_shell(session)
        export_and_import(session)
        watch(session)
        back_up(session)
        session.json("restore backups")
        session.connect = ["--connect", new.address]
        session.json("restore backups --until latest")
        session.plain("txn scan")
        session.json("backup abandon-restore")
        session.json("backup prune backups --keep 1 --no-verify")
        for flag in ("--escapes", "--no-escapes"):
            session.plain(f"raw batch-put - {flag}", f"cell{flag}\t\\x41\n")
            session.plain(f"raw get cell{flag} --exact")
        session.plain("txn scan --prefix s --keys-only")
        session.json("txn scan --prefix s --keys-only")
        encrypt(session)
        import_files_of_other_programs(session)
    return session.facts


def encrypt(session: Session) -> None:
    session.names["key"] = shlex.quote(str(ROOT / "tests/fixtures/backup-1-encrypted.key"))
    for line in ["backup create", "backup list", "backup verify"]:
        session.json(f"{line} encrypted --key-file {{key}}")
    session.json("backup list encrypted")
    session.json("backup verify encrypted")


def import_files_of_other_programs(session: Session) -> None:
    files = {
        "documents.jsonl": '{"key": "i/document", "value": {"list": [1]}}\n',
        "excel.csv": "sep=;\nkey; value\ni/excel;2\n",
        "pandas.csv": ",key,value\n0,i/pandas,3\n",
    }
    for name, content in files.items():
        (session.home / name).write_text(content)
        session.json(f"import raw {name}")
    session.plain("raw scan --prefix i/")
    (session.home / "orders.jsonl").write_text('{"id": "order/1", "total": 5}\n')
    session.json("import raw orders.jsonl --key-field id --low-priority")
    session.plain("raw scan --prefix order/")


def compute(session):
    session.plain("raw batch-put - --separator , --header --quotes", 'key,value\na,"1,2"\nb,=3\n')
    session.plain("txn run -", "add\tn\t5\nmax\tn\t6\nmin\tn\t4\nappend\ts\tx\nput\tx\t1\n")
    lines = ["add n -1", "add n 9 --max 5", "add s 1", "append s y", "max n 7", "min n 6"]
    lines += ["get n --replica", "scan --reverse", "delete-range --prefix x"]
    for line in lines:
        session.plain(f"txn {line}")
        session.json(f"txn {line}")
    for line in ["txn get s --exact", "raw get a --exact", "raw scan --prefix b"]:
        session.plain(line)


def use_shell(session):
    scripts = {
        "reads": "get n\nget none\nraw get a\nscan --prefix s # comment\nexit\n",
        "rolls-back": "begin --pessimistic\nlock n\nput n 'a b\\x00'\nget n\nrollback\nget n\n",
        "fails": "cas n 1 --absent\n",
        "unfinished": "begin\n",
        "commits": "begin --serializable\ncheck s\nadd n 1\ndelete x\ncommit\n",
    }
    for name, script in scripts.items():
        (session.home / name).write_text(script)
        session.json(f"shell {name}")
    session.plain("shell", scripts["reads"])
    session.plain("shell rolls-back")


def export_and_import(session):
    for mode in ("raw", "txn"):
        session.plain(f"{mode} put odd -", '"\\\t\n')
        for flags in ("jsonl", "csv", "tsv --no-header", "csv --hex"):
            session.plain(f"export {mode} - --format {flags}")
        session.json(f"export {mode} {mode}.csv")
        session.json(f"export {mode} {mode}.csv --prefix exists")
        session.json(f"import {mode} {mode}.csv --existing keep")
        session.plain(f"import {mode} -", "no JSON\n")
    session.plain("raw put t v --ttl 1h")
    exported = session.run("export raw - --prefix t --with-ttl").stdout
    session.note("export raw --with-ttl", json.loads(exported))


def watch(session):
    raw = "watch --prefix w --position-file"
    for file in ("plain", "json"):
        session.plain(f"{raw} {file} --limit 0")
    session.names["before"] = session.json("txn timestamp")[0]["timestamp"]
    for line in ["raw put w 1 --ttl 1h", "raw delete w", "raw delete-range --prefix w"]:
        session.plain(line)
    session.plain(f"{raw} plain --limit 3")
    session.json(f"{raw} json --limit 3")
    session.plain("watch other --position-file plain")
    session.plain("txn put w 1")
    session.json("watch w --txn --marks --after {before} --limit 1")


def back_up(session):
    session.json("backup create backups")
    follow = "backup follow backups --every 100ms"
    command = [PINION, *follow.split(), "--output", "json", *session.connect]
    follower = subprocess.Popen(command, cwd=session.home, env=ENVIRONMENT, stdout=subprocess.PIPE)
    try:
        session.json("backup create backups --incremental")
        session.json("backup list backups", until=lambda found: found[-1]["changes_until"])
    finally:
        follower.terminate()
    session.note(follow, json.loads(follower.communicate()[0]))
    session.facts.add(f"{follow}: exit {follower.returncode}")
    session.json("backup verify backups")
    session.json("backup verify nowhere")
    session.json("backup create backups --fresh")
    session.json("backup prune backups --keep 1 --dry-run")
    session.json("backup prune backups --keep 1")


def regions(home):
    """Merges, moves between cores, and the views of the load."""
    with Store(home / "store") as store:
        session = Session(home, store)
        session.json("cluster split m")
        for name, key in [("left", "a"), ("right", "z")]:
            session.names[name] = session.json(f"cluster region {key}")[0]["id"]
        session.names["txn"] = session.json("cluster regions")[-1]["id"]
        preview_and_run(session, "merge {left} {right}", "merge {left} {txn}")
        preview_and_run(session, "move-core {left} 1 0", "move-core {left} 1 9")
        preview_and_run(session, "rules set whole --replicas 1 --no-split-by-load")
        (home / "reads").write_text("raw get a\n" * 500)
        session.unsteady = UNSTEADY | UNSTEADY_LOAD
        wait_for("load", lambda: session.run("shell reads") and session.json("cluster hot"))
        session.json("top")
        session.json("cluster scrub 9")
        preview_and_run(session, "scrub 1")
        session.json("cluster recover --damaged --yes")
    return session.facts


def leases(home: Path) -> set[str]:
    """`lease`, `lock`, and the shell's commands for leases and queues."""
    with Store(home / "store") as store:
        session = Session(home, store)
        session.json("lease grant 1h")
        session.json("lease grant 1ms")
        session.names["lease"] = lease = int(session.run("lease grant 1h").stdout)
        session.plain("txn put held 1 --lease {lease}")
        for line in ["keep-alive {lease} --once", "show {lease}", "list"]:
            session.json(f"lease {line}")
        script = f"begin\ndemand-lease {lease}\nlock-free --prefix h --limit 2\nput a 1\ncommit\n"
        (home / "demands").write_text(script)
        session.json("shell demands")
        session.plain("lock held --wait 1ms -- echo ran")
        session.plain("lock free --ttl 1h --value me -- sh -c 'echo ran; exit 7'")
        session.plain("lock free -- sh -c 'test $PINION_FENCE -gt 0 -a $PINION_LEASE -gt 0'")
        session.plain("lock free -- ./absent")
        proclaim(session)
        session.json("lease revoke {lease}")
        session.names["ended"] = lease
        for line in ["keep-alive {ended} --once", "show {ended}", "revoke {ended}"]:
            session.json(f"lease {line}")
        session.plain("txn put held 2 --lease {ended}")
        session.plain("txn scan")
    return session.facts


def proclaim(session: Session) -> None:
    session.plain("lease proclaim {lease} held 2")
    for key in ("held", "free"):
        session.json(f"lease proclaim {{lease}} {key} 3")
        session.json(f"lease leader {key}")
        session.json(f"lease show --key {key}")


def secure_store(home):
    """A store that takes only TLS. The folder `admin` has its authority."""
    admin, certs = home / "admin", home / "certs"
    printed("cert", "authority", admin)
    printed("cert", "store", "1", "--with-authority", "--out", certs, "--certs", admin)
    return Store(home / "store", "--certs", certs)


def security(home):
    """`cert`, `user`, `role` and `token`."""
    with secure_store(home) as store:
        session = Session(home, store)

        def administer(*lines):
            return [session.json(f"{line} --certs admin") for line in lines][-1]

        administer("role set readers --read a --write b", "user add app --write app/")
        administer("user set app --role app --role readers", "user list", "role list")
        administer("cert client app --out app", "cert monitor monitor --out monitor")
        administer("cert admin second --out second", "cert store 2 --out 2 --host localhost")
        administer("token create --join", "token create app --valid-for 1h")
        session.names["token"] = administer("token create app --out token")[0]["id"]
        administer("token list", "cert show 2")
        session.json("cluster status --certs monitor", until=lambda found: found[0]["well"])
        for folder in ("admin", "app", "token", "monitor"):
            session.facts.update(f"{folder}: file {it.name}" for it in (home / folder).iterdir())
            for line in ("user whoami", "raw put app/k v", "txn put a v"):
                session.json(f"{line} --certs {folder}")
        administer("token revoke {token}", "cert revoke app/tls.crt")
        administer("user remove app", "role remove readers", "user remove nobody")
        session.json("cert authority new --replaces admin")
        session.json("cert trust second --certs new")
        audit = home / "store/audit.log"
        wait_for("the audit log", lambda: audit.exists() and "\n" in audit.read_text())
        session.note("audit.log", json.loads(audit.read_text().splitlines()[0]))
    return session.facts


def sharing(home: Path) -> set[str]:
    """`user limit`, `quota`, `cluster usage` and `cluster clients`."""
    with secure_store(home) as store:
        session = Session(home, store)
        session.connect += ["--certs", "admin"]
        session.json("user add app --write app/")
        session.json("token create app --out app")
        session.json("user limit app --calls 10k --bytes 1G --low-priority")
        session.json("user list")
        exceed_quota(session)
        as_app = Session(home, store)
        as_app.json("user whoami --certs app")
        close_connections(session, store)
        session.json("user limit app --remove")
        session.json("user limit nobody --calls 1")
    return session.facts | as_app.facts


def exceed_quota(session: Session) -> None:
    session.plain("raw put app/raw 1")
    session.plain("txn put app/txn 1")
    session.json("cluster usage")
    session.json("cluster usage app/ --delimiter / --depth 2 --limit 5")
    session.json("quota set small --prefix app/ --size 1")
    wait_for("the quota", lambda: session.run("raw put app/raw 2").returncode)
    for line in ["raw put app/raw 3", "txn put app/txn 3", "txn get app/txn", "raw delete app/no"]:
        session.plain(line)
    for line in ["list", "set small --size 0", "remove small", "remove none"]:
        session.json(f"quota {line}")


def close_connections(session: Session, store: Store) -> None:
    def are_named(connections: list[dict]) -> bool:
        """A client gives its name after it has logged in."""
        return all(connection["name"] for connection in connections)

    command = [PINION, "watch", "app/key", "--connect", store.address, "--certs", "app"]
    with subprocess.Popen(command, cwd=session.home, env=ENVIRONMENT) as watcher:
        try:
            session.json("cluster clients --user app --sort age", until=are_named)
            session.json("cluster clients close --user app", until=len)
        finally:
            watcher.kill()


def maintenance(home: Path) -> set[str]:
    """Reloads of settings, and `salvage`."""
    config = home / "store.toml"
    config.write_text("")
    local = Session(home)
    with Store(home / "store", "--config", config) as store:
        session = Session(home, store)
        # The first setting is live, and the second needs a restart.
        config.write_text('log_level = "warn"\nstatus_keys = true\n')
        local.json("config reload --data-dir store --dry-run")
        preview_and_run(session, "reload")
        session.json("cluster settings")
        config.write_text("unknown = 1\n")
        local.json("config reload --data-dir store")
        session.json("cluster reload 1")
    unpack(ROOT / "tests/fixtures/4b7f6818.fixture", home)
    local.json("salvage 1 whole")
    local.json("salvage 1 whole --backup")
    shutil.rmtree(home / "1/cores")
    local.json("salvage 1 tables --backup")
    return session.facts | local.facts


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

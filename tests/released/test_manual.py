"""The commands in the manual of the last release work, page by page, with stores of their own."""

import contextlib
import re
import shlex
import socket
from dataclasses import dataclass

import pytest
import release
from program import ENVIRONMENT, PINION, SMALL_STORE, run, serve


@dataclass
class Page:
    """What a page takes for granted."""

    stores: int = 1
    is_secure: bool = False
    # A script that runs once the stores serve.
    before: str = ""
    # Whether the stores are killed after it.
    is_stopped: bool = False


PAGES = {
    "README.md": Page(),
    "docs/clients/common.md": Page(is_secure=True),
    "docs/command-line.md": Page(
        before="""
        pinion txn put user/1 ada
        echo '{"id": "ada", "age": 36}' > users.json
        printf 'iata,name\\nAMS,Schiphol\\n' > airports.csv
        ln -s /bin/true report.sh; ln -s /bin/true serve
        """
    ),
    "docs/getting-started.md": Page(stores=3),
    "docs/keys.md": Page(is_secure=True),
    "docs/leases.md": Page(before="ln -s /bin/true make-report"),
    "docs/operating/backups.md": Page(is_secure=True, before="mkdir -p mnt/backups"),
    "docs/operating/cluster.md": Page(stores=5),
    "docs/operating/failures.md": Page(),
    "docs/operating/load.md": Page(),
    "docs/operating/running.md": Page(stores=0),
    "docs/operating/salvage.md": Page(
        before="pinion raw put a 1; mkdir mnt; ln -s ../../store-1 var/lib/pinion", is_stopped=True
    ),
    "docs/operating/sharing.md": Page(is_secure=True, before="pinion user add app --write app/"),
    "docs/operating/slow.md": Page(is_secure=True, before="pinion user add reports --read r"),
    "docs/security.md": Page(stores=0),
    "docs/settings.md": Page(stores=0),
    "docs/watch.md": Page(),
}
FILES = list(PAGES)
# The test changes a command in these ways.
EDITS = [
    # It has its own folders and stores.
    (r" /(mnt|var)/", r" \1/"),
    (r" --connect \S+", ""),
    (r" --join \d\S+", ' --join "$PINION_CONNECT"'),
    (r"( --(listen|status) \S+):\d+", r"\1:0"),
    (r" --join-token \w+", ' --join-token "$(pinion token create --join)"'),
    (r" --at \d+", ' --at "$(pinion txn timestamp)"'),
    # The page's later commands need a state that these would change.
    (r"(salvaged) --backup", r"\1-backup --backup"),
    (r"^(pinion import .*users\.csv.*)", r"pinion txn delete-range --prefix user/; \1"),
    (r"^(pinion cluster drain .*)", r"\1 --dry-run"),
    # The page takes a certificate for granted.
    (
        r"^pinion cert allow (\w+)/",
        r"pinion cert client \1 --out signed; pinion cert allow signed/",
    ),
    # On a busy machine, a cluster may be unhealthy for a moment.
    (r"^(pinion cluster status)$", r"\1 --wait"),
    # A watch would never end.
    (r"^(pinion watch .*)", r"\1 --limit 0"),
    # The check refuses what a start would refuse, but needs none of the page's addresses.
    # A store does not get the administrator's certificates.
    (
        r"^pinion server (.*?)( &)?$",
        r"env -u PINION_CERTS pinion config check --machine other \1 2>&1",
    ),
]
# Of these commands, test_names.py checks only the flags.
NOT_RUN = [
    # They run for long, or need a terminal or S3.
    r"pinion (bench|demo|shell|top|backup follow)|--until |s3://",
    # They need a certain placement of replicas, or a move that is under way.
    r"pinion cluster (cancel|move-peer|transfer-leader|remove) ",
    # It needs a store on another machine. docs/security.md has the same command.
    r"pinion token create .*--connect 192\.",
    # They need lost stores or damage.
    r"pinion cluster recover .*--yes|--hex (--start )?6100|cert store 1 --with-authority",
]
# The output of these commands must be as the page shows it.
EXACT = re.compile(r"pinion (raw|txn) (get|scan)")


def commands(page):
    """Each command of the page's blocks, with the output that the page shows for it."""
    for kind, block in re.findall(r"^```(sh|console)\n(.*?)^```", page, re.MULTILINE | re.DOTALL):
        if kind == "console":
            found = [part.split("\n", 1) for part in re.split(r"(?m)^\$ ", block)[1:]]
        else:
            found = [(line, None) for line in block.splitlines()]
        for line, shown in found:
            if line.startswith(("pinion ", "printf ")):
                yield re.sub(r" +# .*", "", line), shown


class Session(contextlib.ExitStack):
    """A shell's folder and variables, and the stores that run there."""

    def __init__(self, home):
        super().__init__()
        self.home, self.config = home, home / "pinion.toml"
        self.config.write_text(SMALL_STORE)
        (home / "var/lib").mkdir(parents=True)
        (home / "bin").mkdir()
        (home / "bin/pinion").symlink_to(PINION)
        self.env = ENVIRONMENT | {"PATH": f"{home}/bin:{ENVIRONMENT['PATH']}"}
        self.env |= {"PINION_CONFIG": str(self.config), "PINION_TIMEOUT": "60s"}
        # Until a store serves, commands get a closed port, and never the default address.
        closed = self.enter_context(socket.socket())
        closed.bind(("127.0.0.1", 0))
        self.env["PINION_CONNECT"] = f"127.0.0.1:{closed.getsockname()[1]}"

    def shell(self, script):
        return run("sh", "-ec", script, cwd=self.home, env=self.env)

    def serve(self, folder, *flags):
        """Later commands go to this store."""
        store = self.enter_context(serve(self.home / folder, self.config, *flags))
        self.env["PINION_CONNECT"] = store.address
        if (self.home / folder / "certs").exists():
            self.env["PINION_CERTS"] = "admin"
        else:
            self.env.pop("PINION_CERTS", None)

    def prepare(self, page):
        if page.stores:
            secure = " --secure --certs admin" if page.is_secure else ""
            self.shell(f"pinion init --data-dir store-1{secure}")
        for number in range(1, page.stores + 1):
            join = ["--join", self.env["PINION_CONNECT"]] if number > 1 else []
            self.serve(f"store-{number}", "--labels", f"zone=eu,rack=7,host={number}", *join)
        if page.stores > 1:
            self.shell(f"pinion cluster status --wait --stores {page.stores}")
        self.shell(page.before)
        if page.is_stopped:
            self.close()

    def play(self, line, shown):
        edited = line
        for pattern, replacement in EDITS:
            edited = re.sub(pattern, replacement, edited)
        printed = self.shell(edited)
        if shown is not None and EXACT.match(line):
            assert printed == shown
        if not line.startswith("pinion server"):
            return
        # The page's address belongs to another machine.
        refusals = re.findall(r"would be refused: (?!.*no such address).*", printed)
        assert not refusals, "\n".join(refusals)
        if "--join" not in line:
            words = shlex.split(edited)
            self.serve(words[words.index("--data-dir") + 1])


@pytest.mark.parametrize("file", PAGES)
def test_the_commands_of_a_page_work(file, tmp_path):
    lines = commands(release.read(file))
    lines = [(line, shown) for line, shown in lines if not re.search("|".join(NOT_RUN), line)]
    assert lines
    described = [entry["item"] for entry in release.BREAKS if entry["file"] == file]
    lines += [(line, None) for line in described if line not in dict(lines)]
    failures = {}
    with Session(tmp_path) as session:
        session.prepare(PAGES[file])
        for line, shown in lines:
            try:
                session.play(line, shown)
            except AssertionError as error:
                failures[line] = str(error)
    release.judge(file, failures)

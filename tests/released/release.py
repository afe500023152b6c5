"""The files of the last release, from git, and the deliberate breaks of release.toml."""

import contextlib
import subprocess
import sys
import tempfile
from pathlib import Path

from program import ROOT, TARGET

if sys.version_info >= (3, 11):
    import tomllib
else:
    import tomli as tomllib

SETTINGS = tomllib.loads(Path(__file__).with_name("release.toml").read_text())
COMMIT = SETTINGS["commit"]
BREAKS = SETTINGS.get("breaks", [])
SCHEMAS = "capnp/schema"


def git(*arguments):
    return subprocess.check_output(["git", *arguments], cwd=ROOT)


def read(file):
    return git("show", f"{COMMIT}:{file}").decode()


def files(folder, suffix):
    """The paths of the folder's own files that end with `suffix`."""
    paths = git("ls-tree", "--name-only", COMMIT, f"{folder}/").decode().splitlines()
    found = [path for path in paths if path.endswith(suffix)]
    assert found, f"the release has no {folder}/*{suffix}"
    return found


def extract(path, into):
    """Copies a file or a folder to its place under `into`, and returns that place."""
    archive = git("archive", COMMIT, path)
    subprocess.run(["tar", "--extract", "--touch", "-C", into], input=archive, check=True)
    return into / path


def tree():
    """All files of the release. They stay between runs, and so do the builds of its clients."""
    folder = TARGET / "released" / COMMIT
    if not folder.exists():
        folder.parent.mkdir(parents=True, exist_ok=True)
        # An interrupted run must not leave a part of the tree.
        extract(".", Path(tempfile.mkdtemp(dir=folder.parent))).rename(folder)
    return folder


def judge(file, failures, breaks=BREAKS):
    """Demands that just the listed items of a file have failed. `failures` has each one's text."""
    listed = {entry.get("item", ""): entry["says"] for entry in breaks if entry["file"] == file}
    faults = [
        f"{item or file} is broken, and release.toml does not list that:\n{text}"
        for item, text in failures.items()
        if item not in listed or listed[item] not in text
    ]
    faults += [
        f"release.toml lists {item or file}, which is not broken"
        for item in listed
        if item not in failures
    ]
    assert not faults, "\n".join(faults)


@contextlib.contextmanager
def judged(file):
    """The block must fail if release.toml lists the file, and only then."""
    failures = {}
    try:
        yield
    except AssertionError as error:
        failures[""] = str(error)
    judge(file, failures)


def judge_names(file, released, present):
    """Demands that only the listed names are gone."""
    assert released, f"no name was found in {file}"
    judge(file, dict.fromkeys(sorted(set(released) - set(present)), "gone"))

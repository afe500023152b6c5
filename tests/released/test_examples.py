"""The examples of the last release run against today's store, with today's and its clients."""

import contextlib
from dataclasses import dataclass
from pathlib import Path

import builds
import pytest
import release
from program import ROOT, new_store, run
from release import judged

RUST = release.files("client/examples", ".rs")
PYTHON = release.files("examples/python", ".py")
EMBEDDED_PROGRAM = "examples/embedded.rs"
EMBEDDED_TEST = "pinion/doc/embedded.rs"
PYCAPNP = "client/examples/transfer.py"
GO = "examples/go/tour.go"
TYPESCRIPT = "examples/typescript/tour.mts"
CPP = "examples/cpp/tour.cpp"
FILES = [*RUST, *PYTHON, EMBEDDED_PROGRAM, EMBEDDED_TEST, PYCAPNP, GO, TYPESCRIPT, CPP]
# A part of what the examples of each name print, in any language.
PRINTS = {
    "counter": "[1, 2, 3, 4, 5, 6, 7, 8, 9, 10]",
    "election": "with the fencing number",
    "greeting": "hello",
    "job_queue": "20 jobs are done",
    "load": "200010000",
    "payment": "paid",
    "registry": "{b'services/web/1': b'web-1:8080'}\n{}",
    "secondary_index": "['bob'] ['alice']",
    "tour": "session/2 open\nalice 0, bob 200",
    "transfer": "alice has 90, bob has 110",
}


@dataclass
class Pairing:
    """The tree that has the clients."""

    tree: Path

    def judged(self, file):
        """A listed break does not excuse a client of the release."""
        return judged(file) if self.tree == ROOT else contextlib.nullcontext()

    def play(self, file, command, home, *arguments):
        with new_store(home) as store:
            printed = run(*command, store.address, *arguments, cwd=home)
        assert PRINTS.get(Path(file).stem, "") in printed


@pytest.fixture(params=["today", "old_client"])
def pairing(request):
    return Pairing(release.tree() if request.param == "old_client" else ROOT)


@pytest.mark.parametrize("file", RUST)
def test_rust(file, pairing, tmp_path):
    with pairing.judged(file):
        pairing.play(file, builds.rust(release.extract(file, tmp_path), pairing.tree), tmp_path)


def test_rust_with_an_embedded_store(tmp_path):
    with judged(EMBEDDED_TEST):
        test = builds.rust(release.extract(EMBEDDED_TEST, tmp_path), ROOT, "--test")
        assert "ok. 1 passed" in run(*test)
    # This program needs io_uring and never ends, so it is only checked.
    with judged(EMBEDDED_PROGRAM):
        builds.rust(release.extract(EMBEDDED_PROGRAM, tmp_path), ROOT, "--emit=metadata")


@pytest.mark.parametrize("file", PYTHON)
def test_python(file, pairing, tmp_path):
    # An example may import its neighbours.
    release.extract("examples/python", tmp_path)
    with pairing.judged(file):
        pairing.play(file, builds.python(tmp_path / file, pairing.tree), tmp_path)


def test_pycapnp(pairing, tmp_path):
    with pairing.judged(PYCAPNP):
        command = builds.python(release.extract(PYCAPNP, tmp_path), pairing.tree)
        pairing.play(PYCAPNP, command, tmp_path, pairing.tree / release.SCHEMAS)


def test_go(pairing, tmp_path):
    with pairing.judged(GO):
        command = builds.go(release.extract("examples/go", tmp_path), pairing.tree)
        pairing.play(GO, command, tmp_path)


def test_typescript(pairing, tmp_path):
    with pairing.judged(TYPESCRIPT):
        command = builds.typescript(release.extract(TYPESCRIPT, tmp_path), pairing.tree)
        pairing.play(TYPESCRIPT, command, tmp_path)


def test_cpp(pairing, tmp_path):
    with pairing.judged(CPP):
        pairing.play(CPP, builds.cpp(release.extract(CPP, tmp_path), pairing.tree), tmp_path)

"""The examples of the last release run with today's clients, against today's store."""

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


def play(file, command, home, *arguments):
    with new_store(home) as store:
        printed = run(*command, store.address, *arguments, cwd=home)
    assert PRINTS.get(Path(file).stem, "") in printed


@pytest.mark.parametrize("file", RUST)
def test_rust(file, tmp_path):
    with judged(file):
        play(file, builds.rust(release.extract(file, tmp_path)), tmp_path)


def test_rust_with_an_embedded_store(tmp_path):
    with judged(EMBEDDED_TEST):
        test = builds.rust(release.extract(EMBEDDED_TEST, tmp_path), "--test")
        assert "ok. 1 passed" in run(*test)
    # This program needs io_uring and never ends, so it is only checked.
    with judged(EMBEDDED_PROGRAM):
        builds.rust(release.extract(EMBEDDED_PROGRAM, tmp_path), "--emit=metadata")


@pytest.mark.parametrize("file", PYTHON)
def test_python(file, tmp_path):
    # An example may import its neighbours.
    release.extract("examples/python", tmp_path)
    with judged(file):
        play(file, builds.python(tmp_path / file), tmp_path)


def test_python_with_the_released_client(tmp_path):
    tour = release.extract("examples/python/tour.py", tmp_path)
    play(tour, builds.python(tour, release.extract("python", tmp_path)), tmp_path)


def test_pycapnp(tmp_path):
    with judged(PYCAPNP):
        command = builds.python(release.extract(PYCAPNP, tmp_path))
        play(PYCAPNP, command, tmp_path, ROOT / "capnp/schema")


def test_go(tmp_path):
    with judged(GO):
        play(GO, builds.go(release.extract("examples/go", tmp_path)), tmp_path)


def test_go_with_the_released_client(tmp_path):
    folder = release.extract("examples/go", tmp_path)
    play(GO, builds.go(folder, release.extract("go", tmp_path)), tmp_path)


def test_typescript(tmp_path):
    with judged(TYPESCRIPT):
        play(TYPESCRIPT, builds.typescript(release.extract(TYPESCRIPT, tmp_path)), tmp_path)


def test_cpp(tmp_path):
    with judged(CPP):
        play(CPP, builds.cpp(release.extract(CPP, tmp_path)), tmp_path)

"""Random text, as Python's `csv` and `json` write it, comes into a store as it is."""

import csv
import io
import json
import os
import random
import re
import subprocess

import pytest
from cluster import PATIENCE_SECONDS, output
from launcher import Server

# A file has only a few of these, so that the refusal of one does not hide another.
PIECES = ['"', ",", ";", "\t", "\n", "\r", "\r\n", " ", "\\", "\\\\", "\\x41", "\\n", "#", "'"]
PIECES += ["\ufeff", "\u2028", "\x0c", "\x1a", "ü", "🦀", "=", "key", '{"a":"C:\\\\b"}']
SEEDS = range(int(os.environ.get("PINION_FILE_SEEDS", "12")))


@pytest.fixture(scope="module")
def pinion(tmp_path_factory):
    """Runs a command line against a store of these tests."""
    home, program = tmp_path_factory.mktemp("files"), os.environ["PINION_SERVER"]
    output(program, "init", "--data-dir", home / "data")

    def run(*words, text=""):
        command = [program, *words, "--connect", server.address]
        options = {"capture_output": True, "timeout": PATIENCE_SECONDS}
        return subprocess.run(command, check=False, input=text.encode(), **options)

    with Server(program, home / "data", home / "log") as server:
        yield run


def random_pairs(chance):
    pieces = [*chance.sample(PIECES, 2), "a"]

    def text(least):
        return "".join(chance.choices(pieces, k=chance.randint(least, 4)))

    # A mark that begins a file is that of its encoding.
    return [("first", text(0)), *((text(1), text(0)) for _ in range(5))]


def table(chance, pairs, separator, has_header):
    # Older versions of `csv` quote a CR only if their line end has one, and cannot read the rest.
    has_cr = any("\r" in key + value for key, value in pairs)
    end = "\r\n" if has_cr else chance.choice(["\n", "\r\n"])
    quoting = chance.choice([csv.QUOTE_MINIMAL] * 3 + [csv.QUOTE_ALL])
    rows = [("key", "value"), *pairs] if has_header else pairs
    if has_header and chance.random() < 0.3:
        rows = [row[::-1] for row in rows]
    text = io.StringIO()
    csv.writer(text, delimiter=separator, lineterminator=end, quoting=quoting).writerows(rows)
    return text.getvalue()


def written(kind, chance, pairs):
    """A file, the command that loads it, and the flags that say how it is written."""
    if kind == "jsonl":
        is_ascii = chance.random() < 0.5
        lines = (json.dumps({"key": k, "value": v}, ensure_ascii=is_ascii) for k, v in pairs)
        return "".join(f"{line}\n" for line in lines), ["import", "raw", "-"], []
    has_header = kind != "batch-put" and chance.random() < 0.7
    text = table(chance, pairs, "," if kind == "csv" else "\t", has_header)
    command = (
        ["raw", kind, "-"] if kind == "batch-put" else ["import", "raw", "-", "--format", kind]
    )
    return text, command + ([] if has_header else ["--no-header"]), ["--quotes"]


def load(pinion, command, text):
    """Returns the outcome of a command, and the pairs that an empty store has after it."""
    assert pinion("raw", "delete-range", "", "").returncode == 0
    done = pinion(*command, text=text)
    rows = (row.split("\t") for row in pinion("raw", "scan", "--hex").stdout.decode().splitlines())
    return done, {bytes.fromhex(key): bytes.fromhex(value) for key, value in rows}


@pytest.mark.parametrize("kind", ["csv", "tsv", "jsonl", "batch-put"])
def test_an_import_is_exact_or_writes_nothing(pinion, kind):
    for seed in SEEDS:
        chance = random.Random(f"{kind} {seed}")
        pairs = random_pairs(chance)
        expected = {key.encode(): value.encode() for key, value in pairs}
        text, command, flags = written(kind, chance, pairs)
        done, found = load(pinion, command, text)
        if done.returncode == 0:
            assert found == expected, (seed, text, done)
        else:
            assert (done.returncode, found) == (2, {}) and b"line " in done.stderr, (seed, done)
        flags += ["--separator", ","] if kind == "csv" else []
        done, found = load(pinion, [*command, *flags, "--no-escapes"], text)
        assert (done.returncode, found) == (0, expected), (seed, text, done)


@pytest.mark.parametrize(
    ("options", "text", "line", "advice"),
    [
        ("tsv", 'key\tvalue\na\t"x\ny\tz"\n', 2, "--quotes"),
        ("tsv --extra-cells ignore", 'key\tvalue\tnote\na\t1\t"x\nb\ty"\n', 2, "--quotes"),
        ("csv", "key,value\na,1\n , \n", 3, "--no-escapes"),
        ("csv", "key,value\n\ufeffa,1\n", 2, "--no-escapes"),
        ("csv", "key,value\na,1\rb,2\n", 2, "in quotes"),
    ],
)
def test_a_file_with_two_readings_is_refused(pinion, options, text, line, advice):
    done, found = load(pinion, ["import", "raw", "-", "--format", *options.split()], text)
    assert (done.returncode, found) == (2, {})
    assert re.search(f"line {line} of .*{advice}", done.stderr.decode()), done

"""The examples of the manual, as programs."""

import json
import os
import subprocess
import sys
import zipfile

import pinion_kv as kv
import pytest
from cluster import PATIENT, committed, output
from suite import ROOT, SCHEMAS

ACCOUNTS = ["account/alice", "account/bob"]
PLAIN_TRANSFER = ROOT / "client/examples/transfer.py"


@pytest.fixture(scope="module")
def example(cluster, tmp_path_factory):
    """Runs an example with the package as its wheel has it."""
    folder = tmp_path_factory.mktemp("wheel")
    output(sys.executable, "-m", "hatchling", "build", "-twheel", "-d", folder, cwd=ROOT / "python")
    [wheel] = folder.iterdir()
    assert wheel.name.split("-")[1] == output(cluster.program, "--version").split()[1]
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(folder)
    assert (folder / "pinion_kv/py.typed").exists()
    env = {**os.environ, "PYTHONPATH": str(folder)}
    examples = ROOT / "examples/python"
    return lambda name: output(sys.executable, examples / name, *cluster.addresses, env=env)


def test_greeting(example):
    scanned = "greeting/de hallo\ngreeting/en hello\ngreeting/fr salut\n"
    assert example("greeting.py") == f"b'hello'\n{scanned}"


def test_counter(example):
    assert json.loads(example("counter.py")) == list(range(1, 11))


def test_transfers(cluster, cpp, example):
    plain = [sys.executable, PLAIN_TRANSFER, cluster.addresses[1]]
    with kv.Client(cluster.addresses, **PATIENT) as client:
        client.atomic_write([kv.Put(ACCOUNTS[0], "35"), kv.Delete(ACCOUNTS[1])])
        output(cpp / "transfer", cluster.addresses[2], *ACCOUNTS)
        assert output(*plain) == "alice has 15, bob has 120\n"
        assert example("transfer.py") == "alice has 5, bob has 130\n"
        assert output(*plain, SCHEMAS) == example("transfer.py") == "alice has too little\n"
        assert committed(client, ACCOUNTS) == [b"5", b"130"]


def test_each_transfer_has_under_35_lines():
    transfers = [PLAIN_TRANSFER, *ROOT.glob("examples/*/transfer.*")]
    assert [len(path.read_text().splitlines()) < 35 for path in transfers] == [True] * 3


def test_load_uses_the_keys_of_the_benchmark(cluster, cpp):
    def load(operation, in_flight=200):
        return json.loads(output(cpp / "load", store, operation, 10, 7, in_flight, 0.05))

    store = cluster.addresses[0]
    missed = load("get")
    assert missed["not_found"] == missed["operations"] >= 200
    bench = ["bench", "raw", "--connect", store, "--records", 10, "--keep"]
    bench += ["--duration", "50ms", "--warmup", "10ms"]
    output(cluster.program, *bench, env={**os.environ, "PINION_REPORTS": "none"})
    assert load("get")["not_found"] == 0
    assert load("put")["seconds"] >= 0.05
    with kv.Client(store, **PATIENT) as client:
        assert [len(value) for _, value in client.scan(prefix="user")] == [7] * 10
    with pytest.raises(subprocess.CalledProcessError, match="status 2"):
        load("put", in_flight=0)

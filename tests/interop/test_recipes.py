"""The programs of docs/recipes.md."""

import os
import sys

import pinion_kv as kv
import pytest
from cluster import PATIENT, Cluster, output
from suite import ROOT


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("recipes"), stores=1) as lone:
        yield lone.addresses[0]


@pytest.fixture
def recipe(store, tmp_path):
    options = {"env": {**os.environ, "PYTHONPATH": str(ROOT / "python")}, "cwd": tmp_path}
    return lambda name: output(sys.executable, ROOT / "examples/python" / name, store, **options)


def test_payment(recipe, store):
    assert [recipe("payment.py"), recipe("payment.py")] == ["paid\n", "paid before\n"]
    balances = kv.Client(store, **PATIENT).txn_get(["balance/alice", "balance/shop"])
    assert balances == [b"-10", b"10"]


def test_election(recipe):
    terms = [line.split() for line in recipe("election.py").splitlines()]
    assert sorted(term[0] for term in terms) == ["a", "b", "c"]
    assert int(terms[0][-1]) < int(terms[1][-1]) < int(terms[2][-1])


def test_registry(recipe):
    assert recipe("registry.py") == "{b'services/web/1': b'web-1:8080'}\n{}\n"


def test_queue(recipe):
    assert recipe("job_queue.py") == "20 jobs are done\n"


def test_secondary_index(recipe):
    assert recipe("secondary_index.py") == "['bob'] ['alice']\n"

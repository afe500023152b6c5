"""The C++ client on another version of Cap'n Proto. tests/clients tests it on the system's."""

import os

import pytest
from cluster import Cluster, output
from suite import ROOT, SCHEMAS


@pytest.mark.skipif("CAPNP_PREFIX" not in os.environ, reason="needs `--conda-capnp`")
def test_the_tour(cpp, tmp_path):
    tour = cpp / "tour"
    make = ["make", f"OUT={cpp}", f"SCHEMAS={SCHEMAS}", "CXXFLAGS=-O0", tour]
    output(*make, cwd=ROOT / "examples/cpp")
    with Cluster(tmp_path, stores=1) as cluster:
        assert output(tour, *cluster.addresses).endswith("session/2 open\nalice 0, bob 200\n")

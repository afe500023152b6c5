"""The connection of the C++ examples, which examples/cpp/buffered.h buffers."""

import contextlib
import json
import os
import random
import subprocess

import pytest
from cluster import PATIENCE_SECONDS, output, wait_until
from proxy import Proxy
from secure import Home


@pytest.fixture(scope="module", params=["plain", "tls"])
def store(request, tmp_path_factory):
    """The address of a single store, and the environment of its clients."""
    certs = "admin" if request.param == "tls" else None
    with Home(tmp_path_factory.mktemp(request.param), os.environ["PINION_SERVER"]) as home:
        home.run(f"init --data-dir 1 {'--secure' if certs else ''}", certs)
        home.start("1")
        home.run("raw scan", certs)
        yield home.addresses[0], os.environ | ({"PINION_CERTS": home / certs} if certs else {})


def test_five_gets_take_at_most_one_system_call(store, cpp, tmp_path):
    address, env = store
    strace = ["strace", "-e", "trace=%desc,%network", "-o", tmp_path / "calls"]
    # The first round of gets outweighs the handshake, so a slow machine needs no second round.
    load = json.loads(output(*strace, cpp / "load", address, "get", 10, 0, 1000, 0.1, env=env))
    _, connected = (tmp_path / "calls").read_text().split("\nconnect(", 1)
    assert load["operations"] >= 1000
    assert len(connected.splitlines()) / load["operations"] <= 0.2


def test_values_around_the_size_of_the_buffer_arrive_whole(store, cpp):
    address, env = store
    for size in [2, 40_000, 65_536, 131_000]:
        value = random.Random(size).randbytes(size // 2).hex()
        printed = output(cpp / "greeting", address, value, *"abc", env=env).splitlines()
        assert printed[:6] == [f"{word} {value}" for word in ["got", "got", "got", *"abc"]]


@pytest.mark.parametrize("operation", ["get", "put"])
def test_a_lost_connection_ends_the_load(store, cpp, operation):
    address, env = store
    with contextlib.closing(Proxy(address)) as proxy:
        command = [cpp / "load", proxy.address, operation, "1", "100000", "100", "3600"]
        with subprocess.Popen(command, env=env) as load:
            try:
                wait_until(lambda: len(proxy.requests) > 50_000)
                proxy.cut()
                assert load.wait(PATIENCE_SECONDS) == 1
            finally:
                load.kill()

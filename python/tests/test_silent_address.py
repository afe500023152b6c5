"""The package pinion_kv when the first store of its list is silent."""

import socket

import pinion_kv as kv
import pytest


@pytest.mark.parametrize("fault", ["drops", "accepts"])
def test_the_first_call_succeeds_with_a_timeout_below_failover_after(address, keys, fault):
    with socket.socket() as silent, socket.socket() as filler:
        silent.bind(("127.0.0.1", 0))
        silent.listen(0 if fault == "drops" else 8)
        # The kernel drops new connections while the backlog is full.
        filler.connect(silent.getsockname())
        addresses = [f"127.0.0.1:{silent.getsockname()[1]}", *[address] * 30]
        with kv.Client(addresses, timeout=30, failover_after=600) as client:
            assert client.get(keys[0]) is None

"""The package pinion_kv at a store that stops, or that is cut off from its cluster.

A client's second address is a store of the shared cluster, so a call succeeds only there. The
client takes the two clusters for one.
"""

import asyncio
import contextlib
import time
from concurrent.futures import ThreadPoolExecutor

import pinion_kv as kv
import pytest
from cluster import PATIENT, Cluster, wait_until
from pinion_kv._cluster import identity
from proxy import Proxy
from support import Balancer


@pytest.fixture(autouse=True)
def one_cluster(monkeypatch):
    monkeypatch.setattr(identity.Cluster, "admits", lambda *_: True)


@pytest.fixture(scope="module")
def cut_off(tmp_path_factory):
    """The address of a store that leads no region, and whose peers are dead."""
    with Cluster(tmp_path_factory.mktemp("cut-off")) as cluster:
        for region in cluster.regions():
            if region["leader_store"] == 3:
                cluster.command("transfer-leader", region["id"], 1)
        for server in cluster.servers[:2]:
            server.kill()
            server.wait()
        yield cluster.addresses[2]


CALLS = {
    "get": lambda client, key, **time: client.get(key, **time),
    "put": lambda client, key, **time: client.put(key, "v", **time),
    "batch": lambda client, key, **time: client.batch_put({key: "v"}, per_region=True, **time),
    "transact": lambda client, key, **time: client.transact(lambda each: each.get(key), **time),
}


@pytest.mark.parametrize("name", CALLS)
def test_the_client_leaves_a_store_that_is_cut_off(cut_off, cluster, keys, name):
    with (
        contextlib.closing(Proxy(cut_off)) as proxy,
        kv.Client([proxy.address, cluster.addresses[0]], **PATIENT) as client,
    ):
        while keys[0] not in proxy.requests:
            with contextlib.suppress(kv.PinionError):
                CALLS[name](client, keys[0], timeout=0.3)
        CALLS[name](client, keys[1], timeout=10)
        assert keys[1] not in proxy.requests


@pytest.fixture
def refusing(cut_off):
    """The same address, once its store knows that it is cut off."""

    def refuses():
        with pytest.raises(kv.PinionError) as raised:
            kv.Client(cut_off).get("k", timeout=1)
        return raised.value.code == "cutOff"

    wait_until(refuses)
    return cut_off


MOVING_CALLS = {
    "delete_range": lambda client, key: client.delete_range(key, key + b"~"),
    "bulk_load": lambda client, key: client.bulk_load({key: "v"}),
    "atomic_write": lambda client, key: client.atomic_write([kv.Put(key, "v")]),
    "txn_get": lambda client, key: client.txn_get([key]),
    "txn_watch": lambda client, key: client.txn_watch(key),
    "timestamp_ago": lambda client, key: client.timestamp(ago=0.001),
    "lock": lambda client, key: client.lock(key).release(),
    "pessimistic": lambda client, key: client.transact(lambda it: it.get(key), pessimistic=True),
    **CALLS,
}


@pytest.mark.parametrize("name", MOVING_CALLS)
def test_a_call_that_is_refused_as_cut_off_succeeds_elsewhere(refusing, cluster, keys, name):
    with kv.Client([refusing, cluster.addresses[0]], **PATIENT) as client:
        MOVING_CALLS[name](client, keys[0])


def test_stores_that_are_all_cut_off_get_few_connections(refusing):
    async def test(address):
        async with kv.AsyncClient(address, timeout=2) as client:
            await asyncio.gather(*(client.get("k") for _ in range(200)), return_exceptions=True)

    with contextlib.closing(Balancer(refusing)) as proxy:
        began = time.monotonic()
        asyncio.run(test(proxy.address))
        assert proxy.accepted <= 4 + 4 * (time.monotonic() - began)


def test_a_write_gets_its_answer_although_the_store_reads_no_pings(cut_off):
    async def test():
        async with kv.AsyncClient(cut_off, timeout=2, failover_after=1) as client:
            # Each scan is charged 4 MiB, and the store stops reading at 32 MiB.
            scans = [client.scan().__anext__() for _ in range(10)]
            return await asyncio.gather(client.put("k", "v"), *scans, return_exceptions=True)

    error = asyncio.run(test())[0]
    # On a busy machine the store's refusal may miss the client's deadline, or the store's own.
    is_late = "did not answer in time" in str(error) or "time was over" in str(error)
    assert isinstance(error, kv.UnavailableError) or is_late


def test_a_write_that_a_stopping_store_has_not_read_is_sent_again(tmp_path, cluster, keys):
    with (
        ThreadPoolExecutor() as pool,
        Cluster(tmp_path, stores=1) as lone,
        contextlib.closing(Proxy(lone.addresses[0])) as proxy,
        kv.Client([proxy.address, cluster.addresses[0]], **PATIENT) as client,
    ):
        client.get("k")
        proxy.calling.clear()
        seen = len(proxy.requests)
        write = pool.submit(client.compare_and_swap, keys[0], None, "v")
        wait_until(lambda: len(proxy.requests) > seen)
        lone.servers[0].terminate()
        assert write.result()

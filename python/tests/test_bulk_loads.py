"""The package pinion_kv: bulk loads, a key's remaining time, and reads of the past."""

import asyncio
import contextlib
import math
import time

import pinion_kv as kv
import pytest
from cluster import PATIENT, wait_until
from proxy import Proxy


@pytest.fixture
def client(cluster):
    with kv.Client(cluster.addresses[1], **PATIENT) as client:
        yield client


def pairs(keys, count):
    return ((key + b"/%06d" % n, b"%0200d" % n) for n in range(count) for key in keys)


def test_a_load_writes_all_regions_in_order_through_any_store(client, keys):
    large = (keys[0], b"x" * (8 << 20))
    assert (
        client.bulk_load([(keys[1], "old"), large, *pairs(keys, 4000), (keys[1], "new")]) == 16003
    )
    assert client.batch_get(keys[:2]) == [large[1], b"new"]
    assert list(client.scan(prefix=keys[3] + b"/")) == list(pairs(keys[3:], 4000))
    assert client.bulk_load([]) == 0
    assert client.bulk_load({keys[2]: "v"}, ttl=600) == 1
    assert 500 < client.get_ttl(keys[2]) <= 600


def test_a_load_takes_an_async_iterator(cluster, keys):
    async def produce():
        for pair in pairs(keys, 1000):
            yield pair

    async def test():
        async with kv.AsyncClient(cluster.addresses, **PATIENT) as client:
            assert await client.bulk_load(produce()) == 4000
            assert await client.get(keys[0] + b"/000999") == b"%0200d" % 999

    asyncio.run(test())


@pytest.mark.parametrize("after", [0, 20_000])
def test_a_refused_pair_ends_the_load_and_is_explained(client, keys, after):
    with pytest.raises(kv.TooLargeError, match="in part") as raised:
        client.bulk_load([*pairs(keys[:1], 3000), (b"k" * 5000, "v"), *pairs(keys[1:2], after)])
    assert (raised.value.code, raised.value.retryable) == ("keyTooLarge", False)
    assert client.get(keys[1] + b"/019999") is None
    assert client.bulk_load({keys[2]: "v"}) == 1


def test_a_load_is_released_when_its_source_fails(client, keys):
    def produce():
        yield from pairs(keys, 1000)
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        client.bulk_load(produce())
    wait_until(lambda: not client._inner._stores._current._held)
    with pytest.raises(TypeError):
        client.bulk_load([("key", 1)])


def test_a_load_that_loses_its_connection_is_not_sent_again(cluster, keys):
    def produce():
        yield from pairs(keys[:1], 3000)
        proxy.answering.clear()
        yield from pairs(keys[1:2], 3000)
        wait_until(lambda: keys[1] + b"/000000" in proxy.requests)
        proxy.cut()
        yield from pairs(keys[2:], 3000)

    with (
        contextlib.closing(Proxy(cluster.addresses[0])) as proxy,
        kv.Client(proxy.address, **PATIENT) as client,
    ):
        with pytest.raises(kv.UndeterminedError):
            client.bulk_load(produce())
        assert [proxy.requests.count(key + b"/000000") for key in keys[:2]] == [1, 1]


def test_a_load_begins_at_a_store_that_answers(cluster, keys):
    with (
        contextlib.closing(Proxy(cluster.addresses[0])) as proxy,
        kv.Client([proxy.address, cluster.addresses[1]], timeout=60, failover_after=2) as client,
    ):
        client.get("k")
        proxy.answering.clear()
        assert client.bulk_load({keys[0]: "v"}) == 1
        assert keys[0] not in proxy.requests


def test_a_load_needs_the_right_to_its_keys(secure):
    with kv.Client(secure.addresses, certs=secure / "app", **PATIENT) as client:
        assert client.bulk_load({"app/loaded": "v"}) == 1
        with pytest.raises(kv.PermissionDeniedError):
            client.bulk_load({"other/loaded": "v"})


def test_the_remaining_time_of_a_key(client, keys):
    client.put(keys[0], "v", ttl=600)
    client.put(keys[1], "v")
    assert 500 < client.get_ttl(keys[0]) <= 600
    assert [client.get_ttl(key) for key in keys[1:3]] == [math.inf, None]


def test_reads_at_a_timestamp(client, keys):
    before = client.timestamp()
    first = client.atomic_write([kv.Put(key, "old") for key in keys])
    client.atomic_write([kv.Put(keys[0], "new"), kv.Delete(keys[1])])
    assert client.txn_get(keys[:2], at=before) == [None, None]
    assert client.txn_get(keys[:2], at=first) == [b"old", b"old"]
    assert client.txn_get(keys[:2], at=client.timestamp()) == [b"new", None]
    assert list(client.txn_scan(prefix=keys[1], at=first)) == [(keys[1], b"old")]
    assert list(client.txn_scan(prefix=keys[1])) == []


def test_all_pages_of_a_scan_have_one_snapshot(client, keys):
    rows = list(pairs(keys[:1], 1500))
    client.atomic_write([kv.Put(*row) for row in rows])
    scan = client.txn_scan(prefix=keys[0])
    assert next(scan) == rows[0]
    client.atomic_write([kv.Delete(rows[-1][0])])
    assert list(scan) == rows[1:]


def test_every_store_finds_the_timestamp_of_some_time_ago(cluster, client, keys):
    old = client.atomic_write([kv.Put(keys[0], "old")])
    time.sleep(0.3)
    between = time.monotonic()
    time.sleep(0.3)
    for address in cluster.addresses:
        with kv.Client(address, **PATIENT) as other:
            # The question takes time, so its answer may be later, but not earlier.
            assert old <= other.timestamp(ago=time.monotonic() - between) < other.timestamp()
    assert client.txn_get(keys[:1], at=client.timestamp(ago=0.001)) == [b"old"]


def test_a_user_with_a_prefix_reads_the_past_by_timestamps(secure):
    with kv.Client(secure.addresses, certs=secure / "app", **PATIENT) as client:
        before = client.timestamp()
        client.atomic_write([kv.Put("app/past", "v")])
        assert client.txn_get(["app/past"], at=before) == [None]
        with pytest.raises(kv.PermissionDeniedError):
            client.timestamp(ago=1)


def test_bad_timestamps(client):
    for wrong in {"at": 0}, {"at": 2**64}, {"at": 5, "age_max": 1}:
        with pytest.raises(kv.InvalidArgumentError):
            client.txn_get(["k"], **wrong)
    with pytest.raises(TypeError):
        client.txn_get(["k"], at=time.time())
    with pytest.raises(kv.InvalidArgumentError):
        client.timestamp(ago=-1)
    with pytest.raises(kv.StoreError) as raised:
        client.txn_get(["k"], at=2**63)
    assert raised.value.kind == "fromFuture"


def test_a_closed_client_asks_for_no_timestamp(client):
    client.close()
    with pytest.raises(kv.ClosedError):
        client.timestamp(ago=1)


def test_the_question_for_a_timestamp_moves_on_if_a_store_names_no_leader(cluster, monkeypatch):
    monkeypatch.setattr(kv.PinionError, "_leader_address", property(lambda _: "", lambda *_: None))
    for first in range(3):
        addresses = cluster.addresses[first:] + cluster.addresses[:first]
        with kv.Client(addresses, **PATIENT) as client:
            assert client.timestamp(ago=0.001) > 0


def test_whole_numbers_may_be_floats(client, keys):
    client.bulk_load(pairs(keys[:1], 1500))
    assert len(list(client.scan(prefix=keys[0], limit=1.2e3))) == 1200
    client.atomic_write([kv.Put(keys[0], "v")])
    assert client.transact(lambda each: each.lock_free(prefix=keys[0], limit=1.0))
    client.txn_watch(keys[0], after=0.0).close()
    with pytest.raises(kv.ConditionFailedError):
        client.atomic_write([kv.Check(keys[0], kv.UnchangedSince(5.0))])
    with pytest.raises(kv.InvalidArgumentError):
        list(client.scan(prefix=keys[0], limit=1.5))

"""The package pinion_kv on a healthy cluster."""

import asyncio
import json
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pinion_kv as kv
import pytest
from cluster import PATIENT, committed, output, wait_until
from plain import connect, with_capnp
from suite import ROOT


@pytest.fixture
def client(cluster):
    with kv.Client(cluster.addresses, **PATIENT) as client:
        yield client


def test_raw_keys(client, keys):
    for key, value in zip(
        keys, [b"", b"\0\xff", bytearray(b"a"), bytes(range(256)) * 4096], strict=True
    ):
        assert client.get(key) is None
        client.put(key, value)
        assert client.get(key) == value
        client.delete(key)
    assert client.compare_and_swap(keys[0], None, "ä")
    assert not client.compare_and_swap(keys[0], b"", "b")
    assert client.get(keys[0].decode()) == "ä".encode()
    client.put(keys[0], "brief", ttl=0.001)
    wait_until(lambda: client.get(keys[0]) is None)


def test_each_connection_has_the_name_and_the_priority(cluster, keys):
    def listed():
        rows = map(json.loads, cluster.command("clients", "--name", "importer").splitlines())
        return {row["id"]: row["is_low_priority"] for row in rows}

    with kv.Client(cluster.addresses, name="importer", low_priority=True, **PATIENT) as low:
        low.get(keys[0])
        first = listed()
        cluster.command("clients", "close", "--name", "importer")
        low.get(keys[0])
        second = listed()
    assert set(first.values()) == set(second.values()) == {True}
    assert not first.keys() & second.keys()


def test_raw_families_are_separate(cluster, client, keys):
    with kv.Client(",".join(cluster.addresses), family="lock", **PATIENT) as other:
        other.put(keys[0], "lock")
        assert (other.batch_get(keys[:1]), client.get(keys[0])) == ([b"lock"], None)


def test_raw_batches(client, keys):
    with pytest.raises(kv.BatchSpansRegionsError):
        client.batch_put(dict.fromkeys(keys, "v"))
    assert client.batch_get(keys) == [None] * 4
    client.batch_put(zip(keys, "abcd", strict=True), per_region=True)
    mixed = [kv.Put(keys[3], "e"), kv.Get(keys[3]), kv.Delete(keys[0]), kv.Get(keys[1])]
    assert client.batch(mixed) == [None, b"e", None, b"b"]
    assert client.batch_get(keys) == [None, b"b", b"c", b"e"]
    client.batch_delete(keys[1:2])
    client.batch_delete(keys[2:], per_region=True)
    assert client.batch_get(keys) == [None] * 4
    assert client.batch_get([]) == []


def test_raw_scans_cross_pages_and_regions(client):
    pairs = [(b"%s%04d" % (stem, n), b"%d" % n) for stem in (b"g\xff", b"h") for n in range(1100)]
    client.batch_put(pairs, per_region=True)
    assert list(client.scan("gz", "i")) == pairs
    assert list(client.scan("gz", "i", reverse=True, limit=1500)) == pairs[::-1][:1500]
    assert list(client.scan(prefix=b"g\xff")) == pairs[:1100]
    assert list(client.scan("h0009", prefix="h000", keys_only=True)) == [(b"h0009", b"")]
    assert list(client.scan("z", prefix="h")) == list(client.scan(limit=0)) == []
    client.delete_range("gz", "h1099")
    assert list(client.scan("gz", "i")) == pairs[-1:]


@pytest.mark.parametrize(
    ("error", "words", "call"),
    [
        (kv.InvalidArgumentError, "at least one", lambda _: kv.Client([])),
        (kv.InvalidArgumentError, "HOST:PORT", lambda _: kv.Client("127.0.0.1")),
        (kv.InvalidArgumentError, "HOST:PORT", lambda _: kv.Client("127.0.0.1:65536")),
        (kv.InvalidArgumentError, "key", lambda client: client.put("", "v")),
        (kv.InvalidArgumentError, "timeout", lambda client: client.get("k", timeout=0)),
        (kv.InvalidArgumentError, "encode", lambda client: client.put("k", "v", ttl=1e30)),
        (kv.InvalidArgumentError, "limit", lambda client: list(client.scan(limit=float("nan")))),
        (kv.InvalidArgumentError, "after end", lambda client: list(client.scan("b", "a"))),
        (kv.InvalidArgumentError, "conditions", lambda c: c.batch([kv.Delete("k", kv.Exists())])),
        (kv.TooLargeError, "4096", lambda client: client.put(bytes(5000), "v")),
        (kv.TooLargeError, "the call has", lambda client: client.put("k", bytes(32 << 20))),
        (TypeError, "not int", lambda client: client.put("k", 5)),
        (TypeError, "one key", lambda client: client.batch_get("key")),
        (TypeError, "AsyncClient", lambda client: client.transact(asyncio.sleep)),
    ],
)
def test_bad_input_is_explained(client, error, words, call):
    with pytest.raises(error, match=words):
        call(client)
    assert client.get("k") is None


def test_a_closed_client_refuses_calls(client):
    client.get("k")
    client.close()
    with pytest.raises(kv.ClosedError):
        client.put("k", "v")


def test_a_client_survives_a_fork_and_need_not_be_closed(cluster, keys):
    program = f"""
import gc, os, pinion_kv
client = pinion_kv.Client({cluster.addresses}, **{PATIENT})
client.put({keys[0]}, "parent")
if os.fork() == 0:
    client.put({keys[0]}, "child")
    gc.collect()
else:
    print(os.wait()[1], client.get({keys[0]}))
"""
    assert output(sys.executable, "-c", program, cwd=ROOT / "python") == "0 b'child'\n"


def test_both_clients_have_the_same_methods():
    for blocking, asynchronous in (
        (kv.Client, kv.AsyncClient),
        (kv.Transaction, kv.AsyncTransaction),
    ):
        assert all(name.startswith("_") for name in set(dir(blocking)) ^ set(dir(asynchronous)))


@with_capnp
async def test_raw_calls_from_asyncio_beside_the_callers_own_pycapnp(cluster, keys):
    async with kv.AsyncClient(cluster.addresses, **PATIENT) as client:
        many = [keys[0] + b"%03d" % number for number in range(200)]
        await asyncio.gather(*(client.put(key, "v") for key in many))
        assert [key async for key, _ in client.scan(prefix=keys[0])] == many
        store = await connect(cluster.addresses[1])
        assert (await store.raw().raw.get(key=many[0])).value == b"v"


def test_atomic_write_checks_conditions(client, keys):
    timestamp = client.atomic_write(kv.Put(key, "1", kv.Absent()) for key in keys)
    for condition in kv.Absent(), kv.Equals("2"), kv.UnchangedSince(timestamp - 1):
        with pytest.raises(kv.ConditionFailedError) as failure:
            client.atomic_write([kv.Put(keys[0], "2"), kv.Check(keys[3], condition)])
        assert failure.value.key == keys[3]
    client.atomic_write([kv.Delete(keys[1], kv.Exists()), kv.Put(keys[2], "", kv.Equals("1"))])
    assert committed(client, keys) == [b"1", None, b"", b"1"]
    assert client.get(keys[0]) is None


def test_a_transaction_reads_its_own_writes(client, keys):
    many = [keys[0] + b"%04d" % number for number in range(1100)]
    with client.begin(strict=True) as transaction:
        for key in many:
            transaction.put(key, key)
        transaction.delete(many[0])
        assert [key for key, _ in transaction.scan(prefix=keys[0], reverse=True)] == many[:0:-1]
        assert committed(client, many[1:2]) == [None]
    assert committed(client, many) == [None, *many[1:]]
    with pytest.raises(kv.ClosedError):
        transaction.put(keys[0], "late")


def test_transact_runs_again_after_a_conflict_on_the_callers_thread(client, keys):
    threads = []

    def append(transaction):
        value = transaction.get(keys[0]) or b""
        if not threads:
            client.atomic_write([kv.Put(keys[0], "other")])
        threads.append(threading.current_thread())
        transaction.put(keys[0], value + b"+")
        return value

    assert client.transact(append) == b"other"
    assert threads == [threading.current_thread()] * 2
    assert committed(client, keys[:1]) == [b"other+"]


def test_check_keeps_a_transaction_from_write_skew(client, keys):
    with pytest.raises(kv.ConflictError) as conflict, client.begin() as transaction:
        transaction.get(keys[0])
        transaction.check(keys[0])
        transaction.put(keys[1], "v")
        client.atomic_write([kv.Put(keys[0], "other")])
    assert (conflict.value.key, conflict.value.retryable) == (keys[0], True)


def test_threads_share_a_client_for_transactions(client, keys):
    def increment(transaction):
        for key, value in zip(keys, transaction.batch_get(keys), strict=True):
            transaction.put(key, str(int(value or 0) + 1))

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(client.transact, [increment] * 20))
    assert committed(client, keys) == [b"20"] * 4


@pytest.mark.parametrize(
    ("error", "then"),
    [
        (KeyError, lambda _: {}["mine"]),
        (kv.InvalidArgumentError, lambda transaction: transaction.put("", "v")),
        (kv.TooLargeError, lambda transaction: transaction.put("k", bytes((8 << 20) + 1))),
        (kv.TooLargeError, lambda transaction: transaction.put("k", bytes(32 << 20))),
        (kv.ConditionFailedError, lambda transaction: transaction.delete("k", kv.Exists())),
    ],
)
def test_a_failed_transaction_writes_nothing(client, keys, error, then):
    def write(transaction):
        transaction.put(keys[0], "v")
        assert transaction.get(keys[0]) == b"v"
        then(transaction)

    with pytest.raises(error):
        client.transact(write)
    assert committed(client, keys[:1]) == [None]


def test_a_transaction_does_not_commit_after_its_deadline(client, keys):
    client.get("k")
    with pytest.raises(kv.TimedOutError), client.begin(timeout=0.01) as transaction:
        transaction.put(keys[0], "v")
        time.sleep(0.02)
    assert committed(client, keys[:1]) == [None]


def test_more_transactions_at_once_than_a_connection_holds(cluster, keys):
    async def test():
        async with kv.AsyncClient(cluster.addresses, **PATIENT) as client:
            reads = (client.transact(lambda each: each.get(keys[0])) for _ in range(1100))
            assert await asyncio.gather(*reads) == [None] * 1100

    asyncio.run(test())

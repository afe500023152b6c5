"""The functions of docs/recipes.md under 32 callers, on keys of several regions."""

import runpy
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from types import SimpleNamespace

import pinion_kv as kv
import pytest
from cluster import PATIENT, Cluster, wait_until
from pinion_kv import tuple as keys
from suite import ROOT

CALLERS = 32
ROUNDS = 12


@pytest.fixture(scope="module")
def client(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("busy-recipes"), stores=1) as lone:
        lone.command("split", "--txn", "cache/g", "log/entries/", "session/", "visits/08")
        with kv.Client(lone.addresses, **PATIENT) as client:
            yield client


def recipe(name):
    return SimpleNamespace(**runpy.run_path(str(ROOT / "examples/python" / name)))


def run_callers(call):
    """Runs `call(caller)` on a thread for each caller, and returns the results."""
    with ThreadPoolExecutor(CALLERS) as pool:
        return list(pool.map(call, range(CALLERS)))


def test_a_counter_counts_each_commit_once(client):
    counter = recipe("busy_counter.py")

    def visit(transaction, page):
        transaction.put(page, "")
        counter.count(transaction)

    def call(caller):
        for number in range(ROUNDS):
            client.transact(partial(visit, page=f"pages/{caller}/{number}"))
            assert counter.total(client) > number

    run_callers(call)
    assert counter.total(client) == CALLERS * ROUNDS
    assert len(list(client.txn_scan(prefix="pages/"))) == CALLERS * ROUNDS


def test_each_consumer_gets_each_entry_of_a_log_once_and_in_order(client):
    log = recipe("event_log.py")
    written = [[b"%d/%d" % (caller, n) for n in range(ROUNDS)] for caller in range(CALLERS)]
    has_ended = threading.Event()

    def produce(caller):
        for entry in written[caller]:
            client.transact(partial(log.append, entry=entry))

    def follow(consumer):
        received = []
        with client.txn_watch("log/end") as watch:
            while True:
                is_last = has_ended.is_set()
                while entries := client.transact(partial(log.consume, consumer=consumer)):
                    received += entries
                if is_last:
                    return received
                watch.poll()

    with ThreadPoolExecutor(4) as pool:
        consumers = [pool.submit(follow, name) for name in ["a", "b", "shared", "shared"]]
        try:
            run_callers(produce)
        finally:
            has_ended.set()
    first, second, one_part, other_part = (consumer.result() for consumer in consumers)
    stored = [entry for _, entry in client.txn_scan(prefix="log/entries/")]
    assert first == second == stored
    assert sorted(one_part + other_part) == sorted(stored)
    assert len(stored) == CALLERS * ROUNDS
    for own in written:
        assert [entry for entry in stored if entry in own] == own


def test_keys_expire_by_a_ttl_or_a_lease(client):
    def call(caller):
        for name, ttl in [("brief", 2), ("lasting", 3600)]:
            client.put(f"{name}/{caller}", "", ttl=ttl)
        lease = client.grant_lease(3600)
        client.atomic_write([kv.Put(f"lasting/{caller}", "", lease=lease)])
        # On a slow machine, the lease may end before the commit.
        try:
            client.atomic_write([kv.Put(f"brief/{caller}", "", lease=client.grant_lease(2))])
        except kv.LeaseEndedError:
            call(caller)

    run_callers(call)
    for scan in [client.scan, client.txn_scan]:
        wait_until(lambda scan=scan: not list(scan(prefix="brief/")))
        assert len(list(scan(prefix="lasting/"))) == CALLERS


def test_sweepers_delete_expired_keys_and_no_renewed_one(client):
    expiry = recipe("expiry.py")
    now = 1000

    def put(caller, number, deadline):
        key = b"session/%d/%d" % (caller, number)
        client.transact(partial(expiry.put_until, key=key, value=b"open", deadline=deadline))
        return key

    def sweep():
        return client.transact(partial(expiry.sweep, now=now))

    def renew_and_sweep(caller):
        renewed = []
        for number in range(0, ROUNDS, 2):
            put(caller, number, now - 1)
            if caller % 4 == 0:
                sweep()
            renewed.append(put(caller, number, now))
        return renewed

    run_callers(lambda caller: [put(caller, number, number) for number in range(ROUNDS)])
    renewed = [key for own in run_callers(renew_and_sweep) for key in own]
    while sweep():
        pass
    expected = dict.fromkeys(renewed, keys.pack((now, b"open")))
    assert dict(client.txn_scan(prefix="session/")) == expected
    assert [key for _, key in client.txn_scan(*keys.range(("expiry",)))] == sorted(renewed)


def test_no_writer_leaves_a_key_under_a_dropped_prefix(client):
    cache = recipe("drop_prefix.py")
    old = client.transact(cache.prefix)
    client.atomic_write(kv.Put(f"{old}{number}", "") for number in range(2000))
    all_have_read = threading.Barrier(CALLERS + 1, timeout=PATIENT["timeout"])
    is_dropped = threading.Event()

    def call(caller):
        prefixes = []

        def write(transaction):
            prefixes.append(cache.prefix(transaction))
            transaction.put(f"{prefixes[-1]}caller-{caller}", "")
            if len(prefixes) == 1:
                all_have_read.wait()
                # Half of the commits race with the drop, and the others follow it.
                assert caller % 2 or is_dropped.wait(PATIENT["timeout"])

        client.transact(write)
        return f"{prefixes[-1]}caller-{caller}"

    with ThreadPoolExecutor(1) as pool:
        writers = pool.submit(run_callers, call)
        all_have_read.wait()
        cache.drop(client)
        is_dropped.set()
    kept = [key.encode() for key in writers.result() if not key.startswith(old)]
    assert len(kept) >= CALLERS // 2
    assert [key for key, _ in client.txn_scan(prefix="cache/0")] == sorted(kept)


def test_a_raw_prefix_is_dropped_by_one_call(client):
    run_callers(lambda caller: client.batch_put({f"old/{caller}/{n}": "" for n in range(100)}))
    client.put("old0", "")
    client.delete_prefix("old/")
    assert [key for key, _ in client.scan(prefix="old")] == [b"old0"]

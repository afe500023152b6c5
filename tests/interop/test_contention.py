"""The package pinion_kv on busy keys: locks, computed changes and serializable transactions."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pinion_kv as kv
import pytest
from cluster import PATIENCE_SECONDS


@pytest.fixture
def client(cluster):
    patient = {"timeout": PATIENCE_SECONDS, "failover_after": PATIENCE_SECONDS}
    with kv.Client(cluster.addresses, **patient) as client:
        yield client


def test_a_second_try_has_its_keys(client, keys):
    others = []

    def append(transaction):
        value = transaction.get(keys[0]) or b""
        with client.begin() as other:
            other.get(keys[0])
            other.put(keys[0], "other")
            try:
                others.append(other.commit() > 0)
            except kv.ConflictError as error:
                others.append(error.kind)
        transaction.put(keys[0], value + b"+")

    client.transact(append)
    assert others == [True, "locked"]
    assert client.txn_get(keys[:1]) == [b"other+"]


def test_a_deadlock_ends_the_younger_transaction(client, keys):
    older, younger = client.begin(), client.begin(pessimistic=True)
    assert (older.lock(keys[:1]), younger.get(keys[1])) == ([None], None)
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(older.lock, [keys[1], keys[0]])
        with pytest.raises(kv.DeadlockError) as deadlock:
            younger.get(keys[0])
        assert waiting.result() == [None, None]
    assert (deadlock.value.key, deadlock.value.retryable) == (keys[0], True)
    older.rollback()


def test_a_restart_that_gives_way_keeps_its_keys(client, keys):
    first, second = sorted(keys[:2])
    older = client.begin()
    older.lock([second])

    def is_locked(key):
        try:
            with client.begin() as other:
                other.get(key)
                other.put(key, "other")
        except kv.ConflictError:
            return True
        return False

    tries, has_read = [], threading.Event()

    def copy(transaction):
        tries.append(is_locked(first))
        transaction.put(second, transaction.get(first) + (transaction.get(second) or b""))
        transaction.put(first, "copy")
        has_read.set()

    with ThreadPoolExecutor(1) as pool:
        copying = pool.submit(client.transact, copy)
        assert has_read.wait(10)
        while not (is_locked(first) or copying.done()):
            pass
        older.lock([first])
        older.rollback()
        copying.result()
    assert tries == [False, True]


def test_serializable_prevents_write_skew(client, keys):
    with pytest.raises(kv.ConflictError), client.begin(serializable=True) as transaction:
        transaction.get(keys[0])
        transaction.put(keys[1], "v")
        client.atomic_write([kv.Put(keys[0], "other")])
    assert client.txn_get(keys[:2], from_replicas=True) == [b"other", None]


def test_the_store_computes_changes(client, keys):
    client.atomic_write([kv.Add(keys[0], 5), kv.Append(keys[1], "x"), kv.Max(keys[2], -1)])
    client.transact(lambda transaction: transaction.compute(kv.Min(keys[2], -2)))
    with pytest.raises(kv.OutOfBoundsError) as outside:
        client.atomic_write([kv.Add(keys[0], -6, min=0)])
    with pytest.raises(kv.NotANumberError) as text:
        client.atomic_write([kv.Add(keys[0], 1), kv.Add(keys[1], 1)])
    with pytest.raises(kv.InvalidArgumentError):
        client.atomic_write([kv.Add(keys[0], 2**63)])
    assert (outside.value.key, text.value.key) == (keys[0], keys[1])
    assert client.txn_get(keys[:3], age_max=0.001) == [b"5", b"x", b"-2"]


def test_a_range_is_deleted_in_pages(client, keys):
    client.atomic_write([kv.Put(keys[0] + b"/%03d" % number, "") for number in range(300)])
    assert client.txn_delete_range(keys[0] + b"/001", keys[0] + b"0") == 299
    assert client.txn_get([keys[0] + b"/000", keys[0] + b"/299"]) == [b"", None]

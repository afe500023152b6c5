"""The package pinion_kv as a user of a secure cluster."""

import asyncio
import contextlib
import itertools
import json
import logging
import os
import threading
from concurrent.futures import ThreadPoolExecutor

import pinion_kv as kv
import pytest
from cluster import PATIENT, committed, wait_until
from proxy import Proxy


@pytest.fixture(autouse=True)
def quiet(caplog):
    """asyncio logs what goes wrong in its callbacks."""
    yield
    assert not [each for each in caplog.get_records("call") if each.levelno >= logging.ERROR]


@pytest.fixture
def keys(request):
    """Three keys of this test alone, in order, each in another region."""
    return [f"app/{letter}/{request.node.name}".encode() for letter in "aiq"]


def connect(home, certs, **options):
    return kv.Client(home.addresses, certs=home / certs, **PATIENT, **options)


def events(watch, count):
    changes = itertools.chain.from_iterable(batch.events for batch in watch)
    return sorted(event.key for event in itertools.islice(changes, count))


@pytest.mark.parametrize("certs", ["app", "app-token"])
def test_raw_keys_within_a_prefix(secure, keys, certs):
    with connect(secure, certs) as app, connect(secure, "reader") as reader:
        watch = reader.watch(prefix="app/")
        app.batch_put(dict.fromkeys(keys, "1"), per_region=True)
        assert events(watch, 3) == keys
        assert app.compare_and_swap(keys[0], "1", "2")
        app.put(keys[1], "3", ttl=600)
        pairs = list(zip(keys, [b"2", b"3", b"1"], strict=True))
        for client in app, reader:
            assert client.get(keys[0]) == b"2"
            assert client.batch_get(keys) == [b"2", b"3", b"1"]
            assert [pair for pair in client.scan(prefix="app/") if pair[0] in keys] == pairs
            backward = client.scan(prefix="app/", reverse=True)
            assert [pair for pair in backward if pair[0] in keys] == pairs[::-1]
        app.delete(keys[0])
        app.batch_delete(keys[1:2])
        app.delete_range("app/", "app0")
        assert list(reader.scan(prefix="app/")) == []


@pytest.mark.parametrize("certs", ["app", "app-token"])
def test_transactions_within_a_prefix(secure, keys, certs):
    def add(transaction):
        transaction.put(keys[0], str(int(transaction.lock(keys)[0]) + 1))
        transaction.compute(kv.Add(keys[1], 2))
        transaction.check(keys[2])

    with connect(secure, certs) as app, connect(secure, "reader-token") as reader:
        watch = reader.txn_watch(prefix="app/")
        app.atomic_write([kv.Put(key, "1", kv.Absent()) for key in keys])
        assert events(watch, 3) == keys
        app.transact(add, serializable=True)
        for client in app, reader:
            assert committed(client, keys) == client.txn_get(keys) == [b"2", b"3", b"1"]
            pairs = client.transact(lambda each: list(each.scan(prefix="app/")), strict=True)
            assert [key for key, _ in pairs if key in keys] == keys
        assert app.txn_delete_range("app/", "app0") >= 3


def test_large_values_and_many_calls_with_asyncio(secure, keys):
    async def main():
        async with kv.AsyncClient(secure.addresses, certs=secure / "app", **PATIENT) as client:
            values = [os.urandom(size) for size in (4 << 20, 16384, 70_001)]
            await asyncio.gather(*map(client.put, keys, values))
            read = await asyncio.gather(*map(client.get, keys + keys[1:] * 100))
            assert read == values + values[1:] * 100
            await client.batch_delete(keys, per_region=True)

    asyncio.run(main())


def write_then_read(client, key):
    with client.begin() as transaction:
        transaction.put(key, "v")
        transaction.get("app/a")


WRITES = {
    "put": lambda client, key: client.put(key, "v"),
    "swap": lambda client, key: client.compare_and_swap(key, None, "v"),
    "batch": lambda client, key: client.batch_put({key: "v"}, per_region=True),
    "delete_range": lambda client, key: client.delete_range(key, key + b"z"),
    "atomic_write": lambda client, key: client.atomic_write([kv.Put(key, "v")]),
    "txn_delete_range": lambda client, key: client.txn_delete_range(key, key + b"z"),
    "commit": lambda client, key: client.transact(lambda each: each.put(key, "v")),
    "lock": lambda client, key: client.transact(lambda each: each.lock([key])),
    "write_then_read": write_then_read,
}
READS = {
    "get": lambda client, key: client.get(key),
    "scan": lambda client, key: list(client.scan()),
    "txn_get": lambda client, key: client.txn_get([key]),
    "transact": lambda client, key: client.transact(lambda each: each.get(key)),
    "watch": lambda client, key: client.watch(key),
}


@pytest.mark.parametrize("name", [*WRITES, *READS])
def test_a_call_without_the_right_is_denied(secure, keys, name):
    cases = [("app", b"other")] + [("reader", keys[0])] * (name in WRITES)
    for user, key in cases:
        with connect(secure, user) as client, connect(secure, "admin") as admin:
            with pytest.raises(kv.PermissionDeniedError, match=f"user {user} may not") as raised:
                (WRITES | READS)[name](client, key)
            assert not raised.value.retryable
            assert client.get(keys[0]) is None
            assert [admin.get(key), *admin.txn_get([key])] == [None, None]


def test_a_denied_transaction_runs_once_and_writes_nothing(secure, keys):
    tries = []

    def write(transaction):
        tries.append(transaction.put(keys[0], "v"))
        transaction.get(keys[1])
        transaction.put("other", "v")

    with connect(secure, "app") as client:
        with pytest.raises(kv.PermissionDeniedError, match='write the key "other"'):
            client.transact(write)
        assert (len(tries), client.txn_get(keys[:1])) == (1, [None])


def test_a_client_without_an_identity_is_denied(secure, tmp_path):
    with (
        connect(secure, secure.mix(tmp_path, ca="app")) as client,
        pytest.raises(kv.PermissionDeniedError, match="give a certificate or a token"),
    ):
        client.put("app/a", "v")


def test_the_environment_gives_the_defaults(secure, keys, monkeypatch):
    monkeypatch.setenv("PINION_CERTS", str(secure / "app-token"))
    monkeypatch.setenv("PINION_TOKEN", secure.token("reader"))
    with (
        kv.Client(secure.addresses, **PATIENT) as client,
        pytest.raises(kv.PermissionDeniedError, match="user reader"),
    ):
        client.delete(keys[0])
    for token in secure.token("app"), "":
        with kv.Client(secure.addresses, token=token, **PATIENT) as client:
            client.delete(keys[0])


def test_the_client_logs_in_at_the_next_store(secure, keys):
    with contextlib.closing(Proxy(secure.addresses[0])) as proxy:
        addresses = [proxy.address, secure.addresses[1]]
        with kv.Client(addresses, certs=secure / "app-token", **PATIENT) as client:
            client.put(keys[0], "in secret")
            proxy.close()
            assert client.get(keys[0]) == b"in secret"
            client.delete(keys[0])
        assert proxy.requests.startswith(b"\x16")
        assert b"in secret" not in proxy.requests
        assert secure.token("app").encode() not in proxy.requests


@contextlib.contextmanager
def writing(client, prefix):
    """Writes in two threads. Yields a function that waits for more writes. None may fail."""
    ends, counts = threading.Event(), [0, 0]

    def raw():
        while not ends.is_set():
            old = str(counts[0]) if counts[0] else None
            assert client.compare_and_swap(prefix, old, str(counts[0] + 1))
            counts[0] += 1

    def transactional():
        while not ends.is_set():
            client.transact(lambda each: each.compute(kv.Add(prefix, 1)))
            counts[1] += 1

    def go_on():
        goals = [count + 5 for count in counts]
        for index, task in enumerate(tasks):
            wait_until(lambda at=index, task=task: task.done() or counts[at] >= goals[at])
            assert not task.done(), task.exception()

    with ThreadPoolExecutor() as pool:
        tasks = [pool.submit(raw), pool.submit(transactional)]
        try:
            go_on()
            yield go_on
            go_on()
        finally:
            ends.set()
    assert [task.result() for task in tasks] == [None, None]
    assert [int(client.get(prefix)), int(client.txn_get([prefix])[0])] == counts


def is_denied(client, key):
    try:
        client.get(key)
    except kv.PermissionDeniedError:
        return True
    return False


def test_rights_change_under_a_client(secure):
    secure.add_user("mover", "--write kept/ --write lost/")
    with connect(secure, "mover") as client:
        with writing(client, "kept/count"):
            assert not is_denied(client, "lost/key")
            secure.run("role set mover --write kept/")
            wait_until(lambda: is_denied(client, "lost/key"))
        secure.run("cert revoke mover")
        wait_until(lambda: is_denied(client, "kept/key"))
        # The next connection finds the new certificate.
        secure.run("cert client mover --out mover --new-key")
        wait_until(lambda: not is_denied(client, "kept/key"))


def test_a_cluster_changes_to_tls_under_a_client(home):
    def store():
        return json.loads(home.run("cluster status --output json"))["security"]["stores"][0]

    home.run("init --data-dir 1", certs=None)
    home.start("1")
    home.run("cert authority admin --allow-plain", certs=None)
    home.run("cert admin caller --out caller --allow-plain")
    with connect(home, "caller") as client, writing(client, "count") as go_on:
        home.run("cert store 1 --out 1/certs --allow-plain")
        wait_until(lambda: store()["takes_tls"])
        go_on()
        assert store()["plain_connections"] > 0
        (home / "1/certs/allow-plain").unlink()
        wait_until(lambda: not store()["takes_plain"] and store()["plain_connections"] == 0)

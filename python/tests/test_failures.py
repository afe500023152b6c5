"""The package pinion_kv when stores are unreachable or answers are lost."""

import asyncio
import contextlib
import socket
from concurrent.futures import ThreadPoolExecutor

import pinion_kv as kv
import pytest
from cluster import PATIENT, committed, wait_until
from pinion_kv._calls.deadline import Deadline
from pinion_kv._calls.retry import Effect, from_error, from_exception
from pinion_kv._kv.batch import raise_failures
from proxy import Proxy
from support import warm


@pytest.fixture
def proxy(cluster):
    with contextlib.closing(Proxy(cluster.addresses[0])) as proxy:
        yield proxy


@pytest.fixture(params=["shared", "own"])
def client(proxy, request):
    """A client that is connected through the proxy, with or without a connection for its caller."""
    with kv.Client(proxy.address, **PATIENT) as client:
        client.get("k")
        yield warm(client) if request.param == "own" else client


@pytest.fixture
def witness(cluster):
    with kv.Client(cluster.addresses, **PATIENT) as client:
        yield client


@pytest.fixture
def start():
    """Runs a function on another thread."""
    with ThreadPoolExecutor() as pool:
        yield pool.submit


@pytest.fixture
def refusing():
    """An address at which nobody listens."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{reserved.getsockname()[1]}"


def test_an_unreachable_store_is_named_or_skipped(cluster, refusing, keys):
    with pytest.raises(kv.UnavailableError, match=refusing):
        kv.Client(refusing, timeout=0.5).put(keys[0], "v")
    by_name = cluster.addresses[0].replace("127.0.0.1", "localhost")
    assert kv.Client([refusing, by_name], **PATIENT).compare_and_swap(keys[0], None, "v")


def test_a_read_leaves_a_silent_store(cluster, proxy, witness, keys):
    witness.put(keys[0], "v")
    stores, options = [proxy.address, cluster.addresses[1]], {**PATIENT, "failover_after": 0.4}
    with kv.Client(stores, **options) as old, kv.Client(stores, **options) as new:
        old.get("k")
        proxy.answering.clear()
        assert old.get(keys[0]) == new.get(keys[0]) == b"v"


def test_a_read_is_sent_again_after_a_lost_answer(proxy, client, start, keys):
    proxy.answering.clear()
    read = start(client.get, keys[0])
    wait_until(lambda: keys[0] in proxy.requests)
    proxy.cut()
    assert read.result() is None
    assert proxy.requests.count(keys[0]) == 2


RAW_WRITES = {
    "put": lambda client, key: client.put(key, "v"),
    "swap": lambda client, key: client.compare_and_swap(key, None, "v"),
    "batch_put": lambda client, key: client.batch_put({key: "v"}),
    "batch": lambda client, key: client.batch([kv.Get("k"), kv.Put(key, "v")]),
}
COMMITS = {
    "atomic_write": lambda client, key: client.atomic_write([kv.Put(key, "v")]),
}


@pytest.mark.parametrize("name", RAW_WRITES | COMMITS)
def test_a_write_is_not_sent_again_after_a_lost_answer(proxy, client, witness, start, keys, name):
    proxy.answering.clear()
    write = start((RAW_WRITES | COMMITS)[name], client, keys[0])
    wait_until(lambda: committed(witness, keys)[0] if name in COMMITS else witness.get(keys[0]))
    proxy.cut()
    assert isinstance(write.exception(), kv.UndeterminedError)
    assert client.get("k") is None
    assert proxy.requests.count(keys[0]) == 1


def test_transact_asks_and_does_not_write_again_after_a_lost_answer(
    proxy, client, witness, start, keys
):
    def write(transaction):
        transaction.put(keys[0], "the value")
        transaction.name()
        proxy.answering.clear()
        return "result"

    done = start(client.transact, write)
    wait_until(lambda: committed(witness, keys)[0])
    proxy.cut()
    assert done.result() == "result"
    assert proxy.requests.count(b"the value") == 1


def test_at_the_deadline_a_read_times_out_and_a_write_is_undetermined(proxy, client, keys):
    proxy.answering.clear()
    with pytest.raises(kv.TimedOutError):
        client.get(keys[0], timeout=0.05)
    # The timeout has retired the connection, and the write needs a new one.
    proxy.answering.set()
    client.get("k")
    proxy.answering.clear()
    with pytest.raises(kv.UndeterminedError):
        client.put(keys[0], "v", timeout=0.5)
    proxy.answering.set()
    assert client.get("k") is None


def test_the_client_moves_on_after_its_own_timeout(cluster, proxy):
    with kv.Client([proxy.address, cluster.addresses[1]], **PATIENT) as client:
        client.get("k")
        proxy.answering.clear()
        with pytest.raises(kv.TimedOutError):
            client.get("k", timeout=0.2)
        proxy.answering.set()
        assert client.get("the next call") is None
        assert b"the next call" not in proxy.requests


def test_closing_ends_a_call_in_flight(proxy, client, start, keys):
    proxy.answering.clear()
    read = start(client.get, keys[0])
    wait_until(lambda: keys[0] in proxy.requests)
    client.close()
    assert isinstance(read.exception(), kv.ClosedError)


def test_transact_runs_again_if_the_store_is_lost_before_the_commit(proxy, client, keys, start):
    unused = list(keys)

    def cut_during_the_read():
        wait_until(lambda: b"in flight" in proxy.requests)
        proxy.cut()

    def write(transaction):
        transaction.put(unused.pop(0), "v")
        transaction.get("k")
        if len(unused) == 3:
            # Between two calls the try could go on, on a connection that was just being opened.
            proxy.calling.clear()
            start(cut_during_the_read)
            transaction.get("in flight")

    client.transact(write)
    assert committed(client, keys) == [None, b"v", None, None]


def test_a_transaction_takes_two_round_trips(proxy, client, witness, start, keys):
    def write(transaction):
        transaction.batch_get(keys)
        proxy.answering.clear()
        for key in keys:
            transaction.put(key, "v")

    proxy.answering.clear()
    done = start(client.transact, write)
    wait_until(lambda: keys[3] in proxy.requests)
    proxy.answering.set()
    wait_until(lambda: committed(witness, keys) == [b"v"] * 4)
    proxy.answering.set()
    done.result()


def test_a_transaction_with_a_cancelled_read_commits_nothing(proxy, witness, keys):
    async def test():
        async with kv.AsyncClient(proxy.address, **PATIENT) as client, client.begin() as each:
            # The first read is cancelled while it connects, the second after it was sent.
            for key in keys[:2]:
                each.put(key, "v")
                proxy.answering.clear()
                with pytest.raises(asyncio.TimeoutError):
                    await asyncio.wait_for(each.get(key), 0.05)
                proxy.answering.set()
                await client.get("k")

    with pytest.raises(kv.DroppedStepError):
        asyncio.run(test())
    assert committed(witness, keys) == [None] * 4


@pytest.mark.parametrize(
    ("kind", "effect", "expected"),
    [
        ("timedOut", Effect.RAW_WRITE, kv.UndeterminedError),
        ("timedOut", Effect.COMMIT, kv.TimedOutError),
        ("undetermined", Effect.RAW_WRITE, kv.UndeterminedError),
        ("undetermined", Effect.COMMIT, kv.UndeterminedError),
        ("internal", Effect.RAW_WRITE, kv.UndeterminedError),
        ("serverBusy", Effect.RAW_WRITE, kv.UnavailableError),
        ("serverBusy", Effect.RANGE_WRITE, kv.UndeterminedError),
        ("serverBusy", Effect.BATCH_WRITE, kv.UnavailableError),
        ("timedOut", Effect.BATCH_WRITE, kv.UndeterminedError),
        ("regionNotFound", Effect.BATCH_WRITE, kv.UndeterminedError),
        ("regionNotFound", Effect.RAW_WRITE, kv.UnavailableError),
        ("corruption", Effect.RAW_WRITE, kv.UndeterminedError),
        ("corruption", Effect.COMMIT, kv.UndeterminedError),
        ("corruption", Effect.READ, kv.StoreError),
        ("diskFull", Effect.RAW_WRITE, kv.StoreError),
    ],
)
def test_only_a_refusal_that_changed_nothing_is_retryable(kind, effect, expected):
    error = from_error({kind: None}, effect)
    assert (type(error), error.kind) == (expected, kind)
    assert error.retryable == (expected is kv.UnavailableError)


def test_a_users_limit_has_changed_nothing_and_its_pause_is_kept():
    sent = {"serverBusy": {"retryAfterMs": 600}, "code": "rateLimited"}
    error = from_error(sent, Effect.RANGE_WRITE)
    assert (type(error), error.code) == (kv.UnavailableError, "rateLimited")
    assert not asyncio.run(Deadline(0.5).back_off(error))


@pytest.mark.parametrize("written", [0, 1])
def test_a_partly_written_batch_is_not_retryable(written):
    results = [None] * written + [kv.UnavailableError()]
    with pytest.raises(kv.BatchError) as raised:
        raise_failures([{"put": b""}] * len(results), results)
    assert raised.value.retryable == (not written)


def test_a_write_that_a_stopping_store_gives_up_is_undetermined():
    reason = "the store stopped during this call; it may have been executed"
    error = from_exception("DISCONNECTED", reason, "lost", Effect.RAW_WRITE)
    assert isinstance(error, kv.UndeterminedError)

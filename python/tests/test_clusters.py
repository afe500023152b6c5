"""The package pinion_kv stays in its cluster. If it is told to follow, it takes nothing along."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import pinion_kv as kv
import pytest
from cluster import PATIENT, Cluster, wait_until
from pinion_kv._kv import scan as scan_module
from pinion_kv._leases import wait_queue
from support import Balancer, listen, warm


@pytest.fixture
def proxy(cluster: Cluster) -> Iterator[Balancer]:
    with contextlib.closing(Balancer(cluster.addresses[0])) as proxy:
        yield proxy


@pytest.fixture
def client(proxy: Balancer) -> Iterator[kv.Client]:
    with kv.Client(proxy.address, follow_replaced_cluster=True, **PATIENT) as client:
        yield warm(client)


@pytest.fixture
def replace(proxy: Balancer, address: str) -> Callable[[], None]:
    """Puts another cluster behind the proxy, which forgets the requests so far."""

    def replace() -> None:
        proxy.lead_to(address)
        proxy.requests.clear()

    return replace


@contextlib.contextmanager
def raises_not_match() -> Iterator[pytest.ExceptionInfo[kv.StoreError]]:
    with pytest.raises(kv.StoreError) as raised:
        yield raised
    assert raised.value.kind == raised.value.code == "clusterNotMatch"
    assert not raised.value.retryable


def id_at(address: str) -> str:
    with kv.Client(address, **PATIENT) as client:
        client.get("k")
        return f"{client._inner._stores.connector.cluster.id:016x}"


@pytest.mark.parametrize(
    "text", ["", "12", "0x0123456789abcd", "g" * 16, "1" * 17, "1" * 16 + "\n"]
)
def test_a_bad_id_is_an_invalid_argument(text: str) -> None:
    with pytest.raises(kv.InvalidArgumentError):
        kv.Client("127.0.0.1:1", cluster_id=text)


def test_a_refusal_names_both_ids(cluster: Cluster, address: str) -> None:
    own = id_at(cluster.addresses[0])
    with raises_not_match() as raised:
        kv.Client(address, cluster_id=own.upper(), timeout=6000).get("k")
    assert own in str(raised.value) and id_at(address) in str(raised.value)


def test_another_cluster_is_only_asked_who_it_is(
    proxy: Balancer, replace: Callable[[], None], keys: list[bytes]
) -> None:
    with kv.Client(proxy.address, name="a client's name", **PATIENT) as client:
        lease = warm(client).hold_lease(600)
        watch = client.watch(keys[0])
        replace()
        for call in [
            lambda: client.get(keys[0]),
            lambda: client.put(keys[0], "v"),
            lambda: client.transact(lambda each: each.put(keys[0], "v")),
            lambda: client.timestamp(ago=1),
            lambda: client.bulk_load({keys[0]: "v"}),
            watch.poll,
            lease.revoke,
        ]:
            with raises_not_match():
                call()
    for secret in keys[0], b"a client's name", lease.id.to_bytes(8, "little"):
        assert secret not in proxy.requests


@pytest.fixture
def beside_another(proxy: Balancer, address: str) -> Iterator[kv.Client]:
    """A client with a short timeout, whose second address leads to another cluster."""
    own = id_at(proxy.address)
    with kv.Client([proxy.address, address], cluster_id=own, timeout=1) as client:
        client.get("k", timeout=PATIENT["timeout"])
        yield client


def interrupt(proxy: Balancer, client: kv.Client) -> None:
    """Keeps the client from its cluster for longer than any call of a waiter or observer takes."""
    proxy.is_down = True
    proxy.cut()
    with raises_not_match():
        client.get("k", timeout=wait_queue._WAITING_CALL_SECONDS + 2)
    proxy.is_down = False


def test_waiters_and_observers_outlast_an_outage_beside_another_cluster(
    beside_another: kv.Client, proxy: Balancer, cluster: Cluster, keys: list[bytes]
) -> None:
    client = beside_another
    patience = PATIENT["timeout"]
    with kv.Client(cluster.addresses, **PATIENT) as other, ThreadPoolExecutor() as pool:
        held = other.lock(keys[0], ttl=600)
        leaders = client.election(keys[1]).observe()
        assert next(leaders) is None
        observing = pool.submit(next, leaders)
        waiting = pool.submit(client.lock, keys[0], ttl=600, wait=patience)
        try:
            wait_until(lambda: client._inner._wait_queues._queues)
            interrupt(proxy, client)
            held.release()
            won = other.election(keys[1]).campaign("leader", ttl=600)
            errors = [each.exception(patience) for each in (waiting, observing)]
            assert errors == [None, None]
            assert waiting.result().fence > held.fence
            assert observing.result() == kv.Leader(b"leader", won.fence)
        finally:
            client.close()


@pytest.mark.parametrize("certs", ["app", "app-token"])
def test_a_user_learns_the_id_and_the_stores(secure, certs: str) -> None:
    with kv.Client(secure.addresses[0], certs=secure / certs, discover=True, **PATIENT) as client:
        client.get("app/k")
        connector = client._inner._stores.connector
        wait_until(lambda: connector.order.count() == 4)
        assert connector.cluster.id


@pytest.mark.parametrize("scan", ["scan", "txn_scan"])
def test_a_scan_ends(
    client: kv.Client,
    replace: Callable[[], None],
    keys: list[bytes],
    monkeypatch: pytest.MonkeyPatch,
    scan: str,
) -> None:
    monkeypatch.setattr(scan_module, "_FIRST_PAGE_PAIRS", 1)
    for key in keys[0] + b"1", keys[0] + b"2":
        client.put(key, "v")
        client.atomic_write([kv.Put(key, "v")])
    pairs = getattr(client, scan)(prefix=keys[0])
    next(pairs)
    replace()
    with raises_not_match():
        next(pairs)


@pytest.mark.parametrize("step", ["get", "lock", "commit"])
@pytest.mark.parametrize("pessimistic", [False, True])
def test_a_transaction_ends(
    client: kv.Client,
    proxy: Balancer,
    replace: Callable[[], None],
    keys: list[bytes],
    step: str,
    pessimistic: bool,
) -> None:
    def function(transaction: kv.Transaction) -> None:
        transaction.get(keys[0])
        replace()
        client.get("k")
        if step != "commit":
            (transaction.batch_get if step == "get" else transaction.lock)(keys[1:2])
        transaction.put(keys[1], "v")

    with raises_not_match():
        client.transact(function, pessimistic=pessimistic)
    assert keys[1] not in proxy.requests


def test_timestamps_and_names_stay_behind(
    client: kv.Client, replace: Callable[[], None], keys: list[bytes]
) -> None:
    with client.begin() as transaction:
        transaction.put(keys[0], "v")
        name = transaction.name()
    timestamp = client.timestamp()
    with listen() as notices:
        replace()
        with raises_not_match():
            client.outcome(name)
        wait_until(lambda: "cluster_changed" in notices.kinds())
    with raises_not_match():
        client.txn_get(keys, at=timestamp)
    with pytest.raises(kv.WatchLostError):
        client.txn_watch(keys[0], after=timestamp)
    assert client._inner._stores.connector.cluster.latest_commit_ts == 0


def test_an_unknown_outcome_stays_unknown(
    client: kv.Client, proxy: Balancer, replace: Callable[[], None], keys: list[bytes]
) -> None:
    def function(transaction: kv.Transaction) -> None:
        transaction.get(keys[0])
        transaction.put(keys[0], "the value")
        proxy.forget()

    with ThreadPoolExecutor() as pool:
        done = pool.submit(client.transact, function)
        wait_until(lambda: b"the value" in proxy.requests)
        replace()
        assert isinstance(done.exception(), kv.UndeterminedError)
    assert keys[0] not in proxy.requests


def test_no_call_names_an_earlier_lease(
    client: kv.Client, proxy: Balancer, replace: Callable[[], None], keys: list[bytes]
) -> None:
    held = client.hold_lease(600)
    granted = client.grant_lease(600)
    replace()
    new = client.grant_lease(600)
    assert held.is_lost()
    for call in [
        held.revoke,
        lambda: client.revoke_lease(granted),
        lambda: client.describe_lease(granted),
        lambda: client.atomic_write([kv.Put(keys[0], "v", lease=held)]),
        lambda: client.transact(lambda each: (each.get(keys[0]), each.demand_lease(granted))),
    ]:
        with pytest.raises(kv.LeaseEndedError):
            call()
    states = client.keep_alive([granted, new], return_errors=True)
    assert [type(state) for state in states] == [kv.LeaseEndedError, kv.LeaseInfo]
    assert not any(lease.to_bytes(8, "little") in proxy.requests for lease in (held.id, granted))


def test_the_wait_for_a_lock_ends(
    client: kv.Client, cluster: Cluster, replace: Callable[[], None], keys: list[bytes]
) -> None:
    with (
        kv.Client(cluster.addresses, **PATIENT) as holder,
        holder.lock(keys[0], ttl=600),
        ThreadPoolExecutor() as pool,
    ):
        waiting = pool.submit(client.lock, keys[0], ttl=600, wait=PATIENT["timeout"])
        wait_until(lambda: client._inner._wait_queues._queues)
        replace()
        assert isinstance(waiting.exception(), kv.LeaseEndedError)
    assert client.txn_get(keys[:1]) == [None]

"""Leases, locks and elections of the package pinion_kv."""

import asyncio
import contextlib
import functools

import pinion_kv as kv
import pytest
from cluster import PATIENCE_SECONDS, PATIENT, wait_until
from proxy import Proxy

# No lease of this time ends by itself during a test.
LONG = 600
RECORDS = b"\xff\xff\xffpinion/lease/"


@pytest.fixture
def client(cluster):
    with kv.Client(cluster.addresses, **PATIENT) as client:
        yield client


def assert_refused(client, lease, key, error):
    def demand(transaction):
        transaction.demand_lease(lease)
        transaction.put(key, "v")

    for call in (
        lambda: client.describe_lease(lease),
        lambda: client.keep_alive([lease]),
        lambda: client.revoke_lease(lease),
        lambda: client.atomic_write([kv.Put(key, "v", lease=lease)]),
        lambda: client.atomic_write([kv.DemandLease(lease), kv.Put(key, "v")]),
        lambda: client.atomic_write([kv.DemandLease(lease)]),
        lambda: client.transact(demand),
        lambda: client.transact(lambda each: (each.get(key), each.demand_lease(lease))),
    ):
        with pytest.raises(error) as raised:
            call()
        assert raised.value.lease == lease
    assert isinstance(client.keep_alive([lease], return_errors=True)[0], error)
    assert lease not in [each.id for each in client.leases()]
    assert client.txn_get([key]) == [None]


def test_the_keys_of_a_lease_are_deleted_together(client, keys):
    with client.hold_lease(LONG) as lease:
        client.atomic_write(kv.Put(key, "v", lease=lease) for key in keys[1:])
        client.transact(lambda each: each.put(keys[0], "", lease=lease.id))
        after = client.atomic_write([kv.DemandLease(lease), kv.Put(keys[3], "kept")])
        info = client.describe_lease(lease)
        assert (info.id, info.ttl, info.keys) == (lease.id, LONG, keys[:3])
        assert lease.id in [each.id for each in client.leases()]
        assert not lease.wait_lost(0.01)
    assert lease.is_lost()
    assert client.txn_get(keys) == [None, None, None, b"kept"]
    events = next(batch.events for batch in client.txn_watch(after=after) if batch.events)
    assert [(event.kind, event.key) for event in events] == [("delete", key) for key in keys[:3]]
    assert len({event.commit_ts for event in events}) == 1
    assert_refused(client, lease.id, keys[0], kv.LeaseEndedError)


def test_keep_alive_answers_for_each_lease(client):
    lease = client.grant_lease(LONG)
    states = client.keep_alive([0] * 4096 + [lease], return_errors=True)
    assert [type(state) for state in states] == [kv.LeaseEndedError] * 4096 + [kv.LeaseInfo]
    assert client.keep_alive([]) == []
    client.revoke_lease(lease)


def test_only_a_client_with_another_store_keeps_its_lease_at_a_hung_one(cluster, client, keys):
    with (
        contextlib.closing(Proxy(cluster.addresses[0])) as proxy,
        kv.Client(proxy.address, **PATIENT) as stranded,
    ):
        kept = kv.Client([proxy.address, cluster.addresses[1]], **PATIENT).hold_lease(4)
        lost = stranded.lock(keys[0], ttl=4).lease
        revoked = client.hold_lease(4)
        client.revoke_lease(revoked)
        proxy.calling.clear()
        assert revoked.wait_lost(PATIENCE_SECONDS)
        with client.lock(keys[0], wait=PATIENCE_SECONDS):
            assert lost.is_lost()
        assert not kept.is_lost()
        kept.revoke()
    assert_refused(client, lost.id, keys[0], kv.LeaseEndedError)


def test_bad_input(client, keys):
    for ttl in 0, 0.5, -1, 31 * 86400, float("nan"):
        with pytest.raises(kv.InvalidArgumentError):
            client.hold_lease(ttl)
    for name, wait in (keys[0], -1), ("", None):
        with pytest.raises(kv.InvalidArgumentError):
            client.lock(name, wait=wait)
    with pytest.raises(TypeError):
        client.keep_alive(["1"])
    assert_refused(client, 0, keys[0], kv.LeaseEndedError)
    with client.hold_lease(LONG) as lease:
        with pytest.raises(kv.InvalidArgumentError, match="raw key"):
            client.batch([kv.Put(keys[0], "v", lease=lease)])
        client.atomic_write(kv.Put(b"%s/%d" % (keys[0], n), "", lease=lease) for n in range(1025))
        with pytest.raises(kv.TooLargeError):
            client.atomic_write([kv.Put("k" * 513, "v", lease=lease), kv.Put(keys[2], "v")])
        assert client.txn_get(keys) == [None] * 4
        assert len(client.describe_lease(lease).keys) == 1025


@pytest.fixture(scope="module")
def user(secure):
    """Makes a user's client. `everywhere` may write the empty prefix."""
    secure.add_user("everywhere", "--write=")
    return lambda name: kv.Client(secure.addresses, certs=secure / name, **PATIENT)


def test_a_lease_belongs_to_its_user(user):
    app = user("app")
    with app.lock("app/lock", ttl=LONG) as lock:
        assert_refused(user("everywhere"), lock.lease.id, "app/foreign", kv.LeaseForeignError)
        with pytest.raises(kv.PermissionDeniedError):
            app.lock("elsewhere")
        info = user("admin").describe_lease(lock.lease)
        assert (info.owner, info.keys) == ("app", [b"app/lock"])


def test_a_user_of_all_keys_cannot_reach_the_records_of_leases(user):
    client = user("everywhere")
    watch = client.txn_watch(start=b"\xff")
    with client.lock("hidden", ttl=LONG) as lock:
        for call in (
            functools.partial(client.txn_get, [RECORDS + b"x"]),
            functools.partial(client.begin().lock, [RECORDS + b"x"]),
            functools.partial(client.atomic_write, [kv.Put(RECORDS + b"x", "v")]),
            functools.partial(client.transact, lambda each: each.delete(RECORDS + b"x")),
            functools.partial(client.outcome, kv.TransactionName(lock.fence, RECORDS + b"x")),
        ):
            with pytest.raises((kv.PermissionDeniedError, kv.InvalidArgumentError)):
                call()
        with client.begin() as transaction:
            assert list(transaction.scan(b"\xff")) == []
            assert list(transaction.scan(b"\xff", reverse=True)) == []
            assert transaction.lock_free(b"\xff") == []
        assert client.txn_delete_range(b"\xff", b"") == 0
        while watch.mark < lock.fence:
            assert watch.poll().events == []
        assert client.describe_lease(lock.lease).keys == [b"hidden"]


def test_only_the_exact_form_of_a_record_is_reserved(client, keys):
    with client.lock(keys[0], ttl=LONG):
        client.atomic_write([kv.Put(RECORDS + b"mine", "v")])
        with client.begin() as transaction:
            assert len(list(transaction.scan(RECORDS, RECORDS + b"z"))) == 1
        assert client.txn_delete_range(RECORDS, RECORDS + b"z") == 1
        with pytest.raises(kv.InvalidArgumentError, match="reserved"):
            client.atomic_write([kv.Put(RECORDS + b"e", "v")])
        with pytest.raises(kv.InvalidArgumentError, match="reserved"):
            client.transact(lambda each: each.delete(RECORDS + b"e"))


def test_a_lock_has_one_holder(client, keys):
    first = client.lock(keys[0], ttl=LONG)
    for wait in 0, 0.1:
        with pytest.raises(kv.LockHeldError):
            client.lock(keys[0], wait=wait)
    fence = first.fence
    del first
    with pytest.raises(kv.LeaseEndedError), client.lock(keys[0], wait=PATIENCE_SECONDS) as second:
        assert second.fence > fence
        client.revoke_lease(second.lease)


def test_an_election(client, keys):
    election = client.election(keys[0])
    changes = election.observe()
    assert next(changes) is election.leader() is None
    for value in b"a", b"":
        leader = kv.Leader(value, election.campaign(value, ttl=LONG).fence)
        assert election.leader() == leader
        election.resign()
        assert [next(changes), next(changes)] == [leader, None]
    election.resign()


def test_a_cancelled_waiter_leaves_no_lease_and_closing_loses_the_rest(cluster, client, keys):
    def wait_for_waiters(count):
        wait_until(lambda: sum(each.ttl == LONG + 1 for each in client.leases()) == count)

    async def test():
        async with kv.AsyncClient(cluster.addresses, **PATIENT) as own:
            async with await own.lock(keys[0], ttl=LONG) as first:
                waiter = asyncio.create_task(own.lock(keys[0], ttl=LONG + 1))
                await asyncio.to_thread(wait_until, lambda: len(own._renewals._held) == 2)
                waiter.cancel()
                await asyncio.to_thread(wait_for_waiters, 0)
                successor = asyncio.create_task(own.election(keys[0]).campaign("b", ttl=LONG))
            second = await successor
            assert second.fence > first.fence
            loss = asyncio.create_task(second.lease.wait_lost())
            await asyncio.sleep(0)
        assert await loss
        client.revoke_lease(second.lease)

    asyncio.run(asyncio.wait_for(test(), PATIENCE_SECONDS))

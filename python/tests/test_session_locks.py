"""Locks that use an existing lease, through the blocking client. tests/clients plays asyncio's."""

import contextlib
from concurrent.futures import ThreadPoolExecutor

import pinion_kv as kv
import pytest
from cluster import PATIENCE_SECONDS, PATIENT, wait_until

LONG = 6000


@pytest.fixture
def client(address):
    with kv.Client(address, **PATIENT) as client:
        yield client


def test_threads_of_one_session_hold_a_lock_one_at_a_time(client, keys):
    def count(_):
        with client.lock(keys[0], lease=session) as lock:
            [before] = client.txn_get(keys[1:2])
            with client.begin() as transaction:
                transaction.demand_lock(lock)
                transaction.put(keys[1], str(int(before or 0) + 1))
            return lock.fence

    with client.hold_lease(LONG) as session, ThreadPoolExecutor(6) as pool:
        assert len(set(pool.map(count, range(12)))) == 12
    assert client.txn_get(keys[:2]) == [None, b"12"]


def test_a_dropped_lock_and_a_resignation_leave_the_lease_alive(client, keys):
    lease = client.grant_lease(LONG)
    with pytest.raises(kv.InvalidArgumentError):
        client.lock(keys[0], lease=lease, ttl=5)
    client.lock(keys[0], lease=lease)
    election = client.election(keys[0])
    fence = election.campaign("a", lease=lease, wait=PATIENCE_SECONDS).fence
    election.proclaim("b")
    assert election.leader() == kv.Leader(b"b", fence)
    election.resign()
    assert election.leader() is None
    client.revoke_lease(lease)


def test_a_transaction_that_ignores_the_loss_of_its_lock_does_not_commit(client, keys):
    with client.hold_lease(LONG) as session:
        lock = client.lock(keys[0], lease=session)
        client.atomic_write([kv.Delete(keys[0])])
        with pytest.raises(kv.LeaseEndedError), client.begin() as transaction:
            with contextlib.suppress(kv.LeaseEndedError):
                transaction.demand_lock(lock)
            transaction.put(keys[1], "late")
        assert lock.lease.wait_lost(PATIENCE_SECONDS)
        assert not session.is_lost()


@pytest.mark.parametrize("error", [KeyboardInterrupt, kv.UndeterminedError])
def test_a_put_whose_answer_does_not_arrive_is_taken_back(client, keys, monkeypatch, error):
    commit = kv.AsyncTransaction.commit

    async def commit_and_fail(transaction):
        monkeypatch.undo()
        await commit(transaction)
        raise error

    with client.hold_lease(LONG) as session:
        monkeypatch.setattr(kv.AsyncTransaction, "commit", commit_and_fail)
        with pytest.raises(error):
            client.lock(keys[0], lease=session, wait=0)
        wait_until(lambda: client.txn_get(keys[:1]) == [None])

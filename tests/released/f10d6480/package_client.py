"""A program for the package of `f10d6480`: python package_client.py ADDRESS ADMIN_CERTS APP_CERTS

The user of APP_CERTS has a token, and may write the prefix `app/`.
"""

import asyncio
import sys

import pinion_kv as kv
from pytest import raises

TIMEOUT = 60
TTL = 3600


def leases(client: kv.Client) -> None:
    lease = client.grant_lease(TTL)
    client.transact(lambda transaction: transaction.put("k", "v", lease=lease))
    assert client.describe_lease(lease).keys == [b"k"]
    assert [(it.id, it.ttl, it.owner) for it in client.leases()] == [(lease, TTL, "")]
    assert isinstance(client.keep_alive([lease])[0], kv.LeaseInfo)
    client.revoke_lease(lease)
    assert client.txn_get(["k"]) == [None]
    with raises(kv.LeaseEndedError) as caught:
        client.transact(lambda transaction: transaction.put("k", "v", lease=lease))
    assert caught.value.lease == lease


def locks(client: kv.Client) -> None:
    election = client.election("leader")
    with client.lock("leader", ttl=TTL, value="first") as lock:
        assert election.leader() == kv.Leader(b"first", lock.fence)
        assert not lock.lease.is_lost()
        with raises(kv.LockHeldError):
            client.lock("leader", wait=0)
    assert election.campaign("second", ttl=TTL).fence > lock.fence
    election.resign()
    assert election.leader() is None


def queue(client: kv.Client) -> None:
    client.atomic_write([kv.Put("job/1", "a"), kv.Put("job/2", "b")])
    with client.hold_lease(TTL) as lease:
        transaction = client.begin()
        transaction.demand_lease(lease.id)
        [(job, _)] = transaction.lock_free(prefix="job/")
        transaction.delete(job)
        name = str(transaction.name())
        assert transaction.commit() == client.outcome(name)
    assert client.txn_get(["job/1", "job/2"]).count(None) == 1


async def as_user(address: str, certs: str, foreign_lease: int) -> None:
    async with kv.AsyncClient([address], certs=certs, timeout=TIMEOUT) as client:
        async with await client.lock("app/lock", ttl=TTL) as lock:
            assert (await client.describe_lease(lock.lease.id)).owner == "app"
        with raises(kv.LeaseForeignError):
            await client.revoke_lease(foreign_lease)


def main(address: str, admin: str, app: str) -> None:
    assert tuple(map(int, kv.__version__.split(".")[:2])) >= (0, 2)
    with kv.Client(address, certs=admin, timeout=TIMEOUT, failover_after=TIMEOUT) as client:
        for part in (leases, locks, queue):
            part(client)
        lease = client.grant_lease(TTL)
    asyncio.run(as_user(address, app, lease))
    print("done")


if __name__ == "__main__":
    main(*sys.argv[1:])

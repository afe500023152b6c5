"""A program for the package of `4b7f6818`: python package_client.py ADDRESS ADMIN_CERTS APP_CERTS

The user of APP_CERTS has a token, and may write the prefix `app/`.
"""

import asyncio
import sys

import pinion_kv as kv
from pytest import raises

TIMEOUT = 60
TTL = 3600


def proclaim(client: kv.Client) -> None:
    election = client.election("leader")
    with raises(kv.LeaseEndedError):
        election.proclaim("early")
    lock = election.campaign("starting", ttl=TTL)
    election.proclaim("ready")
    assert election.leader() == kv.Leader(b"ready", lock.fence)
    assert client.lease_of("leader").id == lock.lease.id
    election.resign()
    assert client.lease_of("leader") is None


def lose_the_key(client: kv.Client) -> None:
    lock = client.lock("taken", ttl=TTL)
    lock.proclaim("mine")
    client.atomic_write([kv.Delete("taken")])
    with raises(kv.LeaseEndedError):
        lock.proclaim("still mine")


async def wait_as_user(address: str, certs: str) -> None:
    async with kv.AsyncClient([address], certs=certs, timeout=TIMEOUT) as client:
        first = await client.lock("app/lock", ttl=TTL)
        waiter = asyncio.ensure_future(client.lock("app/lock", ttl=TTL, wait=TIMEOUT))
        while len(await client.leases()) < 2:
            assert not waiter.done()
            await asyncio.sleep(0.01)
        await first.release()
        async with await waiter as second:
            await second.proclaim("second")
            assert second.fence > first.fence
            assert await client.election("app/lock").leader() == kv.Leader(b"second", second.fence)
            assert (await client.lease_of("app/lock")).owner == "app"


def main(address: str, admin: str, app: str) -> None:
    assert tuple(map(int, kv.__version__.split(".")[:2])) >= (0, 3)
    with kv.Client(address, certs=admin, timeout=TIMEOUT, failover_after=TIMEOUT) as client:
        proclaim(client)
        lose_the_key(client)
    asyncio.run(wait_as_user(address, app))
    print("done")


if __name__ == "__main__":
    main(*sys.argv[1:])

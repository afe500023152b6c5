"""A program for the package of `d930cb9d`: python python_client.py ADDRESS ADMIN_CERTS APP_CERTS"""

import asyncio
import math
import sys
import uuid

import pinion_kv as kv
from pinion_kv import tuple as tuples
from pytest import raises

TIMEOUT = 60
TTL = 3600


def load_tuples(client: kv.Client) -> None:
    assert tuples.pack(("a", 1)) == b"\x02a\x00\x15\x01"
    every = (None, b"\0", "a", -(1 << 70), 0.5, tuples.Float32(1.5), True, uuid.UUID(int=1), (2,))
    assert tuples.unpack(tuples.pack(every)) == every
    pairs = [(tuples.pack(("order", number)), b"open") for number in (-1, 2, 10)]
    assert client.bulk_load(pairs, ttl=TTL) == len(pairs)
    assert list(client.scan(*tuples.range(("order",)))) == pairs
    assert 0 < client.get_ttl(pairs[0][0]) <= TTL
    assert client.get_ttl("absent") is None


def read_the_past(client: kv.Client) -> None:
    client.atomic_write([kv.Put("past/a", "1"), kv.Put("past/b", "1")])
    before = client.timestamp()
    client.atomic_write([kv.Put("past/a", "2"), kv.Delete("past/b")])
    assert client.txn_get(["past/a"], at=before) == [b"1"]
    assert list(client.txn_scan(prefix="past/")) == [(b"past/a", b"2")]
    last = client.txn_scan(prefix="past/", at=before, reverse=True, limit=1)
    assert list(last) == [(b"past/b", b"1")]


def be_refused(client: kv.Client) -> None:
    with raises(kv.TooLargeError) as large:
        client.put("k" * 5000, "")
    assert large.value.code == "keyTooLarge"
    with raises(kv.StoreError) as full:
        client.put("full/more", "1")
    assert full.value.kind == "diskFull"
    assert full.value.code == "quotaExceeded"
    assert full.value.quota == "full"


async def work_as_user(address: str, certs: str) -> None:
    async with kv.AsyncClient(
        address, certs=certs, timeout=TIMEOUT, failover_after=TIMEOUT, name="job", low_priority=True
    ) as client:
        assert await client.bulk_load({"app/a": "1", "app/b": "2"}) == 2
        assert await asyncio.gather(client.get("app/a"), client.get("app/b")) == [b"1", b"2"]
        assert await client.get_ttl("app/a") == math.inf
        async with await client.lock("app/lock", ttl=TTL):
            assert [key async for key, _ in client.txn_scan(prefix="app/")] == [b"app/lock"]
        with raises(kv.PermissionDeniedError):
            await client.put("other", "1")


def main(address: str, admin: str, app: str) -> None:
    assert tuple(map(int, kv.__version__.split(".")[:2])) >= (0, 4)
    with kv.Client(address, certs=admin, timeout=TIMEOUT, failover_after=TIMEOUT) as client:
        load_tuples(client)
        read_the_past(client)
        be_refused(client)
    asyncio.run(work_as_user(address, app))
    print("done")


if __name__ == "__main__":
    main(*sys.argv[1:])

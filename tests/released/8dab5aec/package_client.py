"""A program for the package of `8dab5aec`: python package_client.py ADDRESS ADMIN_CERTS APP_CERTS

The user of APP_CERTS has a token, and may write the prefix `app/`.
"""

import asyncio
import itertools
import sys

import pinion_kv as kv
from pytest import raises

TIMEOUT = 60


def raw_keys(client):
    client.put("a", "1", ttl=3600)
    assert client.compare_and_swap("a", "1", "2")
    assert not client.compare_and_swap("a", None, "3")
    client.batch_put({"b": "3", "c": "4", "d": "5", "e": "6"}, per_region=True)
    assert client.batch([kv.Get("a"), kv.Put("f", "7"), kv.Delete("b")]) == [b"2", None, None]
    client.delete("c")
    client.batch_delete(["d"])
    client.delete_range("e", "f")
    assert client.batch_get(["a", "b"]) == [b"2", None]
    assert list(client.scan(reverse=True)) == [(b"f", b"7"), (b"a", b"2")]
    with raises(kv.InvalidArgumentError):
        client.get("")


def atomic_writes(client):
    written = client.atomic_write([kv.Put("n", "1", kv.Absent()), kv.Append("s", "x")])
    client.atomic_write([kv.Add("n", 4), kv.Check("s", kv.UnchangedSince(written))])
    client.atomic_write([kv.Max("n", 7, kv.Equals("5")), kv.Min("m", 2)])
    for change, error in [
        (kv.Delete("none", kv.Exists()), kv.ConditionFailedError),
        (kv.Add("n", 1, max=7), kv.OutOfBoundsError),
        (kv.Add("s", 1), kv.NotANumberError),
    ]:
        with raises(error) as caught:
            client.atomic_write([change])
        assert caught.value.key == change.key.encode()
    assert client.txn_get(["m", "n", "s"], from_replicas=True) == [b"2", b"7", b"x"]


def transactions(client):
    def change(transaction):
        assert transaction.lock(["n"]) == [b"7"]
        transaction.compute(kv.Add("n", 1))
        transaction.delete("m")
        transaction.check("s")
        return list(transaction.scan())

    loser = client.begin(serializable=True)
    loser.put("s", loser.get("n"))
    assert client.transact(change, pessimistic=True) == [(b"n", b"8"), (b"s", b"x")]
    with raises(kv.ConflictError):
        loser.commit()
    large = bytes(range(256)) * 1024
    with client.begin() as transaction:
        transaction.put("large", large)
    assert client.txn_get(["large"]) == [large]
    assert client.txn_delete_range("a", "z") == 3


def watches(client):
    def first(watch):
        return next(itertools.chain.from_iterable(batch.events for batch in watch))

    position, mark = client.watch(prefix="w").position, client.txn_watch("w").mark
    client.put("w", "raw")
    committed = client.atomic_write([kv.Put("w", "txn")])
    assert first(client.watch(prefix="w", position=position)) == kv.Event("put", b"w", b"raw")
    event = first(client.txn_watch("w", after=mark))
    assert (event.value, event.commit_ts) == (b"txn", committed)


async def as_user(address, certs):
    async def increment(transaction):
        count = int(await transaction.get("app/count") or 0) + 1
        transaction.put("app/count", str(count))
        return count

    async with kv.AsyncClient([address], certs=certs, timeout=TIMEOUT) as client:
        counts = await asyncio.gather(*(client.transact(increment) for _ in range(3)))
        assert sorted(counts) == [1, 2, 3]
        await client.put("app/k", "v")
        assert [pair async for pair in client.scan(prefix="app/")] == [(b"app/k", b"v")]
        with raises(kv.PermissionDeniedError):
            await client.get("a")


def main(address, admin, app):
    with kv.Client(address, certs=admin, timeout=TIMEOUT, failover_after=TIMEOUT) as client:
        for part in (raw_keys, atomic_writes, transactions, watches):
            part(client)
    asyncio.run(as_user(address, app))
    print("done")


if __name__ == "__main__":
    main(*sys.argv[1:])

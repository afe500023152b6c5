"""Measures a client's processor time for a key. See ../README.md."""

from __future__ import annotations

import asyncio
import functools
import json
import random
import sys
import time
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pinion_kv as kv
import redis
import redis.asyncio
from redis.utils import HIREDIS_AVAILABLE

KEYS = [b"bench/%08d" % number for number in range(4096)]
VALUES = {key: key.ljust(100, b".") for key in KEYS}
ACCOUNTS = [b"account/%05d" % number for number in range(64_000)]

Pair = tuple[bytes, bytes]

# Runs an operation on each of these keys, and checks the answers.
Work = Callable[[str, Sequence[bytes]], None]


def check(is_right: bool) -> None:
    if not is_right:
        sys.exit("a get has returned a wrong value")


def concurrent(
    get: Callable[[bytes], Awaitable[Any]],
    put: Callable[[bytes, bytes], Awaitable[Any]],
    in_flight: int,
) -> Work:
    loop = asyncio.new_event_loop()

    async def caller(operation: str, keys: Sequence[bytes]) -> None:
        for key in keys:
            if operation == "get":
                check(await get(key) == VALUES[key])
            else:
                await put(key, VALUES.get(key, b""))

    async def callers(operation: str, keys: Sequence[bytes]) -> None:
        await asyncio.gather(*(caller(operation, keys[n::in_flight]) for n in range(in_flight)))

    return lambda operation, keys: loop.run_until_complete(callers(operation, keys))


def blocking(get: Callable[[bytes], Any], put: Callable[[bytes, bytes], Any]) -> Work:
    def work(operation: str, keys: Sequence[bytes]) -> None:
        for key in keys:
            if operation == "get":
                check(get(key) == VALUES[key])
            else:
                put(key, VALUES[key])

    return work


def batched(send: Callable[[str, Sequence[bytes]], list[Any]], done: object, size: int) -> Work:
    def work(operation: str, keys: Sequence[bytes]) -> None:
        for first in range(0, len(keys), size):
            batch = keys[first : first + size]
            expected = [VALUES[key] if operation == "get" else done for key in batch]
            check(send(operation, batch) == expected)

    return work


def with_pinion(way: str, address: str, in_flight: int) -> Work:
    if way == "async":
        awaited = kv.AsyncClient(address)
        return concurrent(awaited.get, awaited.put, in_flight)
    client = kv.Client(address)

    def send(operation: str, keys: Sequence[bytes]) -> list[Any]:
        if operation == "get":
            return client.batch([kv.Get(key) for key in keys])
        return client.batch([kv.Put(key, VALUES[key]) for key in keys])

    return batched(send, None, in_flight) if way == "batch" else blocking(client.get, client.put)


def with_redis(way: str, address: str, in_flight: int) -> Work:
    if not HIREDIS_AVAILABLE:
        sys.exit("redis-py does not find hiredis")
    if way == "async":
        awaited = redis.asyncio.Redis.from_url(f"redis://{address}")
        return concurrent(awaited.get, awaited.set, in_flight)
    client = redis.Redis.from_url(f"redis://{address}")

    def send(operation: str, keys: Sequence[bytes]) -> list[Any]:
        pipeline = client.pipeline(transaction=False)
        for key in keys:
            if operation == "get":
                pipeline.get(key)
            else:
                pipeline.set(key, VALUES[key])
        return list(pipeline.execute())

    return batched(send, True, in_flight) if way == "batch" else blocking(client.get, client.set)


def move_one(txn: kv.Transaction | kv.AsyncTransaction, pair: Pair, found: Sequence[Any]) -> None:
    txn.put(pair[0], b"%d" % (int(found[0]) - 1))
    txn.put(pair[1], b"%d" % (int(found[1]) + 1))


def with_other_account(account: bytes) -> Pair:
    while (other := random.choice(ACCOUNTS)) == account:
        pass
    return account, other


def transfers(way: str, address: str, in_flight: int) -> Work:
    """Each key is the account that a transfer debits. Blocking callers are threads."""
    if way == "async":
        awaited = kv.AsyncClient(address)

        async def transfer(account: bytes, _: bytes) -> None:
            pair = with_other_account(account)

            async def attempt(txn: kv.AsyncTransaction) -> None:
                move_one(txn, pair, await txn.batch_get(pair))

            await awaited.transact(attempt)

        return concurrent(awaited.get, transfer, in_flight)
    client = kv.Client(address)
    threads = ThreadPoolExecutor(in_flight)

    def caller(accounts: Sequence[bytes]) -> None:
        for pair in map(with_other_account, accounts):
            client.transact(functools.partial(blocking_attempt, pair))

    def work(_: str, accounts: Sequence[bytes]) -> None:
        list(threads.map(caller, (accounts[n::in_flight] for n in range(in_flight))))

    return work


def blocking_attempt(pair: Pair, txn: kv.Transaction) -> None:
    move_one(txn, pair, txn.batch_get(pair))


def main(side: str, address: str, operation: str, in_flight: str, count: str) -> None:
    library, _, way = side.partition("-")
    if operation == "transfer":
        work = transfers(way, address, int(in_flight))
        keys = random.choices(ACCOUNTS, k=int(count))
    else:
        work = {"pinion": with_pinion, "redis": with_redis}[library](way, address, int(in_flight))
        keys = [KEYS[number % len(KEYS)] for number in range(int(count))]
        work("put", KEYS)
    work(operation, keys[: len(keys) // 5])
    print("warm", flush=True)
    began = time.monotonic()
    before = time.process_time()
    work(operation, keys)
    figures = {
        "cpu_us_per_key": (time.process_time() - before) / len(keys) * 1e6,
        "per_second": len(keys) / (time.monotonic() - began),
    }
    print(json.dumps(figures))


if __name__ == "__main__":
    main(*sys.argv[1:])

"""Measures a client's processor time for an operation. See ../README.md."""

from __future__ import annotations

import asyncio
import json
import random
import sys
import time
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pinion_kv as kv
import redis
import redis.asyncio
from redis.utils import HIREDIS_AVAILABLE

PREFIX = b"bench/"
BATCH_KEYS = 32
ACCOUNTS = [b"account/%05d" % number for number in range(64_000)]
KEYS: list[bytes] = []
VALUES: list[bytes] = []

# Makes one operation on the pair with each of these indexes, and checks the answers.
Work = Callable[[Sequence[int]], object]


def check(is_right: bool) -> None:
    if not is_right:
        sys.exit("an answer is wrong")


def batch_at(index: int) -> slice:
    first = index * BATCH_KEYS % len(KEYS)
    return slice(first, first + BATCH_KEYS)


def move_one(
    txn: kv.Transaction | kv.AsyncTransaction, accounts: list[bytes], found: Sequence[Any]
) -> None:
    txn.put(accounts[0], b"%d" % (int(found[0]) - 1))
    txn.put(accounts[1], b"%d" % (int(found[1]) + 1))


class Awaited:
    """The operations with asyncio. redis-py has only `get` and `put`."""

    def __init__(self, client: Any, put: Callable[[bytes, bytes], Awaitable[Any]]) -> None:
        self.client = client
        self.write = put

    async def get(self, index: int) -> None:
        check(await self.client.get(KEYS[index]) == VALUES[index])

    async def put(self, index: int) -> None:
        await self.write(KEYS[index], VALUES[index])

    async def batch_get(self, index: int) -> None:
        batch = batch_at(index)
        check(await self.client.batch_get(KEYS[batch]) == VALUES[batch])

    async def batch_put(self, index: int) -> None:
        batch = batch_at(index)
        await self.client.batch_put(zip(KEYS[batch], VALUES[batch]))

    async def scan(self, _: int) -> None:
        expected = iter(VALUES)
        async for _key, value in self.client.scan(prefix=PREFIX):
            check(value == next(expected))
        check(next(expected, None) is None)

    async def swap(self, index: int) -> None:
        check(await self.client.compare_and_swap(KEYS[index], VALUES[index], VALUES[index]))

    async def delete_range(self, index: int) -> None:
        await self.client.delete_range(KEYS[index], KEYS[index] + b"/")

    async def transaction(self, index: int) -> None:
        async def attempt(txn: kv.AsyncTransaction) -> None:
            check(await txn.get(KEYS[index]) == VALUES[index])
            txn.put(KEYS[index], VALUES[index])

        await self.client.transact(attempt)

    async def lock(self, index: int) -> None:
        await (await self.client.lock(KEYS[index])).release()

    async def transfer(self, _: int) -> None:
        accounts = random.sample(ACCOUNTS, 2)

        async def attempt(txn: kv.AsyncTransaction) -> None:
            move_one(txn, accounts, await txn.batch_get(accounts))

        await self.client.transact(attempt)

    async def run(self, operation: str, in_flight: int, indexes: Sequence[int]) -> None:
        if operation == "watch":
            async with await self.client.watch(prefix=PREFIX) as watch:
                puts = self.run("put", in_flight, indexes)
                await asyncio.gather(puts, receive(watch, len(indexes)))
            return
        operate = getattr(self, operation.replace("-", "_"))

        async def caller(own: Sequence[int]) -> None:
            for index in own:
                await operate(index)

        await asyncio.gather(*(caller(indexes[n::in_flight]) for n in range(in_flight)))


async def receive(watch: kv.AsyncWatch, count: int) -> None:
    while count > 0:
        for event in (await watch.__anext__()).events:
            check(event.value == VALUES[int(event.key[len(PREFIX) :])])
            count -= 1


def with_tasks(operations: Awaited, operation: str, in_flight: int) -> Work:
    loop = asyncio.new_event_loop()
    return lambda indexes: loop.run_until_complete(operations.run(operation, in_flight, indexes))


def with_threads(client: Any, put: Callable[..., Any], operation: str, in_flight: int) -> Work:
    def transfer(_: int) -> None:
        accounts = random.sample(ACCOUNTS, 2)
        client.transact(lambda txn: move_one(txn, accounts, txn.batch_get(accounts)))

    operations: dict[str, Callable[[int], object]] = {
        "get": lambda index: check(client.get(KEYS[index]) == VALUES[index]),
        "put": lambda index: put(KEYS[index], VALUES[index]),
        "transfer": transfer,
    }
    operate = operations[operation]
    threads = ThreadPoolExecutor(in_flight)

    def caller(own: Sequence[int]) -> None:
        for index in own:
            operate(index)

    return lambda indexes: list(
        threads.map(caller, (indexes[n::in_flight] for n in range(in_flight)))
    )


def batched(send: Callable[[Sequence[int]], list[Any]], is_get: bool, size: int) -> Work:
    """Both libraries raise an exception for a put that fails."""

    def work(indexes: Sequence[int]) -> None:
        for first in range(0, len(indexes), size):
            batch = indexes[first : first + size]
            answers = send(batch)
            check(not is_get or answers == [VALUES[index] for index in batch])

    return work


def with_pinion(way: str, address: str, operation: str, in_flight: int) -> Work:
    if way == "async":
        awaited = kv.AsyncClient(address)
        return with_tasks(Awaited(awaited, awaited.put), operation, in_flight)
    client = kv.Client(address)
    if way == "blocking":
        return with_threads(client, client.put, operation, in_flight)

    def send(batch: Sequence[int]) -> list[Any]:
        if operation == "get":
            return client.batch([kv.Get(KEYS[index]) for index in batch])
        return client.batch([kv.Put(KEYS[index], VALUES[index]) for index in batch])

    return batched(send, operation == "get", in_flight)


def with_redis(way: str, address: str, operation: str, in_flight: int) -> Work:
    if not HIREDIS_AVAILABLE:
        sys.exit("redis-py does not find hiredis")
    if way == "async":
        awaited = redis.asyncio.Redis.from_url(f"redis://{address}")
        return with_tasks(Awaited(awaited, awaited.set), operation, in_flight)
    client = redis.Redis.from_url(f"redis://{address}")
    if way == "blocking":
        return with_threads(client, client.set, operation, in_flight)

    def send(batch: Sequence[int]) -> list[Any]:
        pipeline = client.pipeline(transaction=False)
        for index in batch:
            if operation == "get":
                pipeline.get(KEYS[index])
            else:
                pipeline.set(KEYS[index], VALUES[index])
        return list(pipeline.execute())

    return batched(send, operation == "get", in_flight)


def main(
    side: str, address: str, operation: str, in_flight: str, count: str, file: str, value_bytes: str
) -> None:
    content = Path(file).read_bytes()
    size = int(value_bytes)
    VALUES.extend(content[at : at + size] for at in range(0, len(content), size))
    KEYS.extend(PREFIX + b"%08d" % index for index in range(len(VALUES)))
    library, _, way = side.partition("-")
    connect = {"pinion": with_pinion, "redis": with_redis}[library]
    work = connect(way, address, operation, int(in_flight))
    indexes = [number % len(KEYS) for number in range(int(count))]
    work(indexes[: len(indexes) // 5 + 1])
    print("warm", flush=True)
    sys.stdin.read()
    began = time.monotonic()
    before = time.process_time()
    work(indexes)
    figures = {
        "cpu_us": (time.process_time() - before) / len(indexes) * 1e6,
        "per_second": len(indexes) / (time.monotonic() - began),
    }
    print(json.dumps(figures), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])

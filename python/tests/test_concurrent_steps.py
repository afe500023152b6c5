"""The steps that a transaction of the package pinion_kv starts together travel together."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import Any, TypeVar

import pinion_kv as kv
import pytest
from cluster import PATIENT, wait_until
from proxy import Proxy
from secure import Home
from support import warm_async

T = TypeVar("T")
Function = Callable[[kv.AsyncTransaction], Awaitable[T]]


@pytest.fixture
def proxy(address: str) -> Iterator[Proxy]:
    with contextlib.closing(Proxy(address)) as proxy:
        yield proxy


def run(address: str, keys: list[bytes], function: Function[T], way: str = "transact") -> T:
    """Gives the keys the value "old", and runs a transaction."""

    async def test() -> T:
        async with kv.AsyncClient(address, **PATIENT) as client:
            await client.atomic_write([kv.Put(key, "old") for key in keys])
            await warm_async(client)
            if way == "begin":
                async with client.begin() as transaction:
                    return await function(transaction)
            return await client.transact(function, pessimistic=way == "pessimistic")

    return asyncio.run(test())


async def first_value(pairs: AsyncIterator[tuple[bytes, bytes]]) -> bytes:
    return (await anext(pairs))[1]


async def start(step: Awaitable[T]) -> asyncio.Future[T]:
    task = asyncio.ensure_future(step)
    await asyncio.sleep(0)
    return task


async def in_one_trip(proxy: Proxy, keys: list[bytes], *steps: Awaitable[Any]) -> list[Any]:
    """Holds the answers back until all keys are sent, and demands that none is sent again."""
    proxy.answering.clear()
    proxy.requests.clear()
    results = asyncio.gather(*steps)
    try:
        await asyncio.to_thread(wait_until, lambda: all(key in proxy.requests for key in keys))
        proxy.requests.clear()
    finally:
        proxy.answering.set()
    await results
    assert not any(key in proxy.requests for key in keys)
    return results.result()


WAYS = ["transact", "pessimistic", "begin"]


@pytest.mark.parametrize("way", WAYS)
def test_the_first_gets_take_one_round_trip(proxy: Proxy, keys: list[bytes], way: str) -> None:
    async def function(transaction: kv.AsyncTransaction) -> list[Any]:
        async def indirect() -> list[bytes | None]:
            return await transaction.batch_get([keys[1], keys[0], keys[3]])

        return await in_one_trip(proxy, [*keys[:2], keys[3]], transaction.get(keys[0]), indirect())

    assert run(proxy.address, keys[:2], function, way) == [b"old", [b"old", b"old", None]]


@pytest.mark.parametrize("way", WAYS)
def test_gets_scans_and_locks_take_one_round_trip(
    proxy: Proxy, keys: list[bytes], way: str
) -> None:
    async def function(transaction: kv.AsyncTransaction) -> list[Any]:
        return await in_one_trip(
            proxy,
            keys,
            transaction.get(keys[0]),
            first_value(transaction.scan(prefix=keys[1])),
            transaction.lock([keys[2]]),
            transaction.lock_free(prefix=keys[3]),
        )

    results = run(proxy.address, keys, function, way)
    assert results == [b"old", b"old", [b"old"], [(keys[3], b"old")]]


@pytest.mark.parametrize("way", WAYS)
def test_a_step_sees_no_later_write(address: str, keys: list[bytes], way: str) -> None:
    async def function(transaction: kv.AsyncTransaction) -> list[Any]:
        async def write(value: str) -> None:
            transaction.put(keys[0], value)

        # The last key of these goes in a second call.
        many = [*(b"%s/%d" % (keys[1], number) for number in range(256)), keys[0]]
        results = await asyncio.gather(
            transaction.get(keys[0]),
            write("1"),
            transaction.lock([keys[0]]),
            write("2"),
            transaction.batch_get(many),
            write("3"),
            transaction.get(keys[0]),
        )
        return [results[0], results[2][0], results[4][-1], results[6]]

    assert run(address, keys, function, way) == [b"old", b"1", b"2", b"3"]


@pytest.mark.parametrize("is_sent", [False, True])
def test_a_lock_does_not_pass_an_earlier_get(
    proxy: Proxy, address: str, keys: list[bytes], is_sent: bool
) -> None:
    seen = []

    async def function(transaction: kv.AsyncTransaction) -> None:
        await transaction.get(keys[1])
        if seen:
            return
        await asyncio.to_thread(other.atomic_write, [kv.Put(keys[0], "new")])
        proxy.answering.clear()
        proxy.requests.clear()
        get = asyncio.ensure_future(transaction.get(keys[0]))
        if is_sent:
            await asyncio.to_thread(wait_until, lambda: keys[0] in proxy.requests)
        lock = await start(transaction.lock([keys[0]]))
        proxy.answering.set()
        seen.extend(await asyncio.gather(get, lock, return_exceptions=True))
        raise seen[1]

    with kv.Client(address, **PATIENT) as other:
        run(proxy.address, keys, function)
    assert seen[0] == b"old"
    assert isinstance(seen[1], kv.ConflictError)


def test_a_forbidden_key_fails_only_its_own_get(secure: Home) -> None:
    async def function(transaction: kv.AsyncTransaction) -> list[Any]:
        gets = map(transaction.get, ["app/together/a", "forbidden", "app/together/b"])
        return await asyncio.gather(*gets, return_exceptions=True)

    async def test() -> list[Any]:
        async with kv.AsyncClient(secure.addresses, certs=secure / "app", **PATIENT) as client:
            await client.atomic_write([kv.Put("app/together/b", "old")])
            return await client.transact(function)

    first, forbidden, last = asyncio.run(test())
    assert (first, last) == (None, b"old")
    assert isinstance(forbidden, kv.PermissionDeniedError)


@pytest.mark.parametrize("way", WAYS)
def test_a_cancelled_step_holds_up_no_other(address: str, keys: list[bytes], way: str) -> None:
    async def function(transaction: kv.AsyncTransaction) -> None:
        first, second = [asyncio.ensure_future(transaction.get(key)) for key in keys[:2]]
        await asyncio.sleep(0)
        first.cancel()
        # A cancelled lock ends the transaction at once.
        with contextlib.suppress(kv.ClosedError):
            assert await second == b"old"

    with pytest.raises(kv.DroppedStepError):
        run(address, keys, function, way)

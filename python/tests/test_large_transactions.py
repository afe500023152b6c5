"""Large transactions of the package pinion_kv share the memory of their connection."""

import asyncio
import contextlib

import pinion_kv as kv
import pytest
from cluster import PATIENT, wait_until
from pinion_kv._backpressure import memory_budget
from proxy import Proxy

MIB = bytes(1 << 20)


@pytest.fixture
def no_stall(monkeypatch):
    """No waiter goes on because the machine is slow."""
    monkeypatch.setattr(memory_budget, "_STALL_SECONDS", 600)


def put_mibs(transaction, prefix, count):
    for number in range(count):
        transaction.put(b"%s/%d" % (prefix, number), MIB)


async def hold(client, prefix, mibs):
    """Returns an open transaction whose writes the store has."""
    transaction = client.begin()
    put_mibs(transaction, prefix, mibs)
    await transaction.get(prefix)
    return transaction


async def waiters(client, count):
    memory_budget = client._stores._current.memory_budget
    await asyncio.to_thread(wait_until, lambda: len(memory_budget._waiters) == count)


@pytest.mark.parametrize("reads", ["never", "first", "between"])
def test_each_of_many_commits_in_one_try(address, keys, no_stall, reads):
    count = 12
    tries = []

    async def write(transaction, prefix):
        tries.append(prefix)
        for part in range(4):
            if reads == "between" or (reads == "first" and part == 0):
                await transaction.get(prefix)
            put_mibs(transaction, b"%s/%d" % (prefix, part), 1)

    async def test():
        async with kv.AsyncClient(address, **PATIENT) as client:
            prefixes = [b"%s/%d" % (keys[0], number) for number in range(count)]
            await asyncio.gather(*(client.transact(lambda t, p=it: write(t, p)) for it in prefixes))
            assert not client._stores._current.memory_budget._held

    asyncio.run(test())
    assert len(tries) == count


def test_the_oldest_goes_first_and_a_small_one_passes(address, keys, no_stall):
    async def test():
        async with kv.AsyncClient(address, **PATIENT) as client:
            older, younger = client.begin(), client.begin()
            holder = await hold(client, keys[0], 9)
            commits = []
            for transaction, key in (younger, keys[1]), (older, keys[2]):
                put_mibs(transaction, key, 9)
                commits.append(asyncio.create_task(transaction.commit()))
                await waiters(client, len(commits))
            await client.transact(lambda each: small(each, keys[3]))
            # A holder does not wait behind those that wait for it.
            await small(holder, keys[0])
            assert not any(commit.done() for commit in commits)
            await holder.commit()
            younger_ts, older_ts = await asyncio.gather(*commits)
            assert older_ts < younger_ts

    async def small(transaction, key):
        transaction.put(key, "v")
        await transaction.lock([key])

    asyncio.run(test())


def test_a_nested_transaction_does_not_wait_for_ever(address, keys):
    def outer(transaction):
        put_mibs(transaction, keys[0], 10)
        transaction.get(keys[0])
        client.transact(lambda inner: put_mibs(inner, keys[1], 4))

    with kv.Client(address, **PATIENT) as client:
        client.transact(outer)
        assert client.txn_get([keys[0] + b"/0", keys[1] + b"/0"]) == [MIB, MIB]


@pytest.mark.parametrize("end", ["deadline", "cancel", "rollback"])
def test_a_waiter_that_ends_has_sent_nothing(address, keys, no_stall, end):
    async def test(proxy):
        async with kv.AsyncClient(proxy.address, **PATIENT) as client:
            holder = await hold(client, keys[0], 9)
            waiter = client.begin(timeout=0.5 if end == "deadline" else 600)
            put_mibs(waiter, keys[1], 9)
            call = asyncio.create_task(waiter.get("k") if end == "rollback" else waiter.commit())
            if end != "deadline":
                await waiters(client, 1)
                getattr(call if end == "cancel" else waiter, end)()
            errors = {"deadline": kv.TimedOutError, "rollback": kv.ClosedError}
            with pytest.raises(errors.get(end, asyncio.CancelledError)):
                await call
            await waiters(client, 0)
            holder.rollback()
            await (await hold(client, keys[2], 9)).commit()
        assert keys[1] not in proxy.requests

    with contextlib.closing(Proxy(address)) as proxy:
        asyncio.run(test(proxy))


def test_a_value_that_is_replaced_counts_once(address, keys, no_stall):
    async def test():
        async with kv.AsyncClient(address, **PATIENT) as client, client.begin() as holder:
            for _ in range(12):
                put_mibs(holder, keys[0], 1)
            await holder.get(keys[0])
            await (await hold(client, keys[1], 4)).commit()

    asyncio.run(test())

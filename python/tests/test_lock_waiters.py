"""The waiters for locks of the package pinion_kv."""

import asyncio
import contextlib
import time
from concurrent.futures import ThreadPoolExecutor

import pinion_kv as kv
import pytest
from cluster import PATIENCE_SECONDS, PATIENT, wait_until
from pinion_kv._runtime.thread import run_async
from proxy import Proxy

# No lease of this time ends by itself during a test.
LONG = 600


def wait_for_waiters(client, count):
    wait_until(
        lambda: sum(len(it.leases) for it in list(client._wait_queues._queues.values())) == count
    )


def test_tasks_are_served_in_order_and_cancelled_ones_leave(address):
    async def turn(client):
        async with await client.lock("line/tasks", ttl=LONG) as lock:
            return lock.fence, lock.lease.id

    async def test():
        async with kv.AsyncClient(address, **PATIENT) as client:
            async with await client.lock("line/tasks", ttl=LONG):
                tasks = [asyncio.create_task(turn(client)) for _ in range(40)]
                await asyncio.to_thread(wait_for_waiters, client, 40)
                for task in tasks[::2]:
                    task.cancel()
                await asyncio.to_thread(wait_for_waiters, client, 20)
            turns = await asyncio.gather(turn(client), *tasks[1::2])
            assert [lease for _, lease in sorted(turns)] == sorted(lease for _, lease in turns)
            await asyncio.to_thread(wait_until, lambda: not client._wait_queues._queues)

    asyncio.run(asyncio.wait_for(test(), PATIENCE_SECONDS))


def test_nobody_passes_the_waiter_of_another_client(address):
    with (
        ThreadPoolExecutor() as threads,
        kv.Client(address, **PATIENT) as early,
        kv.Client(address, **PATIENT) as late,
        early.hold_lease(LONG) as lease,
    ):
        with early._inner._wait_queues.enter(b"line/free", lease.id) as ticket:
            assert asyncio.run(run_async(ticket.is_first(0)))
            waiter = threads.submit(late.lock, "line/free", ttl=LONG)
            for wait in 0, 0.1:
                with pytest.raises(kv.LockHeldError, match="is free, but others wait for it"):
                    late.lock("line/free", wait=wait)
            assert not waiter.done()
        waiter.result(PATIENCE_SECONDS).release()


def test_a_first_waiter_learns_that_many_earlier_ones_have_come(address):
    async def displace(queues, earlier, latest):
        with contextlib.ExitStack() as stack:
            ticket = stack.enter_context(queues.enter(b"line/displaced", latest))
            assert await ticket.is_first(PATIENCE_SECONDS)
            tickets = [stack.enter_context(queues.enter(b"line/displaced", it)) for it in earlier]
            assert await tickets[0].is_first(PATIENCE_SECONDS)
            assert not await ticket.is_first(0)

    with kv.Client(address, **PATIENT) as client:
        *earlier, latest = [client.grant_lease(LONG) for _ in range(17)]
        asyncio.run(run_async(displace(client._inner._wait_queues, earlier, latest)))


def test_a_try_passes_silent_waiters_which_keep_their_positions(address):
    key = b"line/silent"
    with ThreadPoolExecutor() as threads, kv.Client(address, **PATIENT) as client:
        with client.lock(key, ttl=LONG):
            silent = [client.grant_lease(LONG) for _ in range(3)]
            for lease in silent:
                asyncio.run(run_async(client._inner._wait_queues.is_first_for_try(key, lease)))
            with pytest.raises(kv.LockHeldError, match="has another holder"):
                client.lock(key, wait=0)
        # This lease ends when the keeper has counted two seconds.
        timer = client.grant_lease(2)
        wait_until(lambda: timer not in [lease.id for lease in client.leases()])
        for wait in 0, 0.1:
            client.lock(key, wait=wait).release()
        with client._inner._wait_queues.enter(key, silent[0]) as ticket:
            assert asyncio.run(run_async(ticket.is_first(0)))
            later = threads.submit(client.lock, key)
            wait_for_waiters(client._inner, 2)
            assert not later.done()
        for lease in silent:
            client.revoke_lease(lease)
        later.result(PATIENCE_SECONDS).release()


def test_closing_a_client_ends_its_waiters(address):
    with ThreadPoolExecutor(20) as threads, kv.Client(address, **PATIENT).lock("line/closed"):
        with kv.Client(address, **PATIENT) as client:
            waiters = [threads.submit(client.lock, "line/closed") for _ in range(20)]
            wait_for_waiters(client._inner, 20)
        assert {type(each.exception(PATIENCE_SECONDS)) for each in waiters} == {kv.ClosedError}


def test_a_given_wait_covers_a_store_that_does_not_answer_yet(address):
    with (
        ThreadPoolExecutor() as threads,
        contextlib.closing(Proxy(address)) as proxy,
        kv.Client(proxy.address, timeout=0.5) as client,
    ):
        proxy.calling.clear()
        standby = threads.submit(client.lock, "line/standby", wait=PATIENCE_SECONDS)
        for wait in None, 0.8:
            begun = time.monotonic()
            with pytest.raises(kv.UnavailableError):
                client.lock("line/standby", wait=wait)
            assert time.monotonic() - begun >= (wait or 0)
        proxy.calling.set()
        standby.result().release(timeout=PATIENCE_SECONDS)


def test_endless_waits_outlast_an_outage_once_the_client_has_connected(address):
    async def test(proxy):
        async with kv.AsyncClient(proxy.address, timeout=1) as client:
            election = client.election("line/outage")
            proxy.calling.clear()
            for endless in election.campaign("me"), anext(election.observe()):
                with pytest.raises((kv.UnavailableError, kv.TimedOutError)):
                    await endless
            proxy.cut()
            await client.get("k", timeout=PATIENCE_SECONDS)
            proxy.calling.clear()
            observed = asyncio.ensure_future(anext(election.observe()))
            with pytest.raises((kv.UnavailableError, kv.TimedOutError)):
                await client.get("k", timeout=1.5)
            proxy.cut()
            assert await observed is None

    with contextlib.closing(Proxy(address)) as proxy:
        asyncio.run(asyncio.wait_for(test(proxy), PATIENCE_SECONDS))

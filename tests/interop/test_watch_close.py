"""A watch of the package pinion_kv can be closed, even while its store does not answer."""

import asyncio
import contextlib
from concurrent.futures import ThreadPoolExecutor

import pinion_kv as kv
import pytest
from cluster import PATIENT, wait_until
from proxy import Proxy


@pytest.fixture
def proxy(address):
    with contextlib.closing(Proxy(address)) as proxy:
        yield proxy


def test_another_thread_ends_the_iteration(proxy, keys):
    with ThreadPoolExecutor() as pool, kv.Client(proxy.address, **PATIENT) as client:
        with client.watch(keys[0]) as watch:
            proxy.answering.clear()
            proxy.requests.clear()
            batches = pool.submit(list, watch)
            wait_until(lambda: keys[0] in proxy.requests)
        assert batches.result() == list(watch) == []
        watch.close()
        with pytest.raises(kv.ClosedError, match="watch"):
            watch.poll()
        proxy.answering.set()
        assert client.get(keys[0]) is None


def test_another_task_ends_the_iteration(proxy, keys):
    async def collect(watch):
        return [batch async for batch in watch]

    async def test():
        async with kv.AsyncClient(proxy.address, **PATIENT) as client:
            async with await client.txn_watch(keys[0]) as watch:
                proxy.answering.clear()
                proxy.requests.clear()
                batches = asyncio.create_task(collect(watch))
                await asyncio.to_thread(wait_until, lambda: keys[0] in proxy.requests)
            assert await batches == []

    asyncio.run(test())

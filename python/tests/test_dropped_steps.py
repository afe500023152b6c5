"""A transaction of the package pinion_kv commits nothing if one of its steps was dropped."""

import asyncio
import contextlib
from unittest import mock

import pinion_kv as kv
import pytest
from cluster import PATIENT

STEPS = {
    "get": lambda transaction, key: transaction.get(key),
    "batch_get": lambda transaction, key: transaction.batch_get([key]),
    "get_versioned": lambda transaction, key: transaction.get_versioned([key]),
    "lock": lambda transaction, key: transaction.lock([key]),
    "lock_free": lambda transaction, key: transaction.lock_free(prefix=key),
    "scan": lambda transaction, key: transaction.scan(prefix=key).__anext__(),
}


async def begin(step):
    """Returns the task of a step that has begun, and cannot have its answer yet."""
    task = asyncio.ensure_future(step)
    await asyncio.sleep(0)
    return task


@pytest.mark.parametrize("step", STEPS)
@pytest.mark.parametrize("end", ["cancelled", "running"])
@pytest.mark.parametrize("pessimistic", [False, True])
def test_a_dropped_step_commits_nothing_and_is_not_run_again(address, keys, step, end, pessimistic):
    tasks = []

    async def function(transaction):
        await transaction.get(keys[0])
        transaction.put(keys[0], "v")
        tasks.append(await begin(STEPS[step](transaction, keys[1])))
        if end == "cancelled":
            tasks[0].cancel()
            await asyncio.wait(tasks)

    async def test():
        async with kv.AsyncClient(address, **PATIENT) as client:
            with pytest.raises(kv.DroppedStepError, match="rolled back"):
                await client.transact(function, pessimistic=pessimistic)
            await asyncio.gather(*tasks, return_exceptions=True)
            assert len(tasks) == 1
            assert await client.transact(lambda each: each.lock(keys[:2])) == [None, None]

    asyncio.run(test())


async def time_out(step):
    with pytest.raises(asyncio.TimeoutError):
        await asyncio.wait_for(step, 0)


async def cancel(step):
    asyncio.ensure_future(step).cancel()


async def close(step):
    step.close()


@pytest.mark.parametrize("step", STEPS)
@pytest.mark.parametrize("drop", [time_out, cancel, close])
def test_a_step_that_is_dropped_before_it_runs_commits_nothing(address, keys, step, drop):
    async def function(transaction):
        transaction.put(keys[0], "v")
        await drop(STEPS[step](transaction, keys[1]))

    async def test():
        async with kv.AsyncClient(address, **PATIENT) as client:
            with pytest.raises(kv.DroppedStepError):
                await client.transact(function)
            assert await client.txn_get(keys[:1]) == [None]

    asyncio.run(test())


def test_a_scan_may_be_left_between_its_pairs_but_not_cancelled(address, keys):
    async def function(transaction, drops):
        transaction.put(keys[0], "v")
        transaction.scan(prefix=keys[0])
        async with contextlib.aclosing(transaction.scan(prefix=keys[0])) as pairs:
            assert await pairs.__anext__() == (keys[0], b"v")
            if drops:
                await time_out(pairs.__anext__())

    async def test():
        async with kv.AsyncClient(address, **PATIENT) as client:
            with pytest.raises(kv.DroppedStepError):
                await client.transact(lambda each: function(each, drops=True))
            assert await client.txn_get(keys[:1]) == [None]
            await client.transact(lambda each: function(each, drops=False))
            assert await client.txn_get(keys[:1]) == [b"v"]

    asyncio.run(test())


def test_tools_can_tell_which_steps_are_awaited():
    assert isinstance(mock.create_autospec(kv.AsyncTransaction).get, mock.AsyncMock)
    assert not isinstance(mock.create_autospec(kv.Transaction).get, mock.AsyncMock)


def test_a_step_whose_error_the_function_has_seen_is_not_dropped(address, keys):
    def function(transaction):
        with pytest.raises(TypeError):
            transaction.get(5)
        with pytest.raises(kv.InvalidArgumentError):
            transaction.lock_free(limit=0)
        transaction.put(keys[0], "v")

    with kv.Client(address, **PATIENT) as client:
        client.transact(function)
        assert client.txn_get(keys[:1]) == [b"v"]


@pytest.mark.parametrize("end", ["cancelled", "running"])
def test_a_dropped_commit_is_undetermined(address, keys, end):
    tasks = []

    async def function(transaction):
        transaction.put(keys[0], "v")
        tasks.append(await begin(transaction.commit()))
        if end == "cancelled":
            tasks[0].cancel()
            await asyncio.wait(tasks)

    async def test():
        async with kv.AsyncClient(address, **PATIENT) as client:
            with pytest.raises(kv.UndeterminedError):
                await client.transact(function)
            await asyncio.gather(*tasks, return_exceptions=True)
            assert len(tasks) == 1

    asyncio.run(test())

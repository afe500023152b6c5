"""Every way to end a transaction of the package pinion_kv frees its locks."""

import asyncio
import contextlib
import signal
import threading

import pinion_kv as kv
import pytest
from cluster import PATIENT, wait_until
from pinion_kv._backpressure import admission as admission_module
from proxy import Proxy

# A lock that is not freed outlasts the patience of the witness.
LASTING = {**PATIENT, "timeout": 600}


@pytest.fixture
def witness(address, keys):
    """A client that holds the lock of the second key."""
    with kv.Client(address, **PATIENT) as client, client.begin(timeout=600) as owner:
        owner.lock([keys[1]])
        yield client


@pytest.fixture
def proxy(address):
    with contextlib.closing(Proxy(address)) as proxy:
        yield proxy


def can_lock(client, key):
    # `transact` would take the error for its own, and try again.
    with contextlib.suppress(kv.ConflictError):
        return client.begin().lock([key]) == [None]


def test_transact_does_not_retry_after_the_limit_of_a_lock(
    witness: kv.Client, keys: list[bytes]
) -> None:
    runs = []

    def function(transaction: kv.Transaction) -> None:
        with pytest.raises(kv.InvalidArgumentError):
            transaction.lock([keys[0]], wait=-1)
        runs.append(transaction.lock([keys[0]], wait=0))
        transaction.lock([keys[1]], wait=0.001)

    with pytest.raises(kv.LockHeldError) as held:
        witness.transact(function)
    assert (runs, held.value.code, held.value.retryable) == ([[None]], "waitLimit", False)
    assert can_lock(witness, keys[0])


@pytest.mark.parametrize("end", ["commit", "rollback"])
def test_an_end_inside_transact(address, witness, keys, end):
    def function(transaction):
        transaction.lock([keys[0]])
        getattr(transaction, end)()
        assert can_lock(witness, keys[0])

    kv.Client(address, **LASTING).transact(function)


@pytest.mark.parametrize("end", ["commit", "rollback", "exception", "drop", "close"])
def test_an_end_after_begin(address, witness, keys, end):
    client = kv.Client(address, **LASTING)
    transaction = client.begin()
    transaction.lock([keys[0]])
    if end == "exception":
        with pytest.raises(KeyError), transaction:
            raise KeyError
    elif end == "drop":
        del transaction
    else:
        getattr(client if end == "close" else transaction, end)()
    assert can_lock(witness, keys[0])


@pytest.mark.parametrize("read", ["lock", "batch_get"])
@pytest.mark.parametrize("end", ["cancel", "rollback", "close"])
def test_an_end_while_a_call_waits_for_a_lock(proxy, witness, keys, end, read):
    async def test():
        client = kv.AsyncClient(proxy.address, **LASTING)
        transaction = client.begin(pessimistic=read != "lock")
        await transaction.lock([keys[0]])
        waiting = asyncio.create_task(getattr(transaction, read)([keys[1]]))
        await asyncio.to_thread(wait_until, lambda: keys[1] in proxy.requests)
        if end == "close":
            await client.close()
        else:
            getattr(waiting if end == "cancel" else transaction, end)()
        assert await asyncio.to_thread(can_lock, witness, keys[0])
        errors = {"cancel": asyncio.CancelledError, "rollback": kv.ClosedError}
        with pytest.raises(errors.get(end, kv.UnavailableError)):
            await waiting

    asyncio.run(test())


def test_a_block_that_ignores_an_interrupted_lock_call_does_not_commit(proxy, witness, keys):
    def interrupt():
        wait_until(lambda: keys[1] in proxy.requests)
        signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)

    with contextlib.ExitStack() as stack:
        earlier = signal.signal(signal.SIGUSR1, signal.default_int_handler)
        stack.callback(signal.signal, signal.SIGUSR1, earlier)
        client = stack.enter_context(kv.Client(proxy.address, **LASTING))
        with pytest.raises(kv.ClosedError), client.begin() as transaction:
            transaction.lock([keys[0]])
            transaction.put(keys[0], "v")
            threading.Thread(target=interrupt).start()
            with pytest.raises(KeyboardInterrupt):
                transaction.lock([keys[1]])
            assert can_lock(witness, keys[0])


def test_only_a_silent_owner_loses_its_locks(address, proxy, witness, keys):
    silent = kv.Client(proxy.address, **LASTING).begin()
    other = kv.Client(address, **PATIENT)
    silent.lock([keys[0]])
    proxy.calling.clear()
    assert can_lock(other, keys[0])
    # The witness has made no call for even longer.
    with pytest.raises((kv.ConflictError, kv.TimedOutError)):
        other.begin(timeout=0.5).lock([keys[1]])


def test_lock_free_skips_the_keys_of_others(address, keys):
    client, jobs = kv.Client(address, **PATIENT), [(b"%s/%d" % (keys[0], n), b"") for n in range(4)]
    client.atomic_write(kv.Put(*job) for job in jobs)
    with client.begin() as first, client.begin() as second, client.begin() as third:
        assert first.lock_free(prefix=keys[0]) == jobs[:1]
        assert second.lock_free(keys[0], jobs[3][0], limit=256) == jobs[1:3]
        assert third.lock_free(end=jobs[3][0], prefix=keys[0]) == []
        assert third.lock_free("b", prefix="a") == []
        for limit in 0, 257:
            with pytest.raises(kv.InvalidArgumentError):
                third.lock_free(limit=limit)


@pytest.mark.parametrize("way", ["atomic_write", "lock", "get"])
def test_a_burst_waits_in_the_client_and_delays_no_owner(address, keys, monkeypatch, way):
    monkeypatch.setattr(admission_module, "_IN_FLIGHT_MAX", 4)
    client = kv.AsyncClient(address, **PATIENT)

    async def increment(transaction):
        [count] = await (transaction.lock if way == "lock" else transaction.batch_get)(keys[:1])
        transaction.put(keys[0], str(int(count or 0) + 1))

    def add(**time):
        return client.atomic_write([kv.Add(keys[0], 1)], **time)

    async def test():
        async with client.begin() as owner:
            await owner.lock(keys[:1])
            waiters = [add() for _ in range(4)]
            waiters += [
                add() if way == "atomic_write" else client.transact(increment) for _ in range(20)
            ]
            burst = asyncio.gather(*waiters)
            await client.atomic_write([kv.Put(keys[1], "another key")])
            with pytest.raises(kv.TimedOutError, match="behind"):
                await add(timeout=0.15)
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(add(), 0.01)
            owner.put(keys[0], "100")
        await burst
        assert await client.txn_get(keys[:1]) == [b"124"]

    asyncio.run(test())
    [admission] = client._stores._admissions.values()
    assert (admission._queues, admission._in_flight) == ({}, 0)

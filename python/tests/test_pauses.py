"""The pause that an overloaded store asks for. tests/clients has the rules that all share."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator

import pinion_kv as kv
import pytest
from cluster import PATIENT, wait_until
from pinion_kv._backpressure.pause import Pauses, Place
from pinion_kv._rpc.messages import Failure
from pinion_kv._rpc.questions import Call
from pinion_kv._rpc.wire import Struct
from pinion_kv._transport.channel import Channel
from support import warm, warm_async

PAUSE_SECONDS = 3600
Work = Callable[[kv.AsyncClient, bytes], Awaitable[object]]

WORKS: dict[str, Work] = {
    "first try": lambda client, key: client.transact(lambda it: it.get(key)),
    "lock": lambda client, key: client.transact(lambda it: it.lock([key])),
    "begin": lambda client, key: client.begin().get(key),
    "atomic write": lambda client, key: client.atomic_write([kv.Put(key, "v")]),
    "large write": lambda client, key: client.atomic_write([kv.Put(key, "v" * 40_000)]),
}


@pytest.fixture
def refusals(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[int]]:
    """Each element is a pause in seconds, which replaces the answer to a call of new work."""
    pauses: list[int] = []
    complete = Channel._complete

    def refuse(channel: Channel, call: Call, answer: Struct | Failure) -> None:
        if call.place and pauses:
            busy = {"serverBusy": {"retryAfterMs": 1000 * pauses.pop()}}
            answer = {"error": {"store": busy, "retryable": True}}
            # Another refusal that came so late would make the client leave the store.
            call.began -= 600
        complete(channel, call, answer)

    monkeypatch.setattr(Channel, "_complete", refuse)
    yield pauses
    assert not pauses


async def hold(client: kv.AsyncClient, work: Awaitable[object]) -> asyncio.Future[object]:
    """Starts work, and returns when it waits in a pause without a slot."""
    waiters = client._stores.pauses._waiters
    driver = client._drivers.current()
    gates = driver.transactions, driver.atomic_writes, driver.first_reads
    count = len(waiters) + 1
    task = asyncio.ensure_future(work)
    await asyncio.to_thread(
        wait_until, lambda: len(waiters) == count and not any(it._calls for it in gates)
    )
    return task


async def pause(address: str, key: bytes, refusals: list[int]) -> kv.AsyncClient:
    """Returns a client whose pause has the bound 0."""
    client = await warm_async(kv.AsyncClient(address, **PATIENT))
    refusals.append(PAUSE_SECONDS)
    with pytest.raises(kv.UnavailableError):
        await WORKS["first try"](client, key)
    return client


@pytest.mark.parametrize(
    ("timeouts_ms", "pause_seconds", "code", "is_overload"),
    [
        ([100], 0.1, None, True),
        ([1000], 0.1, None, False),
        ([1000, 100], 0.1, None, False),
        ([9000, 1000], 1, None, True),
        ([1000], 1, "rateLimited", False),
    ],
)
def test_only_a_pause_of_the_whole_timeout_is_an_overload(
    timeouts_ms: list[int], pause_seconds: float, code: str | None, is_overload: bool
) -> None:
    place = Place(Pauses(), is_nested=False)
    for timeout_ms in timeouts_ms:
        place.note_timeout(timeout_ms)
    error = kv.UnavailableError("busy")
    error.kind, error.code, error._retry_after = "serverBusy", code, pause_seconds
    assert place.note_error(error, None) is is_overload


@pytest.mark.parametrize("work", WORKS.values(), ids=WORKS)
def test_refused_work_fails_and_further_work_waits_until_the_close(
    address: str, keys: list[bytes], refusals: list[int], work: Work
) -> None:
    async def test() -> None:
        client = await warm_async(kv.AsyncClient(address, **PATIENT))
        refusals.append(PAUSE_SECONDS)
        with pytest.raises(kv.UnavailableError):
            await work(client, keys[0])
        assert not client._stores.store_state().is_retired
        held = await hold(client, work(client, keys[1]))
        assert await client.txn_get([keys[1]]) == [None]
        await client.close()
        with pytest.raises(kv.ClosedError):
            await held
        assert not client._stores.pauses._in_flight

    asyncio.run(test())


def test_each_refusal_lowers_the_bound_of_one_pause(
    address: str, keys: list[bytes], refusals: list[int]
) -> None:
    with warm(kv.Client(address, **PATIENT)) as client:
        pauses = client._inner._stores.pauses
        first, second = client.begin(), client.begin()
        first.get(keys[0])
        second.get(keys[0])
        refusals.append(PAUSE_SECONDS)
        with pytest.raises(kv.UnavailableError):
            client.transact(lambda it: it.get(keys[0]))
        running = pauses._latest
        assert running.bound == 2
        second.rollback()
        wait_until(lambda: len(pauses._in_flight) == 1)
        refusals.append(2 * PAUSE_SECONDS)
        with pytest.raises(kv.UnavailableError):
            client.atomic_write([kv.Delete(keys[0])])
        assert (pauses._latest, running.bound) == (running, 1)
        with pytest.raises(kv.UnavailableError) as held:
            client.transact(lambda it: it.get(keys[0]), timeout=0.01)
        assert held.value.kind == "serverBusy"
        first.commit()

        def outer(transaction: kv.Transaction) -> None:
            transaction.get(keys[0])
            client.atomic_write([kv.Put(keys[1], "v")])
            client.begin().get(keys[1])

        client.transact(outer)


def test_a_move_ends_the_pause_for_work_that_has_its_length_left(
    address: str, keys: list[bytes], refusals: list[int]
) -> None:
    async def test() -> None:
        async with await pause(address, keys[0], refusals) as client:
            short = await hold(client, client.atomic_write([kv.Put(keys[0], "v")]))
            write = client.atomic_write([kv.Put(keys[1], "v")], timeout=2 * PAUSE_SECONDS)
            long = await hold(client, write)
            client._stores.store_state().retire("a test")
            await client.get(keys[0])
            await long
            with pytest.raises(kv.UnavailableError):
                await short
            assert await client.txn_get(keys[:2]) == [None, b"v"]

    asyncio.run(test())

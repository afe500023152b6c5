"""The pause that an overloaded store asks for. tests/clients has the rules that all share."""

import asyncio
import math
import time
from collections.abc import Awaitable, Callable, Iterator

import pinion_kv as kv
import pytest
from cluster import PATIENT, wait_until
from pinion_kv._backpressure.pause import Pauses, Place, _Pause
from pinion_kv._calls.deadline import Deadline
from pinion_kv._rpc.messages import Failure
from pinion_kv._rpc.questions import Call
from pinion_kv._rpc.wire import Struct
from pinion_kv._transport.channel import Channel
from pinion_kv._transport.connection import Connection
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
    place = Place(Pauses(), Deadline(1), is_nested=False)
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


def test_each_refusal_lowers_the_bound_and_prolongs_the_pause(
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
        assert pauses._latest.bound == 1
        assert pauses._latest.end > running.end + PAUSE_SECONDS
        with pytest.raises(kv.UnavailableError) as held:
            client.transact(lambda it: it.get(keys[0]), timeout=0.01)
        assert held.value.kind == "serverBusy"
        first.commit()

        def outer(transaction: kv.Transaction) -> None:
            transaction.get(keys[0])
            client.atomic_write([kv.Put(keys[1], "v")])
            client.begin().get(keys[1])

        client.transact(outer)


def test_only_a_move_to_another_store_ends_the_pause(
    address: str, keys: list[bytes], refusals: list[int]
) -> None:
    async def test() -> None:
        async with await pause(address, keys[0], refusals) as client:
            pauses = client._stores.pauses
            client._stores.store_state().retire("a test")
            await client.get(keys[0])
            assert pauses._holds()
            write = client.atomic_write([kv.Put(keys[1], "v")], timeout=2 * PAUSE_SECONDS)
            held = await hold(client, write)
            pauses._store = "another store"
            client._stores.store_state().retire("a test")
            await client.get(keys[0])
            await held

    asyncio.run(test())


def test_the_bound_doubles_after_the_pause_and_then_ends() -> None:
    refusal = kv.UnavailableError("busy")
    refusal._retry_after = 80
    ended = _Pause(refusal, None, 2)
    ended.end = 100
    bounds = [ended.bound_at(now) for now in (99, 100, 110, 179, 180)]
    assert bounds == [(2, 100), (3, 110), (6, 120), (384, 180), (math.inf, 180)]


def test_a_timeout_lowers_the_bound_and_does_not_prolong_the_pause(
    address: str, keys: list[bytes], refusals: list[int]
) -> None:
    async def test() -> None:
        async with await pause(address, keys[0], refusals) as client:
            pauses = client._stores.pauses
            pauses._latest.bound, end = 3, pauses._latest.end
            for deadline in Deadline.until(0), Deadline(PAUSE_SECONDS):
                place = Place(pauses, deadline, is_nested=False)
                assert place.try_enter()
                place.leave()
            assert (pauses._latest.bound, pauses._latest.end) == (2, end)

    asyncio.run(test())


def test_held_work_waits_for_a_rise_only_in_a_quarter_of_its_time(
    address: str, keys: list[bytes], refusals: list[int]
) -> None:
    async def test() -> None:
        async with await pause(address, keys[0], refusals) as client:
            pauses = client._stores.pauses
            late = Deadline(2 * PAUSE_SECONDS)
            late.began -= PAUSE_SECONDS
            with pytest.raises(kv.UnavailableError):
                await Place(pauses, late, is_nested=False).wait()
            pauses._latest.end = time.monotonic() + 0.05
            await client.atomic_write([kv.Put(keys[0], "v")])
            assert time.monotonic() >= pauses._latest.end

    asyncio.run(test())


def test_only_a_retry_begins_with_an_age(
    address: str, keys: list[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    has_age: list[bool] = []
    begin = Connection.begin

    def note(connection: Connection, request: Struct) -> str:
        has_age.append(request.get("ageUs", 0) > 0)
        return begin(connection, request)

    def function(transaction: kv.Transaction) -> None:
        transaction.lock([keys[0]])
        if len(has_age) == 1:
            raise kv.UnavailableError("a lost store")

    monkeypatch.setattr(Connection, "begin", note)
    with kv.Client(address, **PATIENT) as client:
        client.transact(function)
    assert has_age == [False, True]

"""The window for small raw writes."""

import asyncio

import pinion_kv as kv
import pytest
from cluster import PATIENT
from pinion_kv._backpressure.small_window import SmallWindow, Ticket
from support import warm_async

TIMEOUT = 1.8
TARGET = TIMEOUT / 6


def fill(window: SmallWindow, timeout: float = TIMEOUT) -> Ticket:
    """Starts as many writes as fit, and returns the last."""
    return [window.start(0, timeout) for _ in range(window.slots - window.open)][-1]


@pytest.mark.parametrize(
    ("size", "took", "is_done", "slots"),
    [
        (16, 0.001, True, 24),
        (500, 0.001, True, 512),
        (100, 2 * TARGET, True, 75),
        (25, 1.2 * TARGET, True, 24),
        (25, 2 * TARGET, True, 24),
        (16, 2.4 * TARGET, True, 17),
        (16, 4.5 * TARGET, True, 13),
        (1, TIMEOUT, True, 1),
        (16, 0.001, False, 16),
        (1.1, TIMEOUT, False, 1),
    ],
)
def test_the_window_follows_the_latency(
    size: float, took: float, is_done: bool, slots: int
) -> None:
    window = SmallWindow(512)
    window._size, window.slots = size, round(size)
    window.end(fill(window), took, is_done)
    assert (window.slots, window.open) == (slots, 0)


def test_overtaken_writes_and_an_empty_window_change_no_size() -> None:
    window = SmallWindow(512)
    first = window.start(0, TIMEOUT)
    window.end(window.start(0, TIMEOUT), 0.001, is_done=True)
    window.end(first, TIMEOUT, is_done=True)
    assert (window.slots, window.open) == (16, 0)


@pytest.mark.parametrize(("timeout", "slots"), [(TIMEOUT, 7), (60, 32)])
def test_stuck_writes_are_probed_and_then_set_aside(timeout: float, slots: int) -> None:
    window = SmallWindow(512)
    fill(window, timeout)
    for ticks in range(1, 17):
        window.tick()
        if window.open < window.slots:
            fill(window, timeout)
        assert window.open == 16 + ticks.bit_length()
    window.tick()
    assert (window.slots, window.open) == (slots, 0)


def test_after_a_silence_writes_wait_for_the_next_answer() -> None:
    window = SmallWindow(512)
    first = window.start(0, TIMEOUT)
    window.start(TARGET / 5, TIMEOUT)
    assert window.slots == 16
    window.start(TARGET / 3, TIMEOUT)
    assert window.slots == 3
    window.end(first, TARGET / 2, is_done=True)
    window.start(TARGET, TIMEOUT)
    assert window.slots == 16


def test_only_the_calls_of_other_keys_pass_a_waiting_write(address: str, keys: list[bytes]) -> None:
    async def test() -> None:
        async with await warm_async(kv.AsyncClient(address, **PATIENT)) as client:
            writes = client._drivers.current().small_writes
            for _ in range(16):
                writes.start(TIMEOUT)
            # No tick comes while the queue seems to be watched.
            writes._is_watched = True
            calls = [
                client.put(keys[0], "v"),
                client.delete(keys[1]),
                client.put(keys[2], "v" * 40_000),
                client.get(keys[0]),
                client.batch_get([keys[1]]),
            ]
            waiting = [asyncio.create_task(call) for call in calls]
            await asyncio.sleep(0)
            assert await client.get(keys[3]) is None
            assert len(writes._waiters) == len(waiting)
            writes._tick()
            assert await asyncio.gather(*waiting) == [None, None, None, b"v", [None]]

    asyncio.run(test())

"""The queue of the package pinion_kv when more calls arrive than a store can serve."""

import asyncio

import pinion_kv as kv
import pytest
from cluster import PATIENT
from pinion_kv._backpressure.pace import Pace
from pinion_kv._backpressure.write_window import WriteWindow
from pinion_kv._kv.operations import written_bytes


@pytest.mark.parametrize(
    ("laps", "newest_left", "needed"),
    [
        ([0.2, 0.2], 2.0, 0.8),
        ([0.2, 0.2], 0.2, 0.1),
        ([0.002, 0.7], 1.0, 0.008),
        ([0.2, 0.0, 0.2, 0.0], 2.0, 0.8),
    ],
    ids=["overload", "burst", "stall", "fits"],
)
def test_a_waiter_needs_the_time_that_calls_take(laps, newest_left, needed):
    pace = Pace(0.0)
    now = 0.0
    for lap in laps:
        now += lap
        pace.count(now, 4, 4)
    assert pace.needed_seconds(newest_left) == pytest.approx(needed)


def test_the_window_follows_the_delay_of_large_writes():
    mib = 1 << 20
    window = WriteWindow()
    window.note_end(window.depart(mib), 0.001, 8, is_done=True)
    assert (window.fits(mib, mib), window.fits(2 * mib, mib)) == (True, False)
    # One slow round trip shrinks the window. Only the second one keeps writes from being sent.
    for needed in 1, 4:
        window.note_end(window.depart(mib), 2, 8, is_done=True)
        assert (window.fits(0, mib), window.fits(mib // 2, mib // 2)) == (True, False)
        assert window.needed_seconds(mib, 8, 0) == pytest.approx(needed)
    assert window.needed_seconds(8 * mib, 8, 0) == 6
    assert window.needed_seconds(1, 8, 4) == 2
    assert [window.pause_seconds(size, 8) for size in (mib, 5 * mib // 2, 8 * mib)] == [0, 4, 8]


class CountedText(str):
    """A value that counts how often the client has encoded it."""

    encoded_count = 0

    def encode(self, encoding: str = "utf-8", errors: str = "strict") -> bytes:
        self.encoded_count += 1
        return super().encode(encoding, errors)


# The manual promises at most 1,000 requests and 16 MiB of small values in flight, and a first
# window of 256 KiB.
@pytest.mark.parametrize(
    ("value_bytes", "small_window", "in_flight_max"),
    [(1, 2000, 1000), (30 << 10, 2000, 547), (64 << 10, None, 4), (1, None, 16)],
    ids=["calls", "bytes", "large window", "small window"],
)
def test_a_burst_of_puts_is_encoded_only_up_to_the_bound(
    address: str, keys: list[bytes], value_bytes: int, small_window: int | None, in_flight_max: int
) -> None:
    value = CountedText("v" * value_bytes)
    count = in_flight_max + 50

    async def test() -> int:
        async with kv.AsyncClient(address, **PATIENT) as client:
            # A loop may pause its gate until it has a connection, which would hold back the puts.
            driver = client._drivers.current()
            while not driver._pump or driver.gate.is_full:
                await client.get(keys[0])
            if small_window:
                driver.small_writes.calls_max = driver.small_writes._window.slots = small_window
            puts = asyncio.gather(*(client.put(keys[0], value) for _ in range(count)))
            # All puts start in the next iteration of the loop, so none has ended when this resumes.
            await asyncio.sleep(0)
            encoded_at_once = value.encoded_count
            await puts
            assert await client.get(keys[0]) == b"v" * value_bytes
            return encoded_at_once

    assert asyncio.run(test()) == in_flight_max
    assert value.encoded_count == count


def test_the_keys_of_a_write_count_for_its_size() -> None:
    pair = {"key": b"key", "value": b"v"}
    requests = [
        {**pair, "expected": {"value": b"vv"}},
        {"pairs": [pair, pair]},
        {"keys": [b"key", b"key"]},
        {"operations": [{"key": b"key", "put": b"v"}, {"key": b"key", "delete": None}]},
    ]
    assert list(map(written_bytes, requests)) == [6, 8, 6, 7]

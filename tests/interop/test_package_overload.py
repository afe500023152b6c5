"""The line of the package pinion_kv when more calls arrive than a store can serve."""

import pytest
from pinion_kv._pace import Pace


@pytest.mark.parametrize(
    ("laps", "newest_left", "needed"),
    [([0.2, 0.2], 1.0, 0.3), ([0.2, 0.2], 0.2, 0.1), ([0.002, 0.7], 1.0, 0.003)],
    ids=["overload", "burst", "stall"],
)
def test_a_waiter_needs_the_time_that_calls_take(laps, newest_left, needed):
    pace = Pace(0.0)
    now = 0.0
    for lap in laps:
        now += lap
        pace.count(now, 4, 4)
    assert pace.needed_seconds(newest_left) == pytest.approx(needed)

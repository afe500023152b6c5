"""The tour is the same example in each language."""

import signal
import subprocess
import time

import pytest
from cluster import PATIENCE_SECONDS
from driver import data_of, word
from language import ROOT, selected
from worlds import ThreeStores

ALICE, BOB = word(b"account/alice"), word(b"account/bob")
SESSIONS = [f"session/{number}" for number in range(3)]
PRINTED = [
    *(f"changed {key}" for key in SESSIONS),
    *(f"{key} open" for key in SESSIONS),
    "alice 0, bob 200",
]
# The tour runs in slices of this length, so that the test can kill a store between two transfers,
# or within one.
SLICE_SECONDS = 0.004
TRIES_MAX = 5

pytestmark = pytest.mark.parametrize("language", selected(), ids=lambda it: it.name)


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with ThreeStores() as world:
        world.found(tmp_path_factory.mktemp("tour"))
        yield world


def test_the_tour_is_short(language):
    lines = (ROOT / language.tour_source).read_text().splitlines()
    assert len(lines) <= language.tour_lines_max


def test_the_tour_ends_with_the_right_balances_while_stores_are_killed(built, world, language):
    # On a busy machine, a slice can be so long that the tour ends before a kill.
    assert any(run_with_kills(world, language) for _ in range(TRIES_MAX))


def run_with_kills(world, language):
    """Checks one run. Returns whether both kills came before the last transfer."""
    world.all_lead(1)
    world.witness.results("transact", "delete", ALICE, "-", "delete", BOB, "-")
    for key in SESSIONS:
        world.witness.results("delete", word(key.encode()))
    with language.start(language.tour, *world.stores, stdout=subprocess.PIPE) as tour:
        try:
            for store, transfers in (1, 10), (2, 40):
                seen = run_until(world, tour, transfers)
                world.all_kill(store)
                world.reset()
            tour.send_signal(signal.SIGCONT)
            printed, _ = tour.communicate(timeout=PATIENCE_SECONDS)
        finally:
            tour.kill()
    assert (tour.returncode, printed.splitlines()) == (0, PRINTED)
    balances = world.witness.results("transact", "get", ALICE, "-", "get", BOB, "-")
    assert [data_of(balance) for balance in balances] == [b"0", b"200"]
    return seen < 100


def run_until(world, tour, transfers):
    """Leaves the tour stopped after so many transfers or more, and returns their number."""
    end, request = time.monotonic() + PATIENCE_SECONDS, None
    while time.monotonic() < end:
        tour.send_signal(signal.SIGCONT)
        time.sleep(SLICE_SECONDS)
        tour.send_signal(signal.SIGSTOP)
        # The read may have to wait for a commit that the stopped tour has begun.
        request = request or world.witness.start("transact", "get", BOB, "-")
        if world.witness.has_answered(request, seconds=0.1):
            status, balance, *why = world.witness.wait(request)
            assert status == "ok", why
            seen, request = 0 if balance == "-" else int(data_of(balance)) - 100, None
            if seen >= transfers or tour.poll() is not None:
                return seen
    raise AssertionError(f"the tour has not made {transfers} transfers")

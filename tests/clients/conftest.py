"""Builds the adapters, and runs the scenarios and the clients' own tests in the background.

PINION_SERVER   the pinion binary.
PINION_CLIENTS  the languages, with spaces between them; by default all.
PINION_FLOOD    how many calls a flood starts at once.
PINION_CAMPAIGN if it is set, the long scenarios are played too.
PINION_SEED     the seed of the codecs' test.
"""

from collections import defaultdict
from concurrent.futures import Future, ThreadPoolExecutor, wait
from importlib.metadata import distributions

import pytest
from language import FOLDER, features_left_out, selected
from player import play
from world_list import HEAVY, PATIENT, WORLDS

# `import capnp` would also find the crate's folder.
HAS_PYCAPNP = any(distributions(name="pycapnp"))
# The beginnings of the names of the tests that cannot run. xtask lists them too.
LEFT_OUT = () if HAS_PYCAPNP else tuple((FOLDER / "needs_pycapnp.txt").read_text().split())

collect_ignore = [name for name in LEFT_OUT if name.endswith(".py")]


def pytest_report_header():
    lines = [f"left out without pycapnp: {name}*" for name in LEFT_OUT]
    return lines + [f"left out: scenarios that need `{it}`" for it in sorted(features_left_out())]


@pytest.fixture(scope="session")
def builds():
    """Maps the name of a language to the future of its build."""
    with ThreadPoolExecutor() as pool:
        yield {language.name: pool.submit(language.run, language.build) for language in selected()}


@pytest.fixture
def built(builds, language):
    builds[language.name].result()


def pytest_collection_modifyitems(items):
    """The tests that only wait for the background come last."""
    items[:] = [it for it in items if not f"{it.path.name}::{it.name}".startswith(LEFT_OUT)]
    items.sort(key=lambda item: item.originalname in ("test_scenario", "test_own_tests"))


@pytest.fixture(scope="session", autouse=True)
def own_tests(request, builds):
    """Maps the name of a language to the future of its own tests."""

    def run(language):
        builds[language.name].result()
        language.run(language.test)

    items = [item for item in request.session.items if item.originalname == "test_own_tests"]
    languages = [item.callspec.params["language"] for item in items]
    with ThreadPoolExecutor() as pool:
        yield {language.name: pool.submit(run, language) for language in languages}


@pytest.fixture(scope="session", autouse=True)
def plays(request, builds, tmp_path_factory):
    """Maps the name of a scenario to the future of its failures, by language.

    The worlds mostly wait, so each has a thread. Its scenarios come one after another. The heavy
    ones begin when the others have ended, whose short timeouts they would disturb.
    """
    wanted, outcomes = defaultdict(dict), defaultdict(Future)
    for item in request.session.items:
        parameters = item.callspec.params if hasattr(item, "callspec") else {}
        if scenario := parameters.get("scenario"):
            entry = (scenario, [], outcomes[scenario.name])
            _, languages, _ = wanted[scenario.world].setdefault(scenario.name, entry)
            languages.append(parameters["language"])
    with ThreadPoolExecutor(len(WORLDS)) as pool:
        light = []
        for name in sorted(wanted, key=HEAVY.__contains__):
            directory = tmp_path_factory.mktemp(name)
            earlier = light if name in HEAVY else []
            entries = wanted[name].values()
            played = pool.submit(_play_all, WORLDS[name], directory, entries, builds, earlier)
            light += [] if name in HEAVY | PATIENT else [played]
        yield outcomes
        for outcome in outcomes.values():
            outcome.cancel()


def _play_all(world_type, directory, entries, builds, earlier):
    """After a failure of the stores or of the runner, all later scenarios fail with it."""
    wait(earlier)
    try:
        with world_type() as world:
            world.found(directory)
            for scenario, languages, outcome in entries:
                ready = [it for it in languages if not builds[it.name].exception()]
                if ready and outcome.set_running_or_notify_cancel():
                    failures = {}
                    for group in [[it] for it in ready] if world.takes_turns else [ready]:
                        failures |= play(scenario, world, group)
                    outcome.set_result(failures)
    except Exception as error:  # noqa: BLE001, the tests raise it.
        for _, _, outcome in entries:
            if not outcome.done():
                outcome.set_exception(error)

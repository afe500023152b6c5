"""Checks each generated codec against pycapnp, with seeded random values of all its structs."""

import functools
import json
import os
import random

import layouts
import pytest
import shapes
from driver import Driver, data_of, word
from language import selected

SEED = os.environ.get("PINION_SEED", "1")
VALUES_MIN = 6
# Every client has these.
STRUCTS_MIN = {"RawGetAnswer", "RawScanAnswer", "TxnMutation", "TxnError", "WatchNextAnswer"}

pytestmark = pytest.mark.parametrize(
    "language", [it for it in selected() if it.has("codec")], ids=lambda it: it.name
)


@pytest.fixture
def driver(built, language):
    print(f"PINION_SEED={SEED}")
    with Driver(language) as driver:
        yield driver


@functools.cache
def messages_of(name):
    """Messages of a struct, with each member of its union and in each kind of layout."""
    shape, rng, messages = shapes.struct(name), random.Random(f"{SEED} {name}"), []
    members = len(shape.members)
    for index in range(max(VALUES_MIN, 2 * members)):
        value = shape.random(rng, index % members if members else None)
        plain = shape.write(value, segment_words=1 << 16)
        # With a first segment of one word, pycapnp itself writes far pointers.
        messages += [plain, shape.write(value, segment_words=1)]
        for _ in range(2):
            messages.append(layouts.rearrange(plain, rng))
            assert shape.read(messages[-1]) == shape.read(plain)
    return messages


def recode_all(driver, messages_for):
    """Yields the name of a struct, a message and the adapter's answer."""
    names = driver.results("structs")
    assert STRUCTS_MIN <= set(names)
    for name in names:
        messages = messages_for(name)
        requests = [driver.start("recode", name, word(message)) for message in messages]
        for message, request in zip(messages, requests):
            yield name, message, driver.wait(request)


def test_the_reader_and_the_writer_agree_with_the_reference(driver):
    for name, message, (status, written, *shown) in recode_all(driver, messages_of):
        shape, case = shapes.struct(name), f"recode {name} {word(message)}"
        assert status == "ok", f"{case}: {written} {' '.join(shown)}"
        expected = shape.read(message)
        assert shape.from_json(json.loads(" ".join(shown))) == expected, f"the reader, in {case}"
        assert shape.read(data_of(written)) == expected, f"the writer, in {case}"


def test_a_damaged_message_gives_a_value_or_a_typed_error(driver):
    def damaged(name):
        rng = random.Random(f"{SEED} damaged {name}")
        return [layouts.damage(message, rng) for message in messages_of(name)]

    refusals = 0
    for name, message, answer in recode_all(driver, damaged):
        is_refused = answer[:2] == ["error", "failed"]
        assert is_refused or answer[0] == "ok", f"recode {name} {word(message)}: {answer}"
        refusals += is_refused
    assert refusals > 0


def test_a_cut_message_gives_a_typed_error(driver):
    def cut(name):
        rng = random.Random(f"{SEED} cut {name}")
        return [it[: rng.randrange(len(it))] for it in messages_of(name)[:4]]

    for name, message, answer in recode_all(driver, cut):
        assert answer[:2] == ["error", "failed"], f"recode {name} {word(message)}: {answer}"

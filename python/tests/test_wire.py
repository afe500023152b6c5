"""The RPC layer of the package pinion_kv on seeded bytes, and the files of its folder."""

import random
import struct

import pinion_kv as kv
import pytest
from pinion_kv._calls.retry import Effect
from pinion_kv._rpc import messages, wire
from pinion_kv._rpc.questions import Call, Questions
from pinion_kv.generated.codec import RAW_GET_ANSWER
from suite import SCHEMAS

NO_FINISH_NEEDED = 1 << 33


def returned(question, answer, needs_finish):
    """A `Return` of a get, in the store's usual layout."""
    flags = 0 if needs_finish else NO_FINISH_NEEDED
    pointer, results = wire.one_struct(1, answer, RAW_GET_ANSWER)
    head = [1 << 32 | 1 << 48, 3, 2 << 32 | 1 << 48, question | flags, 0, 2 << 48, pointer, 0]
    return struct.pack("<II8Q", 0, len(head) + len(results) // 8, *head) + results


def exchange(draw):
    """Returns a connection with gets in flight, their answers' bytes, and what these say."""
    questions, expected = Questions(), []
    for _ in range(draw.randint(1, 8)):
        call = Call(object(), Effect.READ, 0, 1)
        assert questions.ask(call, "raw", "get", {"key": b"k"}) is None
        value = {"value": draw.randbytes(draw.choice([0, 1, 8, 300]))}
        expected.append((call, draw.choice([value, {"notFound": None}])))
    draw.shuffle(expected)
    data = b"".join(returned(call.question, it, draw.random() < 0.3) for call, it in expected)
    return questions, data, expected


def in_pieces(draw, questions, data):
    cuts = sorted(draw.choices(range(len(data)), k=draw.choice([0, 1, 5, 100])))
    pieces = [data[start:end] for start, end in zip([0, *cuts], [*cuts, len(data)], strict=True)]
    return [answer for piece in pieces for answer in questions.answers(piece)]


def test_answers_do_not_depend_on_how_their_bytes_arrive():
    draw = random.Random(1)
    for _ in range(500):
        questions, data, expected = exchange(draw)
        assert in_pieces(draw, questions, data) == expected


def test_damaged_answers_raise_only_the_errors_of_the_wire():
    draw, refused = random.Random(2), 0
    for _ in range(3000):
        questions, data, _ = exchange(draw)
        damaged = bytearray(data)
        for _ in range(draw.randint(1, 3)):
            place = draw.randrange(min(len(data), 100))
            damaged[place] = draw.choice([0, 1, 2, 3, 6, 0xFC, 0xFF, draw.randrange(256)])
        try:
            in_pieces(draw, questions, bytes(damaged))
        except (wire.MalformedError, messages.AbortedError):
            refused += 1
    assert refused > 500


@pytest.mark.parametrize("header", [(0, 2**32 - 1), (2**32 - 1, 0), (600, 0)])
def test_an_oversized_message_is_refused_by_its_header(header):
    with pytest.raises(wire.MalformedError):
        list(Questions().answers(struct.pack("<II", *header)))


def test_the_package_has_the_schemas_without_a_symbolic_link():
    package = kv.SCHEMA_DIR.parent
    assert not [path for path in package.rglob("*") if path.is_symlink()]
    copies, originals = (
        {path.relative_to(folder): path.read_bytes() for path in folder.rglob("*.capnp")}
        for folder in (kv.SCHEMA_DIR, SCHEMAS)
    )
    assert copies == originals

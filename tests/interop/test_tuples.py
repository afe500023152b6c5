"""pinion_kv.tuple against the shared vectors and FoundationDB's tuples, and docs/keys.md."""

import enum
import functools
import json
import os
import random
import runpy
import struct
import sys
from uuid import UUID

import fdb.tuple as judge
import pinion_kv as kv
import pytest
from cluster import PATIENT, Cluster, output
from pinion_kv import tuple as keys
from suite import ROOT

FILE = ROOT / "tests/clients/tuples.json"
VECTORS = json.loads(FILE.read_text())
SEEDS = range(1500)


def float_of(form, bits):
    return struct.unpack(form, bytes.fromhex(bits))[0]


def tuple_of(described):
    make = {
        "null": lambda _: None,
        "bytes": bytes.fromhex,
        "text": str,
        "int": int,
        "float": lambda bits: keys.Float32(float_of(">f", bits)),
        "double": lambda bits: float_of(">d", bits),
        "bool": bool,
        "uuid": UUID,
        "tuple": tuple_of,
    }
    return tuple(make[kind](value) for element in described for kind, value in element.items())


def exact(element):
    """A form in which 1, 1.0 and True differ, and floats compare by their bits."""
    if isinstance(element, tuple):
        return [exact(inner) for inner in element]
    return type(element), struct.pack(">d", element) if isinstance(element, float) else element


def for_judge(element):
    if isinstance(element, tuple):
        return tuple(for_judge(inner) for inner in element)
    return judge.SingleFloat(element.value) if isinstance(element, keys.Float32) else element


def random_element(rng):
    count = rng.randrange(4)
    # The judge packs ±(2**64 - 1) differently, so the vectors cover those.
    bits = rng.choice([3, 8, 9, 16, 32, 63, 64, 65, 128, 2040])
    makers = [
        lambda: None,
        lambda: bytes(rng.choices(b"\x00\x01\xfe\xff", k=count)),
        lambda: "".join(rng.choices("\0a\xff\uffff\U00010000", k=count)),
        lambda: random_tuple(rng),
        lambda: rng.choice([1, -1]) * rng.getrandbits(bits),
        lambda: keys.Float32(struct.unpack(">f", rng.randbytes(4))[0]),
        lambda: struct.unpack(">d", rng.randbytes(8))[0],
        lambda: rng.random() < 0.5,
        lambda: UUID(bytes=rng.randbytes(16)),
    ]
    return rng.choice(makers)()


def random_tuple(rng):
    return tuple(random_element(rng) for _ in range(rng.randrange(4)))


def test_the_vectors_are_those_that_their_script_makes():
    assert runpy.run_path(str(FILE.with_name("make_tuples.py")))["render"]() == FILE.read_text()


def test_the_vectors_pack_and_unpack():
    written = VECTORS["sorted"] + VECTORS["nans"]
    for vector in written:
        assert keys.pack(tuple_of(vector["tuple"])).hex() == vector["packed"]
    for vector in written + VECTORS["also_read"]:
        unpacked = keys.unpack(bytes.fromhex(vector["packed"]))
        assert exact(unpacked) == exact(tuple_of(vector["tuple"]))


def test_the_ranges_are_those_of_the_vectors():
    for vector in VECTORS["ranges"]:
        start, end = keys.range(tuple_of(vector["prefix"]))
        assert (start.hex(), end.hex()) == (vector["start"], vector["end"])


def test_the_bad_vectors_are_refused():
    for vector in VECTORS["refused"]:
        with pytest.raises(kv.InvalidArgumentError):
            keys.unpack(bytes.fromhex(vector["packed"]))
    for vector in VECTORS["unpackable"]:
        with pytest.raises(kv.InvalidArgumentError):
            keys.pack(tuple_of(vector["tuple"]))


def test_keys_are_the_judges_and_sort_as_their_tuples_do():
    judged = functools.cmp_to_key(lambda *pair: judge.compare(*for_judge(pair)))
    for seed in SEEDS:
        rng = random.Random(seed)
        prefix = random_tuple(rng)
        start, end = keys.range(prefix)
        tuples = [prefix[: rng.randint(0, len(prefix))] + random_tuple(rng) for _ in range(4)]
        for elements in tuples:
            key = keys.pack(elements)
            assert key == judge.pack(for_judge(elements)), seed
            assert exact(keys.unpack(key)) == exact(elements), seed
            has_prefix = exact(elements[: len(prefix)]) == exact(prefix)
            assert (start <= key < end) == (has_prefix and len(elements) > len(prefix)), seed
        assert exact(tuple(sorted(tuples, key=keys.pack))) == exact(
            tuple(sorted(tuples, key=judged))
        ), seed


def test_a_damaged_key_is_refused_or_is_the_key_of_another_tuple():
    refused = 0
    for seed in SEEDS:
        rng = random.Random(seed)
        key = bytearray(keys.pack((random_element(rng), random_tuple(rng))))
        at = rng.randrange(len(key))
        key[at : rng.choice([at, at + 1, len(key)])] = rng.randbytes(rng.randrange(2))
        try:
            elements = keys.unpack(key)
        except kv.InvalidArgumentError:
            refused += 1
        else:
            assert keys.pack(elements) == key, seed
    assert len(SEEDS) / 4 < refused < len(SEEDS)


def test_lists_buffers_and_enums_pack_as_their_plain_values():
    colour = enum.Enum("Colour", {"RED": "red"}, type=str).RED
    size = enum.IntEnum("Size", {"SMALL": -300}).SMALL
    key = keys.pack([colour, size, bytearray(b"a"), memoryview(b"b"), [None]])
    assert exact(keys.unpack(memoryview(key))) == exact(("red", -300, b"a", b"b", (None,)))


def test_a_signalling_nan_of_32_bits_keeps_its_key():
    key = bytes.fromhex("20ff800001")
    assert keys.pack(keys.unpack(key)) == key


def test_bad_arguments_get_clear_errors():
    cycle = []
    cycle.append(cycle)
    for call, argument, error, message in [
        (keys.pack, "users", TypeError, "expected a tuple"),
        (keys.range, b"users", TypeError, "expected a tuple"),
        (keys.pack, ({},), TypeError, "element of type dict"),
        (keys.pack, ("\ud800",), kv.InvalidArgumentError, "must be Unicode"),
        (keys.pack, cycle, kv.InvalidArgumentError, "32 levels"),
        (keys.unpack, 3, TypeError, "expected bytes"),
        (keys.unpack, b"\x14\x05\x14", kv.InvalidArgumentError, "at byte 1 is cut short"),
        (keys.Float32, 1e39, kv.InvalidArgumentError, "too large"),
    ]:
        with pytest.raises(error, match=message):
            call(argument)


def test_a_star_import_of_the_package_keeps_the_builtin_tuple():
    assert "tuple" not in kv.__all__


def test_the_programs_of_the_page_print_what_they_say(tmp_path):
    environment = {**os.environ, "PYTHONPATH": str(ROOT / "python")}
    with Cluster(tmp_path, stores=1) as cluster:
        for name in "keys.py", "buckets.py":
            program = ROOT / "examples/python" / name
            printed = output(sys.executable, program, cluster.addresses[0], env=environment)
            assert printed == program.read_text().rpartition("  # ")[2]


def test_a_packed_prefix_gives_a_user_the_longer_tuples_alone(secure):
    prefix = keys.pack(("shop",)).hex()
    assert f"--hex --write {prefix}" in (ROOT / "docs/keys.md").read_text()
    secure.run(f"role set shop --hex --write {prefix}")
    secure.add_user("shopkeeper", "--role shop")
    with kv.Client(secure.addresses, certs=secure / "shopkeeper", **PATIENT) as client:
        key = keys.pack(("shop", "orders", 1))
        client.put(key, "paid")
        assert list(client.scan(*keys.range(("shop",)))) == [(key, b"paid")]
        with pytest.raises(kv.PermissionDeniedError):
            client.put(keys.pack(("shopping", 1)), "paid")

"""The codes of errors: on the wire, in the package's exceptions, and in the manual."""

from __future__ import annotations

import asyncio
import re

import pinion_kv as kv
import pytest
from cluster import Cluster
from pinion_kv._calls.retry import Effect, from_error, from_exception
from suite import PINION, ROOT

import capnp


def test_every_store_sends_the_code_as_a_field(cluster: Cluster) -> None:
    async def test(address: str) -> None:
        host, port = address.rsplit(":", 1)
        stream = await capnp.AsyncIoStream.create_connection(host=host, port=int(port))
        rpc = capnp.TwoPartyClient(stream)
        pinion = rpc.bootstrap().cast_as(PINION.Pinion)
        raw, txn = pinion.raw().raw, pinion.txn().txn
        error = (await raw.put(key=b"k" * 5000, value=b"")).error
        assert (error.which(), error.code) == ("tooLarge", "keyTooLarge")
        assert "code" not in (await raw.put(key=b"", value=b"")).error.to_dict()
        error = (await txn.atomicWrite(mutations=[{"key": b"k" * 5000, "put": b""}])).error
        assert (error.code, error.store.code) == ("keyTooLarge", "keyTooLarge")

    for address in cluster.addresses:
        asyncio.run(capnp.run(test(address)))


def test_an_exception_of_the_package_has_the_code(address: str) -> None:
    with kv.Client(address) as client:
        for key, value, code in [
            (b"k" * 5000, b"", "keyTooLarge"),
            (b"k", b"v" * (9 << 20), "valueTooLarge"),
        ]:
            with pytest.raises(kv.TooLargeError) as raised:
                client.put(key, value)
            assert (raised.value.kind, raised.value.code) == ("tooLarge", code)


def test_only_the_field_gives_an_error_its_code() -> None:
    error = {"invalidArgument": None, "message": "the first lease needs all stores"}
    assert from_error(error, Effect.READ).code is None
    later = from_error({"code": "later", **error}, Effect.READ)
    assert (later.kind, later.code) == ("invalidArgument", "later")


def test_a_refusal_for_size_is_a_sentence() -> None:
    for what, expected in [
        ("a key's bytes", "the key has 9 bytes; the limit is 8"),
        ("the bytes of a call (why)", "the size of a call is 9 bytes; the limit is 8 (why)"),
        ("the number of keys", "the number of keys is 9; the limit is 8"),
    ]:
        error = {"tooLarge": {"limit": 8, "got": 9}, "message": what}
        assert str(from_error(error, Effect.READ)) == expected


def test_the_reasons_of_exceptions_have_codes() -> None:
    for kind, reason, code in [
        ("OVERLOADED", "its rights have changed: connect again", "rightsChanged"),
        ("DISCONNECTED", "the store stopped during this call; it may be", "stoppedDuringCall"),
        ("FAILED", "permission denied: connect again", None),
    ]:
        for effect in Effect:
            assert from_exception(kind, f"remote exception: {reason}", "", effect).code == code


def test_the_manual_names_every_code() -> None:
    source = (ROOT / "base/types/src/error_code.rs").read_text()
    names = re.findall(r'Self::\w+ => "(\w+)",', source)
    assert "keyTooLarge" in names
    manual = (ROOT / "docs/clients/your-own.md").read_text()
    assert [name for name in names if f"`{name}`" not in manual] == []

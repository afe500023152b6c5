"""What tests with plain pycapnp share."""

import asyncio
import functools

from cluster import PATIENCE_SECONDS
from suite import PINION

import capnp


def with_capnp(test):
    """Makes a plain function of an async one that uses pycapnp."""

    @functools.wraps(test)
    def run(*args, **kwargs):
        limited = asyncio.wait_for(test(*args, **kwargs), 3 * PATIENCE_SECONDS)
        return asyncio.run(capnp.run(limited))

    return run


async def open_stream(address):
    return await capnp.AsyncIoStream.create_connection(*address.rsplit(":", 1))


def bootstrap(stream):
    return capnp.TwoPartyClient(stream).bootstrap().cast_as(PINION.Pinion)


async def connect(address):
    return bootstrap(await open_stream(address))


def kind(answer):
    """The name of an answer's error, or else of its result."""
    while answer.which() in ("error", "store"):
        answer = getattr(answer, answer.which())
    return answer.which()


def puts(keys, value):
    return [{"key": key, "put": value} for key in keys]


def values(answer):
    assert kind(answer) == "results", answer
    return [found.value if found.which() == "value" else None for found in answer.results]


async def scan(capability, **request):
    """The pairs of all pages."""
    pairs = []
    while True:
        answer = await capability.scan(**request)
        assert kind(answer) == "page", answer
        assert len(answer.page.pairs) <= request["limit"]
        pairs += [(pair.key, pair.value) for pair in answer.page.pairs]
        if not answer.page.resumeKey:
            return pairs
        request["end" if request.get("reverse") else "start"] = answer.page.resumeKey
        if read_ts := getattr(answer, "readTs", 0):
            request["readTs"] = read_ts

"""`transact` of the package pinion_kv refuses a function whose body it would not run."""

import asyncio
import contextlib

import pinion_kv as kv
import pytest
from cluster import PATIENT


def generator():
    yield


async def async_generator():
    yield


async def coroutine():
    pass


class Awaitable:
    def __await__(self):
        yield


LAZY = [generator, async_generator, contextlib.contextmanager(generator)]


@pytest.mark.parametrize(
    ("kind", "make"),
    [
        *(("blocking", make) for make in [*LAZY, coroutine, Awaitable]),
        *(("plain", make) for make in [*LAZY, list]),
        *(("async", make) for make in [*LAZY, coroutine]),
    ],
)
def test_nothing_is_committed(address, keys, kind, make):
    def function(transaction):
        transaction.put(keys[0], "v")
        return make()

    async def async_function(transaction):
        return function(transaction)

    with kv.Client(address, **PATIENT) as client:
        with pytest.raises(TypeError, match="transact"):
            if kind == "blocking":
                client.transact(function)
            else:
                chosen = function if kind == "plain" else async_function
                asyncio.run(kv.AsyncClient(address, **PATIENT).transact(chosen))
        assert client.txn_get(keys[:1]) == [None]

"""Calls the function of `transact`, and refuses one whose body does not run.

The checks look at the result, because a lambda or a decorator hides the kind of a function.
"""

from __future__ import annotations

import contextlib
import inspect
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine, Generator
from typing import TypeVar

A = TypeVar("A")
T = TypeVar("T")


def call_blocking(function: Callable[[A], T], transaction: A) -> T:
    result = function(transaction)
    if inspect.isawaitable(result):
        raise _refusal(result, "an async function needs AsyncClient.transact")
    return result


async def call_async(function: Callable[[A], Awaitable[T]], transaction: A) -> T:
    """Also checks the results of the blocking client, which wraps its function in an async one."""
    pending = function(transaction)
    if not inspect.isawaitable(pending):
        _refuse_generator(pending)
        raise _refusal(pending, "AsyncClient.transact needs an async function")
    result: T = await pending
    # The checks against abstract classes are slow.
    if result is None:
        return result
    if isinstance(result, Coroutine):
        raise _refusal(result, "the function of transact returned a coroutine without awaiting it")
    _refuse_generator(result)
    return result


def _refuse_generator(result: object) -> None:
    if isinstance(result, contextlib.ContextDecorator | contextlib.AsyncContextDecorator):
        result = getattr(result, "gen", None)
    if isinstance(result, Generator | AsyncGenerator):
        raise _refusal(result, "a generator would run after transact has ended, so return a list")


def _refusal(result: object, why: str) -> TypeError:
    if isinstance(result, Coroutine):
        result.close()
    return TypeError(why)

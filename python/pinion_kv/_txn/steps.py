"""Opens a step of a transaction at its call, and not only when its coroutine starts.

A coroutine that is cancelled before its start runs none of its code. So a plain function adds an
element to the transaction's open steps, and the coroutine removes it when it starts.
"""

from __future__ import annotations

import asyncio
import functools
import inspect
import sys
from collections.abc import AsyncGenerator, Callable, Coroutine
from typing import TYPE_CHECKING, Any, TypeVar, cast

if TYPE_CHECKING:
    from .transaction import AsyncTransaction

T = TypeVar("T")
Method = TypeVar("Method", bound=Callable[..., Coroutine[Any, Any, Any]])


def opens_step(method: Method) -> Method:
    """Turns an async method into a plain one, which opens a step and returns the coroutine."""

    @functools.wraps(method)
    async def start(self: AsyncTransaction, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        self._open_steps.pop()
        return await method(self, *args, **kwargs)

    @functools.wraps(method)
    def call(self: AsyncTransaction, /, *args: Any, **kwargs: Any) -> Coroutine[Any, Any, Any]:
        self._open_steps.append(None)
        return start(self, args, kwargs)

    # With this mark, `unittest.mock` and other tools know that the result is awaited.
    if sys.version_info >= (3, 12):
        inspect.markcoroutinefunction(call)
    else:
        vars(call)["_is_coroutine"] = vars(asyncio.coroutines)["_is_coroutine"]
    return cast(Method, call)


class ScanSteps(AsyncGenerator[T, None]):
    """A scan of a transaction, which opens a step for each request of a pair."""

    def __init__(self, open_steps: list[None], pairs: AsyncGenerator[T, None]) -> None:
        self._open_steps = open_steps
        self._pairs = pairs

    def __anext__(self) -> Coroutine[Any, Any, T]:
        self._open_steps.append(None)
        return self._next()

    def asend(self, _: None, /) -> Coroutine[Any, Any, T]:
        return self.__anext__()

    async def athrow(self, *error: Any) -> T:
        return await self._pairs.athrow(*error)

    async def _next(self) -> T:
        self._open_steps.pop()
        return await self._pairs.__anext__()

"""Lists the public interface of the Python package on the path, one fact a line."""

import dataclasses
import importlib
import inspect
from collections.abc import Callable, Iterator

PROTOCOLS = {"__enter__", "__exit__", "__iter__", "__next__"}
PROTOCOLS |= {"__aenter__", "__aexit__", "__aiter__", "__anext__"}


def facts() -> Iterator[str]:
    """The exported names, with the bases, members and parameters of the classes."""
    package = importlib.import_module("pinion_kv")
    for name in package.__all__:
        yield name
        if inspect.isclass(item := getattr(package, name)):
            yield from of_class(name, item)
    tuples = importlib.import_module("pinion_kv.tuple")
    for name in tuples.__all__:
        yield f"tuple.{name}"
        item = getattr(tuples, name)
        if inspect.isfunction(item):
            yield from of_function(f"tuple.{name}", item)
        elif inspect.isclass(item):
            yield from of_class(f"tuple.{name}", item)


def of_class(name: str, item: type) -> Iterator[str]:
    yield from (f"{name} is a {base.__name__}" for base in item.__mro__[1:-1])
    if dataclasses.is_dataclass(item):
        yield from (f"{name}.{field.name}" for field in dataclasses.fields(item))
    # Only the package makes transactions, watches and exceptions.
    if dataclasses.is_dataclass(item) or name.endswith("Client"):
        yield from of_function(name, item)
    for member, value in inspect.getmembers(item):
        # The members of the built-in exceptions depend on the version of Python.
        if member in PROTOCOLS or not (member.startswith("_") or hasattr(OSError, member)):
            yield f"{name}.{member}"
            if inspect.isfunction(value) and member not in PROTOCOLS:
                yield from of_function(f"{name}.{member}", value)


def of_function(name: str, function: Callable[..., object]) -> Iterator[str]:
    parameters = [it for it in inspect.signature(function).parameters.values() if it.name != "self"]
    required = ", ".join(it.name for it in parameters if it.default is it.empty)
    # A plain wrapper in an asyncio class returns the coroutine of the method that it wraps.
    inner = inspect.unwrap(function) if name.startswith("Async") else function
    yield f"{name}({required}){' is awaited' * inspect.iscoroutinefunction(inner)}"
    for place, parameter in enumerate(parameters, start=1):
        if parameter.kind != parameter.KEYWORD_ONLY:
            yield f"{name} argument {place} is {parameter.name}"
        if parameter.default is not parameter.empty:
            yield f"{name} default {parameter.name}={parameter.default!r}"


if __name__ == "__main__":
    print(*facts(), sep="\n")

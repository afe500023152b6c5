"""A raw batch, whose operations succeed, fail and are retried independently."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from .._calls.retry import Effect, from_error
from .._errors import BatchError, PinionError, UndeterminedBatchError, UndeterminedError
from .._rpc.wire import Struct
from .._runtime.notices import notify_if_undetermined

Result = bytes | PinionError | None


async def run_batch(
    operations: list[Struct],
    send: Callable[[Struct, Effect], Awaitable[Struct]],
    back_off: Callable[[], Awaitable[bool]],
) -> list[Result]:
    """Returns a result for each operation. It repeats only the operations that were refused."""
    reads = sum("get" in operation for operation in operations)
    results: list[Result] = [None] * len(operations)
    pending = list(range(len(operations)))
    is_retry = False
    while pending:
        sent = [operations[index] for index in pending] if is_retry else operations
        try:
            if is_retry and not await back_off():
                break
            only_reads = all("get" in each for each in sent) if is_retry else reads == len(sent)
            effect = Effect.READ if only_reads else Effect.BATCH_WRITE
            answer = await send({"operations": sent}, effect)
        except PinionError as error:
            if not is_retry:
                raise
            for index in pending:
                results[index] = error
            break
        refused: list[int] = []
        doubt: PinionError | None = None
        for index, result in zip(pending, answer["results"], strict=True):
            if "error" not in result:
                results[index] = result.get("value")
                continue
            effect = Effect.READ if "get" in operations[index] else Effect.RAW_WRITE
            results[index] = refusal = from_error(result["error"], effect)
            if refusal.retryable:
                refused.append(index)
            elif isinstance(refusal, UndeterminedError):
                doubt = refusal
        if doubt:
            notify_if_undetermined(doubt, "a part of a batch")
        pending = refused
        is_retry = True
    if 0 < reads < len(operations):
        _show_own_writes(operations, results)
    return results


def _show_own_writes(operations: list[Struct], results: list[Result]) -> None:
    """Gives each get the outcome of the last write of its key before it, if there is one.

    A store runs a region's reads before its writes. All operations have the client's family.
    """
    written: dict[bytes, Result] = {}
    for index, operation in enumerate(operations):
        key = operation["key"]
        if "get" not in operation:
            written[key] = results[index] or operation.get("put")
        elif key in written:
            results[index] = written[key]


def raise_failures(operations: list[Struct], results: list[Result]) -> None:
    """Raises a `BatchError` if any operation has failed."""
    if not (failures := [result for result in results if isinstance(result, PinionError)]):
        return
    first = failures[0]
    text = f"{len(failures)} of {len(results)} operations have failed; see `results`: {first}"
    is_in_doubt = any(isinstance(failure, UndeterminedError) for failure in failures)
    error = UndeterminedBatchError(text) if is_in_doubt else BatchError(text)
    error.results = results
    error.kind = first.kind
    error.code = first.code
    error.quota = first.quota
    outcomes = zip(operations, results, strict=True)
    has_written = any(result is None and "get" not in operation for operation, result in outcomes)
    error.retryable = not has_written and all(failure.retryable for failure in failures)
    raise error from first

"""A raw batch, whose operations succeed, fail and are retried independently."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from ._answers import Effect, Struct, from_error
from ._errors import PinionError, UndeterminedError
from ._notices import notify_if_undetermined

Result = bytes | PinionError | None


async def run_batch(
    operations: list[Struct],
    send: Callable[[Struct, Effect], Awaitable[Struct]],
    back_off: Callable[[], Awaitable[bool]],
) -> list[Result]:
    """Returns a result for each operation. It repeats only the operations that were refused."""
    results: list[Result] = [None] * len(operations)
    pending = list(range(len(operations)))
    is_retry = False
    while pending:
        sent = [operations[index] for index in pending] if is_retry else operations
        try:
            if is_retry and not await back_off():
                break
            only_reads = all("get" in operation for operation in sent)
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
    return results

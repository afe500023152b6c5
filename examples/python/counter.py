"""Increments a counter from ten tasks at once: python counter.py HOST:PORT..."""

import asyncio
import sys

from pinion_kv import AsyncClient, AsyncTransaction


async def increment(transaction: AsyncTransaction) -> int:
    count = int(await transaction.get("counter") or 0) + 1
    transaction.put("counter", str(count))
    return count


async def main() -> None:
    async with AsyncClient(sys.argv[1:]) as client:
        counts = await asyncio.gather(*(client.transact(increment) for _ in range(10)))
        print(sorted(counts))


asyncio.run(main())

"""The package pinion_kv as a user who has a limit on its rates."""

import asyncio
import time

import pinion_kv as kv
from cluster import PATIENT


def limited(secure, user, rates):
    secure.add_user(user, "--write app/")
    secure.run(f"user limit {user} {rates}")
    return secure / user


def test_a_load_waits_for_the_limit_beyond_its_timeout(secure):
    certs = limited(secure, "loader", "--bytes 200K")
    pairs = [(f"app/limited/{number}", bytes(300_000)) for number in range(4)]
    with kv.Client(secure.addresses, certs=certs, **PATIENT) as client:
        client.get("app/limited/none")
        begun = time.monotonic()
        assert client.bulk_load(pairs, timeout=2) == len(pairs)
        assert time.monotonic() - begun > 2
    with kv.Client(secure.addresses, certs=secure / "app", **PATIENT) as client:
        client.delete_range("app/limited/", "app/limited0")


def test_a_timeout_behind_limited_calls_names_the_limit(secure):
    certs = limited(secure, "crowd", "--calls 1")

    async def test():
        async with kv.AsyncClient(secure.addresses, certs=certs, **PATIENT) as client:
            await client.batch_get([f"app/{number}" for number in range(500)])
            # These fill the client's gate.
            crowd = [asyncio.ensure_future(client.get("app/a")) for _ in range(1000)]
            (late,) = await asyncio.gather(client.get("app/a", timeout=2), return_exceptions=True)
            for call in crowd:
                call.cancel()
            await asyncio.wait(crowd)
            return late

    late = asyncio.run(test())
    assert (type(late), late.code) == (kv.TimedOutError, "rateLimited")
    assert "user crowd is over its limit" in str(late)

"""Transactions from Python with pycapnp and nothing but the schemas."""

import asyncio

import conditional_transfer


async def get(txn, key, **options):
    answer = await txn.get(keys=[key], **options)
    assert answer.which() == "results", answer
    [found] = answer.results
    return found.value if found.which() == "value" else None


def test_transfers_of_several_clients_lose_nothing(run):
    async def test(store):
        async def move():
            for _ in range(10):
                await conditional_transfer.transfer(store.txn, 1)

        await asyncio.gather(*(move() for _ in range(4)))
        assert await get(store.txn, b"account/alice") == b"60"
        assert await get(store.txn, b"account/bob") == b"140"

    run(test)


def test_a_snapshot_stays_as_it_is(run):
    async def test(store):
        put = [{"key": b"snapshot", "put": b"old"}]
        assert (await store.txn.atomicWrite(mutations=put)).which() == "committedTs"
        then = (await store.txn.getTimestamps(count=1)).issued.firstTs
        put = [{"key": b"snapshot", "put": b"new"}]
        # It follows what this client has seen.
        later = await store.txn.atomicWrite(header={"observedTs": then}, mutations=put)
        assert later.committedTs > then
        assert await get(store.txn, b"snapshot", readTs=then) == b"old"
        assert await get(store.txn, b"snapshot") == b"new"
        page = (await store.txn.scan(start=b"snap", end=b"snaq", readTs=then)).page
        assert [(pair.key, pair.value) for pair in page.pairs] == [(b"snapshot", b"old")]

    run(test)


def test_one_call_reads_keys_at_different_timestamps(run):
    async def test(store):
        put = [{"key": b"each", "put": b"value"}]
        ts = (await store.txn.atomicWrite(mutations=put)).committedTs
        gets = [(b"each", ts), (b"each", ts - 1), (b"each absent", ts)]
        answer = await store.txn.getEach(gets=[{"key": key, "readTs": at} for key, at in gets])
        assert [found.which() for found in answer.results] == ["value", "skipped", "notFound"]
        assert (answer.results[0].value, answer.results[0].commitTs) == (b"value", ts)

    run(test)


def test_two_phases(run):
    async def test(store):
        start = (await store.txn.getTimestamps(count=1)).issued.firstTs
        keys = [b"two-phase/1", b"two-phase/2"]
        locked = await store.txn.prewrite(
            startTs=start,
            readTs=start,
            primary=keys[0],
            ttlMs=3000,
            mutations=[{"key": key, "put": b"value"} for key in keys],
            twoPhase=None,
        )
        assert locked.which() == "minCommitTs", locked
        status = await store.txn.checkTxnStatus(startTs=start, primary=keys[0])
        assert status.which() == "locked", status
        done = await store.txn.commit(startTs=start, commitTs=locked.minCommitTs, keys=keys)
        assert done.which() == "done", done
        assert await get(store.txn, keys[1]) == b"value"

    run(test)


def test_a_commit_before_its_start_is_refused(run):
    async def test(store):
        key = b"too early"
        start = (await store.txn.getTimestamps(count=1)).issued.firstTs
        put = [{"key": key, "put": b"value"}]
        locked = await store.txn.prewrite(
            startTs=start, readTs=start, primary=key, ttlMs=60_000, mutations=put
        )
        assert locked.which() != "error", locked
        early = await store.txn.commit(startTs=start, commitTs=start - 1, keys=[key])
        assert early.error.commitTsTooLow > start
        lowest = early.error.commitTsTooLow
        done = await store.txn.commit(startTs=start, commitTs=lowest, keys=[key])
        assert done.which() != "error", done
        assert await get(store.txn, key) == b"value"

    run(test)


def test_what_makes_no_sense_changes_nothing(run):
    async def test(store):
        put = {"key": b"refused", "put": b"value"}
        tomorrow = 2**63
        answers = [
            await store.txn.atomicWrite(mutations=[]),
            await store.txn.atomicWrite(mutations=[{"key": b"", "put": b"value"}]),
            await store.txn.atomicWrite(mutations=[put, {**put, "condition": {"absent": None}}]),
            await store.txn.atomicWrite(mutations=[{**put, "put": bytes((8 << 20) + 1)}]),
            await store.txn.get(keys=[b"refused"], readTs=tomorrow),
            await store.txn.commit(startTs=7, commitTs=5, keys=[b"refused"]),
            await store.txn.commit(startTs=5, commitTs=7, keys=[b"refused"]),
            await store.txn.prewrite(startTs=9, readTs=5, primary=b"refused", mutations=[put]),
        ]
        assert [answer.which() for answer in answers] == ["error"] * len(answers)
        assert await get(store.txn, b"refused") is None
        assert (await store.raw.get(key=b"refused")).which() == "notFound"

    run(test)

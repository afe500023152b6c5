"""What txn.capnp promises of `Txn` and `Transaction`, from plain pycapnp."""

import asyncio
import re

import pytest
from plain import bootstrap, connect, kind, open_stream, puts, scan, values, with_capnp

import capnp

LARGE_VALUE = bytes(64 * 1024)


async def txn_of(cluster, store=0):
    return (await connect(cluster.addresses[store])).txn().txn


def begin(txn, **request):
    return txn.begin(**{"timeoutMs": 600_000, **request}).transaction


async def fill(transaction, stem, mebibytes):
    """Writes a mebibyte a call, and returns the kind of the last answer."""
    for call in range(mebibytes):
        keys = [stem + bytes([call, number]) for number in range(16)]
        answer = await transaction.write(puts(keys, LARGE_VALUE))
    return kind(answer)


@pytest.mark.parametrize("store", range(3))
@with_capnp
async def test_pipelined_calls_take_effect_in_order(cluster, keys, store):
    transaction = begin(await txn_of(cluster, store), strict=store == 1)
    before, _, between, _, after, commit, late = await asyncio.gather(
        transaction.get(keys),
        transaction.write(puts(keys, b"1")),
        transaction.get(keys),
        transaction.write([{"key": keys[0], "delete": None}, *puts(keys[1:2], b"2")]),
        transaction.get(keys),
        transaction.commit(),
        transaction.write(puts(keys, b"late")),
    )
    assert (values(before), values(between)) == ([None] * 4, [b"1"] * 4)
    assert [found.commitTs for found in between.results] == [0] * 4
    assert late.error.committed == commit.committedTs > before.readTs > 0
    seen = await (await txn_of(cluster, store - 1)).get(keys=keys)
    assert values(seen) == values(after) == [None, b"2", b"1", b"1"]
    assert seen.results[3].commitTs == commit.committedTs


@pytest.mark.parametrize(
    ("bad", "error"),
    [
        (puts([b""], b"v"), "invalidArgument"),
        (puts([b"k"], bytes((8 << 20) + 1)), "tooLarge"),
        (puts([bytes(4097)], b"v"), "tooLarge"),
        ([{"key": b"k", "put": b"v", "condition": {"absent": None}}], "invalidArgument"),
    ],
)
@with_capnp
async def test_a_failed_write_fails_the_commit(cluster, keys, bad, error):
    txn = await txn_of(cluster)
    transaction = begin(txn)
    good = puts([*keys, b"k"], b"v")
    writes = [transaction.write(mutations) for mutations in (good, bad, good)]
    answers = await asyncio.gather(*writes, transaction.commit())
    assert [kind(answer) for answer in answers] == ["done", error, error, error]
    assert answers[3].error.message and not answers[3].error.retryable
    assert values(await txn.get(keys=keys)) == [None] * 4


@with_capnp
async def test_a_write_whose_promise_is_dropped_is_committed(cluster, keys):
    txn = await txn_of(cluster)
    transaction = begin(txn)
    transaction.get(keys)
    transaction.write(puts(keys, b"v"))
    assert kind(await transaction.commit()) == "committedTs"
    assert values(await txn.get(keys=keys)) == [b"v"] * 4


@with_capnp
async def test_calls_after_the_end_are_refused(cluster, keys):
    txn = await txn_of(cluster)
    committed, rolled_back = begin(txn), begin(txn)
    await asyncio.gather(committed.write(puts(keys, b"1")), rolled_back.write(puts(keys, b"2")))
    first, second = await asyncio.gather(committed.commit(), committed.commit())
    assert first.committedTs == second.committedTs
    assert kind(await committed.rollback()) == "committed"
    assert kind(await rolled_back.rollback()) == "done"
    assert kind(await rolled_back.commit()) == "rolledBack"
    for ended, error in (committed, "committed"), (rolled_back, "rolledBack"):
        answers = await asyncio.gather(ended.get(keys), ended.scan(), ended.write(puts(keys, b"3")))
        assert [kind(answer) for answer in answers] == [error] * 3
    assert values(await txn.get(keys=keys)) == [b"1"] * 4


@with_capnp
async def test_a_snapshot_stays_and_a_conflict_is_retryable(cluster, keys):
    txn = await txn_of(cluster)
    reader, writer = begin(txn), begin(txn)
    first, _ = await asyncio.gather(reader.get(keys[:1]), writer.get(keys))
    assert kind(await txn.atomicWrite(mutations=puts(keys[3:], b"other"))) == "committedTs"
    assert values(await reader.get(keys)) == [None] * 4
    assert values(await txn.get(keys=keys, readTs=first.readTs)) == [None] * 4
    assert (await reader.commit()).committedTs == first.readTs
    _, commit = await asyncio.gather(writer.write(puts(keys, b"mine")), writer.commit())
    assert commit.error.retryable and commit.error.conflict.key == keys[3]
    assert values(await txn.get(keys=keys)) == [None, None, None, b"other"]


@with_capnp
async def test_a_transaction_that_never_ends_times_out(cluster, keys):
    txn = await txn_of(cluster)
    transaction = begin(txn, timeoutMs=100)
    await transaction.write(puts(keys, b"v"))
    while kind(answer := await transaction.get(keys)) == "results":
        await asyncio.sleep(0.02)
    assert kind(answer) == kind(await transaction.commit()) == "timedOut"
    assert values(await txn.get(keys=keys)) == [None] * 4


@with_capnp
async def test_the_bytes_of_a_transaction_and_of_a_connection_are_bounded(cluster, keys):
    txn = await txn_of(cluster)
    first, second, third = begin(txn), begin(txn), begin(txn)
    assert await fill(first, keys[0], 15) == "done"
    assert await fill(second, keys[1], 1) == "serverBusy"
    assert (await second.commit()).error.retryable
    assert await fill(begin(await txn_of(cluster)), keys[1], 1) == "done"
    assert await fill(first, keys[2], 1) == "tooLarge"
    assert (await first.commit()).error.tooLarge.limit == 16 << 20
    assert await fill(third, keys[3], 2) == "done"


@with_capnp
async def test_a_connection_holds_1024_transactions(cluster, keys):
    txn = await txn_of(cluster)
    held = await asyncio.gather(*(txn.begin() for _ in range(1024)))
    for refused in txn.begin(), begin(txn).get(keys), begin(txn).commit():
        with pytest.raises(capnp.KjException, check=lambda error: error.type == "OVERLOADED"):
            await refused
    held.clear()
    # pycapnp sends the releases in the meantime.
    await txn.get(keys=keys)
    assert values(await begin(txn).get(keys)) == [None] * 4


@with_capnp
async def test_dropping_the_capability_rolls_back_and_frees_its_bytes(cluster, keys):
    txn = await txn_of(cluster)
    assert await fill(begin(txn), keys[0], 15) == "done"
    assert values(await txn.get(keys=[keys[0] + bytes(2)])) == [None]
    assert await fill(begin(txn), keys[0], 2) == "done"


@with_capnp
async def test_dropping_the_connection_rolls_back_all_but_a_received_commit(cluster, keys):
    stream = await open_stream(cluster.addresses[0])
    store = bootstrap(stream)
    left_open, committing = begin(store.txn().txn), begin(store.txn().txn)
    await left_open.write(puts(keys[:2], b"v"))
    await committing.write(puts(keys[2:], b"v"))
    committing.commit()
    del committing
    # This answer shows that the store has received what was sent before.
    await store.limits()
    stream.close()
    txn = await txn_of(cluster, 1)
    while (seen := values(await txn.get(keys=keys))) == [None] * 4:
        await asyncio.sleep(0.02)
    assert seen == [None, None, b"v", b"v"]


@pytest.mark.parametrize("way", ["atomicWrite", "commit"])
@with_capnp
async def test_conditions_over_regions(cluster, keys, way):
    txn = await txn_of(cluster)

    async def write_if(key, condition, value):
        mutations = [*puts(keys[:2], value), {"key": key, "check": None, "condition": condition}]
        if way == "atomicWrite":
            return await txn.atomicWrite(mutations=mutations)
        transaction = begin(txn)
        return (await asyncio.gather(transaction.write(mutations), transaction.commit()))[1]

    ts = (await txn.atomicWrite(mutations=puts(keys[3:], b"v"))).committedTs
    for key, holds, fails in [
        (keys[3], {"unchangedSince": ts}, {"unchangedSince": ts - 1}),
        (keys[3], {"equals": b"v"}, {"equals": b"w"}),
        (keys[3], {"exists": None}, {"absent": None}),
        (keys[2], {"absent": None}, {"exists": None}),
    ]:
        assert kind(await write_if(key, holds, b"yes")) == "committedTs"
        refused = await write_if(key, fails, b"no")
        assert refused.error.conditionFailed == key and not refused.error.retryable
        assert values(await txn.get(keys=keys)) == [b"yes", b"yes", None, b"v"]


@pytest.mark.parametrize("bounds", [{"limit": 1}, {"limit": 3}, {"limit": 99, "bytesMax": 1}])
@with_capnp
async def test_scans_cross_regions_in_both_directions(cluster, bounds):
    txn = await txn_of(cluster)
    stored = dict.fromkeys([b"o1", b"o2", b"p", b"p\0", b"p2"], b"old")
    assert kind(await txn.atomicWrite(mutations=puts(stored, b"old"))) == "committedTs"
    transaction = begin(txn)
    new = dict.fromkeys([b"o", b"p", b"p3"], b"new")
    await transaction.write([*puts([*new, b"q"], b"new"), {"key": b"o2", "delete": None}])
    own = {key: value for key, value in (stored | new).items() if key != b"o2"}
    for reader, expected in (txn, stored), (transaction, own):
        for reverse in False, True:
            request = {"start": b"o", "end": b"q", "reverse": reverse, **bounds}
            pairs = sorted(expected.items(), reverse=reverse)
            assert await scan(reader, **request) == pairs
            assert await scan(reader, keysOnly=True, **request) == [(key, b"") for key, _ in pairs]


@with_capnp
async def test_bad_reads_and_writes_are_refused(cluster, keys):
    txn = await txn_of(cluster)
    assert kind(await begin(txn).get([b""])) == "invalidArgument"
    assert kind(await begin(txn).get(keys[:1] * 257)) == "tooLarge"
    assert kind(await txn.get(keys=keys, readTs=2**63)) == "fromFuture"
    assert kind(await txn.atomicWrite(mutations=[])) == "invalidArgument"
    for reader in txn, begin(txn):
        assert kind(await reader.scan(start=b"b", end=b"a")) == "invalidArgument"


@with_capnp
async def test_regions_is_txn_kv(cluster, keys):
    txn = await txn_of(cluster)
    commit = await txn.atomicWrite(mutations=puts(keys, b"v"))
    kv = txn.regions().kv
    assert (await kv.getTimestamps(count=1)).issued.firstTs >= commit.committedTs
    assert values(await kv.get(keys=keys)) == [b"v"] * 4


async def commit_all(txn, count):
    """Commits so many empty transactions, one after the other, and releases none."""
    ended = []
    for _ in range(count):
        transaction = begin(txn)
        ended.append((transaction, (await transaction.commit()).committedTs))
    return ended


@with_capnp
async def test_only_open_transactions_count_against_the_limit(cluster, keys):
    txn = await txn_of(cluster)
    ended = await commit_all(txn, 1100)
    opened = [begin(txn) for _ in range(1024)]
    for answer in await asyncio.gather(*(transaction.get(keys[:1]) for transaction in opened)):
        assert values(answer) == [None]
    for end in opened[0].commit, opened[1].rollback, lambda: opened[2].write(puts([b""], b"v")):
        with pytest.raises(capnp.KjException, check=lambda error: error.type == "OVERLOADED"):
            await txn.begin()
        await end()
        opened.append(begin(txn))
        assert values(await opened[-1].get(keys)) == [None] * 4
    for transaction, ts in ended[-1021:]:
        assert (await transaction.commit()).committedTs == ts


@with_capnp
async def test_transactions_that_time_out_unused_do_not_count(cluster):
    txn = await txn_of(cluster)
    held = await asyncio.gather(*(txn.begin(timeoutMs=100) for _ in range(1024)))
    while len(held) < 2048:
        try:
            held.append(await txn.begin(timeoutMs=600_000))
        except capnp.KjException as error:
            assert error.type == "OVERLOADED"
            await asyncio.sleep(0.02)
    assert kind(await held[0].transaction.commit()) == "timedOut"


@with_capnp
async def test_the_last_1024_transactions_to_end_keep_their_answers(cluster, keys):
    txn = await txn_of(cluster)
    first, rolled_back, failed = begin(txn), begin(txn), begin(txn)
    await first.write(puts(keys, b"v"))
    ended = await commit_all(txn, 1100)
    await rolled_back.rollback()
    await failed.write(puts([b""], b"v"))
    ended.append((first, (await first.commit()).committedTs))
    # The store forgets old transactions when a new one begins.
    assert values(await begin(txn).get(keys)) == [b"v"] * 4
    for transaction, ts in ended[-1022:]:
        commit, rollback = await asyncio.gather(transaction.commit(), transaction.rollback())
        assert commit.committedTs == rollback.error.committed == ts
    assert kind(await rolled_back.commit()) == "rolledBack"
    assert kind(await failed.commit()) == "invalidArgument"


@with_capnp
async def test_a_forgotten_transaction_does_not_deny_its_commit(cluster, keys):
    txn = await txn_of(cluster)
    old = begin(txn)
    read, _, commit = await asyncio.gather(old.get(keys), old.write(puts(keys, b"v")), old.commit())
    later = await commit_all(txn, 1025)
    for call in old.commit(), old.rollback(), old.restart(), old.get(keys), old.write([]):
        # The types `overloaded` and `unimplemented` would say that nothing was done.
        with pytest.raises(capnp.KjException, check=lambda error: error.type == "FAILED") as raised:
            await call
        assert not re.search("not committed|rolled|permission denied", raised.value.description)
    assert (await later[1][0].commit()).committedTs == later[1][1]
    outcome = await txn.outcome(startTs=read.startTs, key=keys[0])
    assert outcome.committedTs == commit.committedTs
    assert values(await begin(txn).get(keys)) == [b"v"] * 4


CHECK = {"check": None, "condition": {"equals": b"old"}}
INSERT = {"put": b"inserted", "condition": {"absent": None}}


@pytest.mark.parametrize("calls", [1, 2])
@pytest.mark.parametrize(
    ("before", "first", "outcome", "after"),
    [
        (b"old", {"check": None}, "committedTs", b"new"),
        (b"old", CHECK, "committedTs", b"new"),
        (b"other", CHECK, "conditionFailed", b"other"),
        (None, INSERT, "committedTs", b"new"),
        (b"old", INSERT, "conditionFailed", b"old"),
    ],
)
@with_capnp
async def test_one_write_equals_separate_ones(cluster, keys, calls, before, first, outcome, after):
    txn, key = await txn_of(cluster), keys[0]
    if before:
        assert kind(await txn.atomicWrite(mutations=puts([key], before))) == "committedTs"
    transaction = begin(txn)
    changes = [{"key": key, **first}, {"key": key, "put": b"new"}]
    for mutations in [changes] if calls == 1 else [changes[:1], changes[1:]]:
        assert kind(await transaction.write(mutations)) == "done"
    assert kind(await transaction.commit()) == outcome
    assert values(await txn.get(keys=[key])) == [after]


async def write_and_commit(transaction, mutations):
    return (await asyncio.gather(transaction.write(mutations), transaction.commit()))[1]


@with_capnp
async def test_a_start_must_be_reserved_on_the_connection_and_unused(cluster, keys):
    txn, other = await txn_of(cluster), await txn_of(cluster)
    used, foreign = (await txn.reserve()).startTs, (await other.reserve()).startTs
    commit = await write_and_commit(begin(txn, startTs=used), puts(keys, b"1"))
    for start in used, foreign, 1, 2**63, 2**64 - 1:
        refused = await write_and_commit(begin(txn, startTs=start), puts(keys, b"2"))
        assert kind(refused) == "rolledBack", start
    assert values(await txn.get(keys=keys)) == [b"1"] * 4
    assert (await other.outcome(startTs=used, key=keys[0])).committedTs == commit.committedTs
    assert (await begin(other, startTs=foreign).get(keys)).startTs == foreign


@with_capnp
async def test_a_connection_keeps_its_last_1024_reserved_starts(cluster, keys):
    txn = await txn_of(cluster)
    starts = [(await txn.reserve()).startTs for _ in range(1025)]
    assert len(set(starts)) == len(starts)
    assert kind(await begin(txn, startTs=starts[0]).get(keys)) == "rolledBack"
    assert (await begin(txn, startTs=starts[1]).get(keys)).startTs == starts[1]


@pytest.mark.parametrize(("regions", "asked"), [(1, 0), (4, 0), (4, 3)])
@with_capnp
async def test_any_store_tells_an_outcome_and_bars_a_later_commit(cluster, keys, regions, asked):
    txn, other = await txn_of(cluster), await txn_of(cluster, 1)
    keys = keys[:regions]
    barred = begin(txn)
    name = {"startTs": (await barred.get(keys)).startTs, "key": keys[asked]}
    assert kind(await other.outcome(**name)) == "rolledBack"
    assert kind(await write_and_commit(barred, puts(keys, b"1"))) == "rolledBack"
    transaction = begin(txn)
    read = await transaction.get(keys)
    assert values(read) == [None] * regions
    commit = await write_and_commit(transaction, puts(keys, b"2"))
    outcome = await other.outcome(startTs=read.startTs, key=keys[asked])
    assert outcome.committedTs == commit.committedTs
    assert kind(await other.outcome(**name)) == "rolledBack"


@with_capnp
async def test_bad_questions_about_an_outcome_are_refused(cluster, keys):
    txn = await txn_of(cluster)
    start = (await txn.reserve()).startTs
    for start_ts, key, error in [
        (start, b"", "invalidArgument"),
        (start, bytes(16385), "tooLarge"),
        (0, keys[0], "invalidArgument"),
        (2**63, keys[0], "fromFuture"),
        (2**64 - 1, keys[0], "fromFuture"),
    ]:
        assert kind(await txn.outcome(startTs=start_ts, key=key)) == error, start_ts
    commit = await write_and_commit(begin(txn, startTs=start), puts(keys, b"v"))
    assert kind(commit) == "committedTs"


async def grant(txn):
    return (await txn.lease(grant=600_000)).leases[0].id


def leased(keys, lease):
    return [{"key": key, "putLeased": {"value": b"v", "lease": lease}} for key in keys]


@with_capnp
async def test_a_lease_that_has_ended_or_never_was_takes_no_keys(cluster, keys):
    txn = await txn_of(cluster)
    revoked, alive = await grant(txn), await grant(txn)
    assert kind(await txn.atomicWrite(mutations=leased(keys, revoked))) == "committedTs"
    assert list((await txn.lease(describe=revoked)).leases[0].alive.keys) == keys
    assert kind((await txn.lease(revoke=revoked)).leases[0]) == "alive"
    for lease in revoked, 0, 1, 2**64 - 1:
        kept = await txn.lease(keepAlive=[lease, alive])
        assert [(it.id, kind(it)) for it in kept.leases] == [(lease, "ended"), (alive, "alive")]
        for call in "describe", "revoke":
            assert kind((await txn.lease(**{call: lease})).leases[0]) == "ended"
        for mutations in leased(keys, lease), [{"demandLease": lease}, *puts(keys, b"v")]:
            for call in (
                txn.atomicWrite(mutations=mutations),
                write_and_commit(begin(txn), mutations),
            ):
                error = (await call).error
                assert error.leaseEnded == lease and not error.retryable
    assert values(await txn.get(keys=keys)) == [None] * 4
    await txn.lease(revoke=alive)


@with_capnp
async def test_bad_uses_of_a_lease_are_refused(cluster, keys):
    txn = await txn_of(cluster)
    lease = await grant(txn)
    for ttl_ms in 0, 999, 30 * 86_400_000 + 1:
        assert kind(await txn.lease(grant=ttl_ms)) == "invalidArgument"
    assert kind(await txn.lease(keepAlive=[lease] * 4097)) == "tooLarge"
    assert not (await txn.lease()).leases
    assert not (await txn.lease(listAfter=2**64 - 1)).leases
    for bad, error in [
        (leased([b""], lease), "invalidArgument"),
        (leased([b"k" * 513], lease), "tooLarge"),
        ([{"demandLease": lease, "key": b"k"}], "invalidArgument"),
        ([{"demandLease": lease, "condition": {"exists": None}}], "invalidArgument"),
    ]:
        mutations = [*puts(keys, b"v"), *bad]
        assert kind(await txn.atomicWrite(mutations=mutations)) == error
        assert kind(await write_and_commit(begin(txn), mutations)) == error
    assert values(await txn.get(keys=keys)) == [None] * 4
    assert not (await txn.lease(describe=lease)).leases[0].alive.keys
    await txn.lease(revoke=lease)


@with_capnp
async def test_the_keys_of_a_large_lease_come_only_in_pages(cluster, keys):
    txn = await txn_of(cluster)
    lease = await grant(txn)
    many = [keys[0] + b"%04d" % number for number in range(1025)]
    assert kind(await txn.atomicWrite(mutations=leased(many, lease))) == "committedTs"
    first = (await txn.lease(describe=lease)).leases[0].alive
    assert first.resumeKey == many[1024]
    last = (await txn.lease(describe=lease, keysFrom=first.resumeKey)).leases[0].alive
    assert [*first.keys, *last.keys] == many and not last.resumeKey
    await txn.lease(revoke=lease)


@with_capnp
async def test_lock_free_skips_locked_keys_and_refuses_bad_input(cluster, keys):
    txn = await txn_of(cluster)
    jobs = [keys[0] + bytes([number]) for number in range(3)]
    request = {"start": keys[0], "end": keys[0] + b"\xff", "limit": 2}
    assert kind(await txn.atomicWrite(mutations=puts(jobs, b"v"))) == "committedTs"
    for bad, error in [
        ({"limit": 257}, "tooLarge"),
        ({"end": b"z" * 20_000}, "tooLarge"),
        ({"start": b"b", "end": b"a"}, "invalidArgument"),
    ]:
        refused = begin(txn)
        assert kind(await refused.lockFree(**request | bad)) == error, bad
        assert kind(await refused.commit()) == error, bad
    assert kind(await begin(txn).lockFree(limit=0)) == "invalidArgument"
    consumers = [begin(txn) for _ in range(3)]
    for consumer, expected in zip(consumers, [jobs[:2], jobs[2:], []], strict=True):
        answer = await consumer.lockFree(**request)
        assert [pair.key for pair in answer.page.pairs] == expected
    await consumers[0].rollback()
    assert kind(await consumers[0].lockFree(**request)) == "rolledBack"

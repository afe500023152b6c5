"""What txn.capnp promises of `Txn` and `Transaction`, from plain pycapnp."""

import asyncio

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

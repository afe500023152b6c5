"""`TxnKv` without a context through each store of a cluster, and `notLeader` with a context."""

import asyncio

import pytest
from conditional_transfer import ACCOUNTS, transfer
from plain import connect, kind, puts, scan, values, with_capnp

each_store = pytest.mark.parametrize("store", range(3))


async def kv_of(cluster, store):
    return (await connect(cluster.addresses[store])).txnKv().txnKv


async def timestamp(kv):
    return (await kv.getTimestamps(count=1)).issued.firstTs


async def lock(kv, keys, value, ttl_ms):
    """Prewrites keys for two-phase commit. Returns the start and a possible commit timestamp."""
    start = await timestamp(kv)
    request = {"startTs": start, "readTs": start, "primary": keys[0], "ttlMs": ttl_ms}
    answers = [await kv.prewrite(mutations=puts([key], value), **request) for key in keys]
    return start, max(answer.minCommitTs for answer in answers)


@with_capnp
async def test_conditional_transfers_between_regions_through_all_stores(cluster):
    kvs = [await kv_of(cluster, store) for store in range(3)]
    assert kind(await kvs[0].atomicWrite(mutations=puts(ACCOUNTS, b"100"))) == "committedTs"
    await asyncio.gather(*(transfer(kv, 1) for kv in kvs * 4))
    for kv in kvs:
        assert values(await kv.get(keys=ACCOUNTS)) == [b"88", b"112"]


@each_store
@with_capnp
async def test_a_transfer_gets_past_a_dead_clients_locks(cluster, store):
    kv = await kv_of(cluster, store)
    assert kind(await kv.atomicWrite(mutations=puts(ACCOUNTS, b"100"))) == "committedTs"
    await lock(kv, ACCOUNTS, b"0", ttl_ms=100)
    assert await transfer(kv, 10) == [90, 110]


@each_store
@with_capnp
async def test_a_write_in_one_region_gets_past_a_dead_clients_lock(cluster, keys, store):
    kv = await kv_of(cluster, store)
    await lock(kv, keys[:2], b"dead", ttl_ms=100)
    while kind(await kv.atomicWrite(mutations=puts(keys[1:2], b"v"))) == "locked":
        await asyncio.sleep(0.02)
    assert values(await kv.get(keys=keys[:2])) == [None, b"v"]


@each_store
@with_capnp
async def test_reads_see_a_commit_whose_client_died_after_the_primary_key(cluster, keys, store):
    kv = await kv_of(cluster, store)
    start, commit = await lock(kv, keys, b"v", ttl_ms=600_000)
    assert kind(await kv.commit(startTs=start, commitTs=commit, keys=keys[:1])) == "done"
    assert values(await kv.get(keys=keys[1:2])) == [b"v"]
    pairs = await scan(kv, limit=1000, readTs=await timestamp(kv), reverse=store == 1)
    assert {(key, b"v") for key in keys} <= set(pairs)


@each_store
@with_capnp
async def test_a_live_clients_lock_stays(cluster, keys, store):
    kv = await kv_of(cluster, store)
    start, _ = await lock(kv, keys[:1], b"live", ttl_ms=600_000)
    refused = await kv.atomicWrite(mutations=puts(keys[:1], b"v"))
    assert refused.error.locked.startTs == start
    assert kind(await kv.batchRollback(startTs=start, keys=keys[:1])) == "done"


@each_store
@with_capnp
async def test_a_prewrite_in_one_phase_has_one_region_and_may_be_repeated(cluster, keys, store):
    kv = await kv_of(cluster, store)
    start = await timestamp(kv)
    request = {"startTs": start, "readTs": start, "primary": keys[0], "ttlMs": 60_000}
    request |= {"mutations": puts(keys, b"v"), "onePhase": None}
    assert (await kv.prewrite(**request)).which() == "error"
    request["mutations"] = puts(keys[:1], b"v")
    first = await kv.prewrite(**request)
    assert values(await kv.get(keys=keys)) == [b"v", None, None, None]
    assert (await kv.prewrite(**request)).error.committed == first.committedTs


@with_capnp
async def test_not_leader_names_the_leaders_address(cluster):
    stores = [await connect(address) for address in cluster.addresses]
    # The last region has transactional keys, and the first one after the system's has raw keys.
    regions = cluster.regions()
    raw, txn = ({"regionId": regions[index]["id"]} for index in (1, -1))
    raws = [await store.raw().raw.get(key=b"a", context=raw) for store in stores]
    txns = [await store.txnKv().txnKv.get(keys=[b"z"], header={"context": txn}) for store in stores]
    for answers, cause in (raws, lambda error: error), (txns, lambda error: error.store):
        [leader] = [index for index in range(3) if answers[index].which() != "error"]
        del answers[leader]
        named = [cause(answer.error).notLeader.leaderAddress for answer in answers]
        assert named == [cluster.addresses[leader]] * 2

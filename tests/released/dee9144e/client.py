"""A client written for the schemas of dee9144e. It needs an empty store.

Usage: python client.py HOST:PORT SCHEMAS
"""

import asyncio
import sys

import capnp


async def done(call):
    answer = await call
    assert answer.which() == "done", answer


async def raw_keys(raw):
    await done(raw.put(key=b"a", value=b"1", ttlMs=3_600_000))
    assert 0 < (await raw.getTtl(key=b"a")).remainingMs <= 3_600_000
    swap = (await raw.compareAndSwap(key=b"a", expected={"value": b"1"}, value=b"2")).outcome
    assert swap.swapped and swap.previous.value == b"1"
    assert (await raw.get(key=b"a")).value == b"2"
    assert (await raw.get(key=b"a", family="lock")).which() == "notFound"
    assert (await raw.get(key=b"")).error.which() == "invalidArgument"
    batch = await raw.batch(operations=[{"key": b"b", "put": b"3"}, {"key": b"a", "get": None}])
    assert [result.which() for result in batch.results] == ["done", "value"]
    await done(raw.batchPut(pairs=[{"key": b"c", "value": b"4"}], atomicity="perRegion"))
    found = await raw.batchGet(keys=[b"b", b"c"])
    assert [result.value for result in found.results] == [b"3", b"4"]
    loader = (await raw.bulkLoad()).loader
    await loader.put(pairs=[{"key": b"d", "value": b"5"}])
    assert (await loader.done()).pairs == 1
    await done(raw.delete(key=b"a"))
    await done(raw.batchDelete(keys=[b"b"]))
    await done(raw.deleteRange(start=b"c", end=b"d"))
    assert [pair.key for pair in (await raw.scan(limit=10)).page.pairs] == [b"d"]


async def transactions(txn, admin):
    async def now():
        return (await txn.getTimestamps(count=1)).issued.firstTs

    async def lock(key):
        start = await now()
        change = {"key": key, "put": b"new"}
        answer = await txn.prewrite(startTs=start, primary=key, ttlMs=60_000, mutations=[change])
        assert answer.which() == "minCommitTs", answer
        return start

    create = [{"key": b"k", "put": b"old", "condition": {"absent": None}}]
    created = (await txn.atomicWrite(mutations=create)).committedTs
    assert (await txn.atomicWrite(mutations=create)).error.conditionFailed == b"k"
    start = await lock(b"k")
    assert (await txn.heartbeat(startTs=start, primary=b"k", ttlMs=90_000)).ttlMs == 90_000
    locks = (await txn.scanLocks(startedBefore=await now(), limit=10)).page.locks
    assert [(found.key, found.startTs) for found in locks] == [(b"k", start)]
    committed = await now()
    await done(txn.commit(startTs=start, commitTs=committed, keys=[b"k"]))
    assert (await txn.checkTxnStatus(startTs=start, primary=b"k")).committedTs == committed
    assert (await txn.checkSecondaryLocks(startTs=start, keys=[b"k"])).committedTs == committed
    assert (await txn.get(keys=[b"k"], readTs=created)).results[0].value == b"old"
    assert (await txn.get(keys=[b"k"], readTs=committed)).results[0].value == b"new"
    [each] = (await txn.getEach(gets=[{"key": b"k", "readTs": committed}])).results
    # The schema lets the store skip any key.
    assert each.which() == "skipped" or each.value == b"new"
    await done(txn.batchRollback(startTs=await lock(b"l"), keys=[b"l"]))
    region = (await admin.regions(limit=100)).page.regions[-1].region
    header = {"context": {"regionId": region.id, "epoch": region.epoch.to_dict()}}
    assert (await txn.resolveLock(header=header, startTs=await lock(b"m"))).resolved == 1
    assert [pair.key for pair in (await txn.scan(readTs=await now(), limit=9)).page.pairs] == [b"k"]
    # The timestamp of an atomic write may be issued later, so `start` may equal `created`.
    other = created - 1
    stale = await txn.refresh(startTs=other, fromTs=created, toTs=await now(), keys=[b"k"])
    assert stale.error.refreshFailed == b"k"
    await txn.setGcBarrier(owner="backup", ts=created, ttlMs=600_000)
    assert (await txn.safePoints()).points.barriers[0].ts == created


async def administration(admin):
    store = (await admin.info()).storeId
    assert [record.id for record in (await admin.stores()).stores] == [store]
    assert (await admin.timestampOracle()).oracle.storeId == store
    before = len((await admin.regions(limit=100)).page.regions)
    await admin.split(keys=[b"m"])
    assert len((await admin.regions(limit=100)).page.regions) == before + 1
    await done(admin.labelStore(storeId=store, labels=[{"name": "zone", "value": "a"}]))
    assert (await admin.scheduler()).state.storeId == store
    # pycapnp does not take a parameter called `name` as a keyword.
    request = admin.settings_request()
    request.name, request.value = "balance", 0
    settings = (await request.send()).settings
    assert [setting.value for setting in settings if setting.name == "balance"] == [0]
    request = admin.rules_request()
    request.init("set").from_dict({"name": "all", "replicas": 1})
    assert (await request.send()).rules[0].name == "all"


async def main(address, schemas):
    schema = capnp.load(f"{schemas}/pinion.capnp", imports=[f"{schemas}/include"])
    host, port = address.rsplit(":", 1)
    stream = await capnp.AsyncIoStream.create_connection(host=host, port=int(port))
    connection = capnp.TwoPartyClient(stream)
    pinion = connection.bootstrap().cast_as(schema.Pinion)
    await raw_keys(pinion.raw().raw)
    await transactions(pinion.txnKv().txnKv, pinion.admin().admin)
    await administration(pinion.admin().admin)
    print("done")


if __name__ == "__main__":
    asyncio.run(capnp.run(main(*sys.argv[1:])))

/** The calls of the package against a real store. tests/clients has the shared scenarios. */

import assert from "node:assert/strict";
import { getEventListeners, once } from "node:events";
import { Readable } from "node:stream";
import { after, before, test } from "node:test";
import { inspect } from "node:util";

import * as kv from "pinion-kv";

import { Context } from "#internal/context";
import { transact } from "#internal/transaction";
import { Credentials } from "#internal/transport/credentials";
import { Dispatcher } from "#internal/transport/dispatcher";

import { CROWDED, keysOf, PATIENCE_MS, PATIENT, Store, texts, until } from "./support";

/** It outlasts the stalls of a loaded machine, and is renewed within a few seconds. */
const LEASE_MS = 12_000;
const store = new Store();
let client: kv.Client;

before(async () => {
  await store.start();
  client = new kv.Client(store.address, PATIENT);
  await store.command("cluster split m");
  await store.command("cluster split --txn m");
});

after(async () => {
  client.close();
  await store.kill();
});

async function take(watch: kv.Watch, count: number): Promise<kv.WatchEvent[]> {
  const taken = [];
  for await (const events of watch) {
    if (taken.push(...events) >= count) break;
  }
  return taken;
}

test("a key has its value and its time to live, in its own family", async () => {
  await client.put("ttl/short", new Uint8Array([0, 1, 2, 3]).subarray(1), { ttlMs: 600_000 });
  await client.put("ttl/long", "");
  assert.deepEqual(await client.get("ttl/short"), Buffer.of(1, 2, 3));
  assert.deepEqual(await client.get("ttl/long"), Buffer.of());
  const left = await client.ttl("ttl/short");
  assert.ok(left !== null && left > 0 && left <= 601_000);
  assert.equal(await client.ttl("ttl/long"), Infinity);
  assert.equal(await client.ttl("ttl/none"), null);
  const other = new kv.Client([store.address], { ...PATIENT, family: "lock" });
  assert.equal(await other.get("ttl/long"), null);
  other.close();
  await assert.rejects(other.get("ttl/long"), kv.ClosedError);
});

test("a batch has a result for each operation, and is atomic only in a region", async () => {
  const entries = new Map(Object.entries({ "batch/a": "1", "z/batch": "2" }));
  await assert.rejects(client.batchPut(entries), { kind: "batchSpansRegions" });
  await client.batchPut(entries, { perRegion: true });
  const results = await client.batch([
    { type: "get", key: "batch/a" },
    { type: "delete", key: "batch/a" },
    { type: "put", key: "batch/b", value: "3" },
  ]);
  assert.deepEqual(texts(results), ["1", null, null]);
  assert.deepEqual(texts(await client.batchGet(["batch/a", "batch/b"])), [null, "3"]);
  await client.batchDelete(["batch/b", "z/batch"], { perRegion: true });
  assert.deepEqual(await client.batchGet(["batch/b", "z/batch"]), [null, null]);
  assert.deepEqual(await client.batchGet([]), []);
});

test("a get in a batch sees the earlier writes of its key, and no later one", async () => {
  await client.put("seen", "old");
  const get = { type: "get", key: "seen" } as const;
  const put = { type: "put", key: Buffer.from("seen"), value: "new" } as const;
  const results = await client.batch([get, put, get, { type: "delete", key: "seen" }, get]);
  assert.deepEqual(texts(results), ["old", null, "new", null, null]);
});

test("a batch with a refused operation throws, unless errors are to be results", async () => {
  await client.put("z/full", "old");
  await store.command("quota set full --prefix z/full --size 1");
  const operations = ["a/free", "z/full"].flatMap((key): kv.Operation[] => [
    { type: "put", key, value: "secret" },
    { type: "get", key },
  ]);
  const isRefused = (result: kv.OperationResult): boolean => result instanceof kv.StoreError;
  await until(async () => (await client.batch(operations, { returnErrors: true })).some(isRefused));
  await assert.rejects(client.batch(operations), (error) => {
    assert.ok(error instanceof kv.BatchError && error.quota === "full" && !error.retryable);
    assert.deepEqual(texts(error.results.slice(0, 2)), [null, "secret"]);
    assert.doesNotMatch(inspect(error), /Buffer/);
    return error.results.slice(2).every(isRefused);
  });
  const entries = new Map(Object.entries({ "a/free": "v", "z/full": "v" }));
  await assert.rejects(client.batchPut(entries, { perRegion: true }), kv.BatchError);
  await store.command("quota remove full");
});

test("a scan reads all pages of its range, in both directions", async () => {
  const keys = Array.from({ length: 3500 }, (_, index) => `scan/\xff${10_000 + index}`);
  await client.batchPut(["scan0", ...keys].map((key) => [Buffer.from(key, "latin1"), "v"]));
  const prefix = Buffer.from("scan/\xff", "latin1");
  assert.deepEqual(await keysOf(client.scan({ prefix })), keys);
  const backwards = await keysOf(client.scan({ prefix }, { reverse: true, limit: 1500 }));
  assert.deepEqual(backwards, keys.slice(-1500).reverse());
  assert.deepEqual(await keysOf(client.scan({ prefix, start: "t" })), []);
  await client.deleteRange({ prefix });
  assert.deepEqual(await keysOf(client.scan({ start: "scan", end: "scao" })), ["scan0"]);
});

test("the largest values pass, and larger ones fail alone", async () => {
  const value = Buffer.alloc(8 << 20, "large");
  const tooLarge = assert.rejects(client.put("large", Buffer.alloc(40 << 20)), kv.TooLargeError);
  await Promise.all([tooLarge, client.put("large", value), client.put("large", value)]);
  assert.ok((await client.get("large"))?.equals(value));
  const message = "the key has 5000 bytes; the limit is 4096";
  const error = { name: "TooLargeError", kind: "tooLarge", code: "keyTooLarge", message };
  await assert.rejects(client.put("k".repeat(5000), "v"), error);
});

test("an exceeded quota is named", async () => {
  await client.put("quota/a", "value");
  await store.command("quota set small --prefix quota/ --size 1");
  const fill = async (): Promise<void> => {
    const end = Date.now() + PATIENCE_MS;
    while (Date.now() < end) await client.put("quota/a", "value");
  };
  await assert.rejects(fill, { kind: "diskFull", quota: "small", retryable: false });
  await store.command("quota remove small");
});

test("bad arguments reject with InvalidArgumentError, and delete nothing", async () => {
  await client.put("kept", "v");
  const bad = undefined as never;
  const calls = [
    client.get(7 as never),
    client.get("kept", { timeoutMs: NaN }),
    client.get("kept", { signal: new AbortController() as never }),
    client.put("kept", bad),
    ...[0, 0.5, -1, NaN].map((ttlMs) => client.put("kept", "w", { ttlMs })),
    ...["", Buffer.of()].map((prefix) => client.deleteRange({ prefix })),
    client.compareAndSwap("kept", bad, "w"),
    client.batchGet("kept"),
    client.batchPut(["kw"] as never),
    client.batchPut([["kept", "w", { ttlMs: 600 }]] as never),
    client.batch([{ type: "delete", key: "kept" }], { returnErrors: "false" as never }),
    client.batch([{ type: "delete", key: "kept", if: "absent" } as never]),
    ...[{}, { prefix: bad }, { prefx: "x" }, "x", Buffer.of(), { start: "z", end: "a" }].map(
      (range) => client.deleteRange(range as never),
    ),
    client.scan({}, { limit: -1 }).next(),
    client.watch({ key: "" }),
    client.atomicWrite([{ type: "add", key: "n", amount: 1 as never }]),
    client.atomicWrite([{ type: "put", key: "n", value: "", if: "missing" as never }]),
    client.transact(bad),
    client.transact((transaction) => transaction.scan({})),
    client.outcome("6b@1"),
    client.lease(5),
  ];
  await Promise.all(calls.map((call) => assert.rejects(call, kv.InvalidArgumentError)));
  assert.equal(String(await client.get("kept")), "v");
  for (const addresses of ["", [], "host", "host:0", "http://host:1", bad]) {
    assert.throws(() => new kv.Client(addresses), kv.InvalidArgumentError);
  }
});

test("an option of the other kind of keys is refused, and not ignored", async () => {
  await client.put("other", "v");
  const [condition, expiry] = [{ if: "absent" } as object, { ttlMs: 1000 } as object];
  const calls = [
    client.put("other", "w", condition),
    client.put("other", "w", { lease: 1n } as object),
    client.delete("other", condition),
    client.batch([{ type: "put", key: "other", value: "w", ...expiry }]),
    client.atomicWrite([{ type: "put", key: "other", value: "w", ...expiry }]),
    client.transact((transaction) => transaction.put("other", "w", expiry)),
    client.watch({ key: "other" }, { after: 1n } as object),
    client.txnWatch({ key: "other" }, { position: Buffer.of(1) } as object),
  ];
  await Promise.all(calls.map((call) => assert.rejects(call, kv.InvalidArgumentError)));
  assert.deepEqual(texts([await client.get("other"), ...(await client.txnGet(["other"]))]), [
    "v",
    null,
  ]);
});

test("a write that is aborted before it is sent is not done", async () => {
  const controller = new AbortController();
  const put = client.put("aborted", "v", { signal: controller.signal });
  controller.abort("enough");
  await assert.rejects(put, { name: "AbortError", cause: "enough" });
  await assert.rejects(client.put("aborted", "v", { signal: controller.signal }), kv.AbortError);
  assert.equal(await client.get("aborted"), null);
});

test("calls share one listener of their signal, and remove it", async () => {
  const { signal } = new AbortController();
  const calls = Array.from({ length: 2000 }, () => client.get("absent", { signal }));
  calls.push(client.transact((transaction) => transaction.get("absent"), { signal }));
  assert.equal(getEventListeners(signal, "abort").length, 1);
  await Promise.all(calls);
  await client.watch({ key: "absent" }, { signal });
  assert.equal(getEventListeners(signal, "abort").length, 0);
});

test("an atomic write checks conditions, computes values, and names a snapshot", async () => {
  const first = await client.atomicWrite([{ type: "put", key: "n", value: "5", if: "absent" }]);
  await client.atomicWrite([
    { type: "add", key: "n", amount: 2n ** 60n, if: { unchangedSince: first } },
    { type: "append", key: "a/log", value: "x" },
    { type: "max", key: "a/max", number: -3n },
  ]);
  const values = await client.txnGet(["n", "a/log", "a/max"]);
  assert.deepEqual(texts(values), [String(2n ** 60n + 5n), "x", "-3"]);
  assert.deepEqual(texts(await client.txnGet(["n", "a/log"], { at: first })), ["5", null]);
  const stale = client.atomicWrite([{ type: "delete", key: "n", if: { equals: "5" } }]);
  await assert.rejects(stale, { name: "ConditionFailedError", key: Buffer.from("n") });
  const overdrawn = client.atomicWrite([{ type: "add", key: "a/max", amount: -1n, min: -3n }]);
  await assert.rejects(overdrawn, { name: "ComputationError", kind: "outOfBounds" });
});

test("all pages of a transactional scan are from one snapshot", async () => {
  const keys = Array.from({ length: 1500 }, (_, index) => `pages/${10_000 + index}`);
  await client.transact((transaction) => keys.forEach((key) => transaction.put(key, "v")));
  const pairs = client.txnScan({ prefix: "pages/" });
  await pairs.next();
  await client.atomicWrite([{ type: "delete", key: keys[1499] }]);
  assert.deepEqual(await keysOf(pairs), keys.slice(1));
  const values = await client.transact((transaction) => transaction.batchGet(keys));
  assert.equal(values.indexOf(null), 1499);
});

test("a transaction keeps the order of its calls, and has a name", async () => {
  let ended: kv.Transaction | undefined;
  const name = await client.transact(async (transaction) => {
    ended = transaction;
    const value = Buffer.from("new");
    const earlier = transaction.get("order/a");
    transaction.put("order/a", value);
    value.fill(0);
    const later = transaction.lock(["order/b", "order/a", "order/b"]);
    assert.deepEqual(texts([await earlier, ...(await later)]), [null, null, "new", null]);
    assert.deepEqual(await keysOf(transaction.scan({ prefix: "order/" })), ["order/a"]);
    return transaction.name();
  });
  assert.throws(() => ended?.put("order/a", "late"), kv.ClosedError);
  assert.equal(typeof (await client.outcome(name)), "bigint");
});

test("a transaction commits nothing after a write that could not be sent", async () => {
  const partial = client.transact(async (transaction) => {
    transaction.put("partial/a", "v");
    await transaction.get("partial/a");
    transaction.put("partial/b", Buffer.alloc(40 << 20));
    await transaction.get("partial/a").catch(() => undefined);
  });
  await assert.rejects(partial, kv.TooLargeError);
  assert.deepEqual(await client.txnGet(["partial/a"]), [null]);
});

test("a function that forgets an await commits no part of its writes", async () => {
  let credit = Promise.resolve();
  const forgetful = client.transact((transaction) => {
    transaction.put("forgot/debit", "1");
    const late = transaction.get("forgot/credit").then(() => transaction.put("forgot/credit", "1"));
    credit = assert.rejects(late, kv.ClosedError);
  });
  await assert.rejects(forgetful, kv.DroppedStepError);
  await credit;
  assert.deepEqual(await client.txnGet(["forgot/debit", "forgot/credit"]), [null, null]);
});

test("a pending read fails its transaction, also one that has not written yet", async () => {
  for (const keys of [[], ["pending"]]) {
    const run = client.transact((transaction) => {
      void transaction.get("pending");
      for (const key of keys) transaction.put(key, "v");
    });
    await assert.rejects(run, kv.DroppedStepError);
  }
  assert.deepEqual(await client.txnGet(["pending"]), [null]);
});

test("a turn does not visit the transactions that wait for their own", async () => {
  const dispatcher = new Dispatcher(store.address, new Credentials("", ""), 3000, PATIENCE_MS);
  const context = new Context(dispatcher, PATIENCE_MS, 0);
  const { active } = dispatcher as unknown as { active: Set<unknown> };
  const read = async (transaction: kv.Transaction): Promise<number> => {
    await transaction.get("absent");
    return active.size;
  };
  const sizes = await Promise.all(Array.from({ length: 600 }, () => transact(context, read, {})));
  dispatcher.close();
  assert.ok(Math.max(...sizes) <= dispatcher.queues.transactions.callsInFlightMax + 1);
});

test("more transactions than a connection may hold each count once", async () => {
  const increase = (index: number): Promise<void> =>
    client.transact(async (transaction) => {
      const key = `count/${index % 40}`;
      transaction.put(key, String(Number(await transaction.get(key)) + 1));
    }, CROWDED);
  await Promise.all(Array.from({ length: 1200 }, (_, index) => increase(index)));
  for await (const { value } of client.txnScan({ prefix: "count/" })) {
    assert.equal(String(value), "30");
  }
});

test("an abort frees the locks of a function that still runs", async () => {
  const controller = new AbortController();
  const holder = client.transact(
    async (transaction) => {
      await transaction.lock(["held"]);
      transaction.put("held", "lost");
      controller.abort();
      await client.transact((other) => other.put("held", "won"), { pessimistic: true });
    },
    { signal: controller.signal, timeoutMs: 600_000 },
  );
  await assert.rejects(holder, kv.AbortError);
  assert.deepEqual(texts(await client.txnGet(["held"])), ["won"]);
});

test("a raw watch goes on after a break, and from its position", async () => {
  const watch = await client.watch({ prefix: "w/" });
  await client.put("w/a", "1", { ttlMs: 600_000 });
  const [put] = await take(watch, 1);
  assert.ok(put.type === "put" && Number(put.expiryMs) > Date.now());
  const resumed = await client.watch({ prefix: "w/" }, { position: watch.position });
  await client.delete("w/a");
  await client.deleteRange({ prefix: "w/" });
  for (const each of [watch, resumed]) {
    const types = (await take(each, 2)).map((event) => event.type);
    assert.deepEqual(types, ["delete", "deleteRange"]);
  }
  const waiting = take(watch, 1);
  watch.close();
  assert.deepEqual(await waiting, []);
});

test("a stream that is destroyed stops reading its watch, and takes no changes", async () => {
  const watch = await client.watch({ key: "streamed" });
  const stream = Readable.from(watch).resume();
  await client.get("streamed");
  await once(stream.destroy(), "close", { signal: AbortSignal.timeout(PATIENCE_MS) });
  await client.put("streamed", "v");
  assert.deepEqual(texts((await take(watch, 1)).map((event) => event.key)), ["streamed"]);
});

test("a transactional watch gives whole transactions after a timestamp", async () => {
  const write = (value: string): Promise<bigint> =>
    client.atomicWrite(["l/w", "m/w"].map((key) => ({ type: "put", key, value })));
  const commits = [await write("0"), await write("1"), await write("2")];
  const controller = new AbortController();
  const options = { after: commits[0], signal: controller.signal };
  const watch = await client.txnWatch({ start: "l/", end: "m0" }, options);
  const seen = (await take(watch, 4)).map((event) => `${String(event.key)} ${event.commitTs}`);
  const expected = commits.slice(1).flatMap((commitTs) => [`l/w ${commitTs}`, `m/w ${commitTs}`]);
  assert.deepEqual(seen, expected);
  assert.ok(watch.mark >= commits[2]);
  const waiting = take(watch, 1);
  controller.abort();
  await assert.rejects(waiting, kv.AbortError);
});

test("more watches than polls in flight all get their changes", async () => {
  const keys = Array.from({ length: 1100 }, (_, index) => `many/${index}`);
  const watches = await Promise.all(keys.map((key) => client.watch({ key })));
  const taken = Promise.all(watches.map((watch) => take(watch, 1)));
  await client.batchPut(keys.map((key) => [key, "v"]));
  assert.deepEqual(texts((await taken).map(([event]) => event.key)), keys);
});

test("a lease that another revokes is lost, and the others live on", async () => {
  const [lost, kept] = await Promise.all([client.lease(LEASE_MS), client.lease(LEASE_MS)]);
  await client.atomicWrite([{ type: "put", key: "leased", value: "v", lease: lost }]);
  assert.deepEqual(texts((await client.describeLease(lost)).keys), ["leased"]);
  const other = new kv.Client(store.address, PATIENT);
  await Promise.all([once(lost.signal, "abort"), other.revokeLease(lost.id)]);
  other.close();
  assert.ok(lost.isLost() && lost.signal.reason instanceof kv.LeaseError);
  assert.deepEqual(await client.txnGet(["leased"]), [null]);
  const demand = client.atomicWrite([
    { type: "demandLease", lease: lost },
    { type: "put", key: "leased", value: "v" },
  ]);
  await assert.rejects(demand, { kind: "leaseEnded", lease: lost.id });
  assert.equal(kept.isLost(), false);
  await kept.revoke();
  await assert.rejects(kept.revoke(), kv.LeaseError);
});

test("a lease that its own client revokes by its id is lost at once", async () => {
  const lease = await client.lease(600_000);
  await client.revokeLease(lease.id);
  assert.ok(lease.signal.aborted && lease.isLost());
});

test("a client gives its name and its priority", async () => {
  const low = new kv.Client(store.address, { ...PATIENT, name: "importer", lowPriority: true });
  await low.put("described", "");
  assert.match(await store.command("cluster clients --name importer"), /low priority/);
  low.close();
});

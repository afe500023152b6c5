/** Explicit transactions, timestamps, versions, range deletions and estimates. */

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import * as kv from "pinion-kv";

import { keysOf, PATIENT, Store, texts } from "./support";

const store = new Store();
let client: kv.Client;

before(async () => {
  await store.start();
  client = new kv.Client(store.address, PATIENT);
  await store.command("cluster split --txn deleted/11");
});

after(async () => {
  client.close();
  await store.kill();
});

function put(key: string, value: string, condition?: kv.Condition): Promise<bigint> {
  return client.atomicWrite([{ type: "put", key, value, if: condition }]);
}

async function versionsOf(pairs: AsyncIterable<kv.VersionedPair>): Promise<[string, bigint][]> {
  const versions: [string, bigint][] = [];
  for await (const { key, version } of pairs) versions.push([String(key), version]);
  return versions;
}

test("a timestamp names the snapshot between two commits", async () => {
  const earlier = await put("stamped", "old");
  const at = await client.timestamp();
  const later = await put("stamped", "new");
  assert.ok(earlier <= at && at < later);
  assert.deepEqual(texts(await client.txnGet(["stamped"], { at })), ["old"]);
});

test("an explicit transaction commits once, and returns its timestamp", async () => {
  const transaction = client.begin();
  transaction.put("explicit", "v");
  assert.equal(String(await transaction.get("explicit")), "v");
  assert.deepEqual(await client.txnGet(["explicit"]), [null]);
  const commit = transaction.commit();
  transaction.rollback();
  const version = await commit;
  const found = await client.txnGetVersioned(["explicit"]);
  assert.deepEqual(found, [{ value: Buffer.from("v"), version }]);
  assert.equal(transaction.commitTs, version);
  await assert.rejects(transaction.commit(), kv.ClosedError);
  assert.throws(() => transaction.put("explicit", "late"), kv.ClosedError);
});

test("a commit without writes has the timestamp of its snapshot", async () => {
  const earlier = await put("snapshot", "old");
  const reader = client.begin();
  await reader.get("snapshot");
  const later = await put("snapshot", "new");
  const readTs = await reader.commit();
  assert.ok(earlier <= readTs && readTs < later);
  assert.ok((await client.begin().commit()) >= later);
});

test("an explicit transaction is not run again after a conflict", async () => {
  const loser = client.begin();
  await loser.get("contended");
  await put("contended", "won");
  loser.put("contended", "lost");
  await assert.rejects(loser.commit(), { name: "ConflictError", retryable: true });
  assert.equal(loser.commitTs, undefined);
  assert.deepEqual(texts(await client.txnGet(["contended"])), ["won"]);
});

test("a rollback and a signal free the locks of an explicit transaction", async () => {
  const controller = new AbortController();
  const rolledBack = client.begin({ timeoutMs: 600_000 });
  const aborted = client.begin({ timeoutMs: 600_000, signal: controller.signal });
  const keys = ["freed/a", "freed/b"];
  for (const [index, transaction] of [rolledBack, aborted].entries()) {
    transaction.put(keys[index], "lost");
    await transaction.lock([keys[index]]);
  }
  rolledBack.rollback();
  controller.abort();
  assert.deepEqual(await client.transact((other) => other.lock(keys)), [null, null]);
  await assert.rejects(rolledBack.commit(), kv.ClosedError);
  await assert.rejects(aborted.commit(), kv.AbortError);
});

test("the transaction of `transact` has the timestamp of its commit", async () => {
  const { commitTs } = await client.transact((transaction) => {
    transaction.put("committed", "v");
    assert.equal(transaction.commitTs, undefined);
    return transaction;
  });
  const [{ version }] = await client.txnGetVersioned(["committed"]);
  assert.equal(commitTs, version);
});

test("a version lets a write through only while its key is unchanged", async () => {
  await put("cas/deleted", "v");
  await client.atomicWrite([{ type: "delete", key: "cas/deleted" }]);
  await put("cas/present", "v");
  for (const key of ["cas/present", "cas/deleted", "cas/new"]) {
    const [{ version }] = await client.txnGetVersioned([key]);
    await put(key, "first", { unchangedSince: version });
    await assert.rejects(put(key, "second", { unchangedSince: version }), kv.ConditionFailedError);
  }
});

test("scans and transactions give the same versions, and plain scans none", async () => {
  const first = await put("version/a", "1");
  const second = await put("version/b", "2");
  const range = { prefix: "version/" };
  const expected = [["version/a", first], ["version/b", second]];
  assert.deepEqual(await versionsOf(client.txnScanVersioned(range)), expected);
  assert.deepEqual(Object.keys((await client.txnScan(range).next()).value ?? {}), ["key", "value"]);
  await client.transact(async (transaction) => {
    transaction.put("version/c", "3");
    const versions = await versionsOf(transaction.scanVersioned(range));
    assert.deepEqual(versions, [...expected, ["version/c", 0n]]);
    const found = await transaction.batchGetVersioned(["version/b", "version/c"]);
    assert.deepEqual(found.map((it) => it.version), [second, 0n]);
  });
});

test("a range deletion removes all pages of its range, and counts the keys", async () => {
  const keys = Array.from({ length: 2500 }, (_, index) => `deleted/${10_000 + index}`);
  await client.transact((all) => [...keys, "deleted0"].forEach((key) => all.put(key, "v")));
  for (const range of [{}, { prefix: undefined }, { prefix: "" }, { prefx: "deleted/" }]) {
    await assert.rejects(client.txnDeleteRange(range), kv.InvalidArgumentError);
  }
  assert.equal(await client.txnDeleteRange({ prefix: "deleted/", start: "e" }), 0);
  assert.equal(await client.txnDeleteRange({ prefix: "deleted/" }), keys.length);
  assert.deepEqual(await keysOf(client.txnScan({ prefix: "deleted" })), ["deleted0"]);
});

test("an estimate counts the raw and the transactional keys of its range", async () => {
  const value = "v".repeat(1000);
  const keys = Array.from({ length: 1000 }, (_, index) => `sized/${index}`);
  await client.batchPut(keys.map((key) => [key, value]));
  await client.transact((all) => keys.forEach((key) => all.put(key, value)));
  const ranges = [{ prefix: "sized/" }, { prefix: "unused/" }, { prefix: "sized/", start: "t" }];
  const [sized, unused, empty] = await Promise.all(ranges.map((range) => client.estimate(range)));
  assert.ok(sized.isComplete && sized.keys > 0);
  assert.ok(sized.bytes > 1e6 && sized.bytes < 5e6, String(sized.bytes));
  assert.ok(sized.transactionalBytes > 0 && sized.transactionalBytes < sized.bytes);
  assert.ok(unused.bytes < sized.bytes / 10);
  assert.deepEqual(empty, { bytes: 0, keys: 0, transactionalBytes: 0, isComplete: true });
  await assert.rejects(client.estimate("sized/" as never), kv.InvalidArgumentError);
});

test("a scan that is left early leaves no replaced value at the store", async () => {
  const keys = Array.from({ length: 1100 }, (_, number) => `left/${1000 + number}`);
  await client.atomicWrite(keys.map((key) => ({ type: "put", key, value: "" })));
  await client.transact(async (transaction) => {
    // Together these values exceed a transaction's size.
    for (let round = 0; round < 20; round++) {
      for await (const { key } of transaction.scan({ prefix: "left/" })) {
        transaction.put("left/z", Buffer.alloc(1 << 20));
        assert.deepEqual(texts([await transaction.get(key)]), [""]);
        break;
      }
    }
  });
});

test("a limited scan of a pessimistic transaction hides later changes", async () => {
  await put("hidden/b", "stored");
  const run = async (transaction: kv.Transaction): Promise<string[]> => {
    transaction.write([{ type: "add", key: "hidden/c", amount: 1n }]);
    const pairs = transaction.scan({ prefix: "hidden/" }, { limit: 2 });
    transaction.put("hidden/a", "later");
    transaction.delete("hidden/b");
    transaction.write([{ type: "add", key: "hidden/c", amount: 1n }]);
    const seen = [];
    for await (const { value } of pairs) seen.push(String(value));
    return [...seen, String(await transaction.get("hidden/c"))];
  };
  assert.deepEqual(await client.transact(run, { pessimistic: true }), ["stored", "1", "2"]);
});

test("all keys of one kind are deleted by name", async () => {
  await Promise.all([put("all", "v"), client.put("all", "v")]);
  assert.ok((await client.txnDeleteAll()) > 0);
  assert.deepEqual(await keysOf(client.txnScan({})), []);
  assert.equal(String(await client.get("all")), "v");
  await client.deleteAll();
  assert.deepEqual(await keysOf(client.scan({})), []);
});

test("transact does not retry after the limit of a lock", async () => {
  const owner = client.begin();
  await owner.lock(["limit/held"]);
  let runCount = 0;
  const run = client.transact(async (transaction) => {
    runCount++;
    await assert.rejects(transaction.lock(["limit/free"], { waitMs: -1 }), kv.InvalidArgumentError);
    assert.deepEqual(await transaction.lock(["limit/free"], { waitMs: 0 }), [null]);
    await transaction.lock(["limit/held"], { waitMs: 1 });
  });
  await assert.rejects(run, { name: "LockHeldError", code: "waitLimit", retryable: false });
  assert.equal(runCount, 1);
  owner.rollback();
});

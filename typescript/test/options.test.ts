/** The refusal of options that a call does not know. */

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import * as kv from "pinion-kv";

import { keysOf, PATIENT, Store, texts } from "./support";

const store = new Store();
let client: kv.Client;

before(async () => {
  await store.start();
  client = new kv.Client(store.address, PATIENT);
});

after(async () => {
  client.close();
  await store.kill();
});

function refusal(taker: string, option: string): object {
  const message = new RegExp(`^${taker} has no option "${option}"`);
  return { name: "InvalidArgumentError", message };
}

test("a write with a misplaced or misspelt condition or TTL is not done", async () => {
  const put = { type: "put", key: "misplaced", value: "v" } as const;
  const misplaced = client.atomicWrite([put], { if: "absent" } as object);
  await assert.rejects(misplaced, refusal("atomicWrite", "if"));
  const misspelt = client.atomicWrite([{ ...put, condition: "absent" } as kv.Change]);
  await assert.rejects(misspelt, refusal("a transactional put", "condition"));
  await assert.rejects(client.put("misplaced", "v", { ttl: 60 } as object), refusal("put", "ttl"));
  assert.deepEqual(await client.txnGet(["misplaced"]), [null]);
  assert.equal(await client.get("misplaced"), null);
});

test("unknown options of clients, calls, operations and transactions are refused", async () => {
  const odd = { odd: 1 } as object;
  type Loose = Record<string, (...values: unknown[]) => unknown>;
  assert.throws(() => new kv.Client(store.address, odd), refusal("new Client", "odd"));
  assert.throws(() => client.scan({}, odd), refusal("scan", "odd"));
  const calls = {
    get: client.get("key", odd),
    batchPut: client.batchPut([["key", "v"]], { perRegion: true, ...odd }),
    "a raw get": client.batch([{ type: "get", key: "key", ...odd }]),
    transact: client.transact(() => assert.fail("it has run"), odd),
    txnDeleteAll: client.txnDeleteAll(odd),
    lock: client.lock("key", odd),
  };
  const named = Object.entries(calls);
  await Promise.all(named.map(([name, call]) => assert.rejects(call, refusal(name, "odd"))));
  const steps = { get: ["key"], lock: [["key"]], put: ["key", "v"], write: [[]], scan: [{}] };
  for (const [name, values] of Object.entries(steps)) {
    const run = client.transact((it) => (it as unknown as Loose)[name](...values, odd));
    await assert.rejects(run, refusal(`Transaction.${name}`, "odd"));
  }
});

test("options that are no plain object are refused", async () => {
  for (const options of [60, new Map([["ttlMs", 60]]), new AbortController().signal, null]) {
    await assert.rejects(client.put("plain", "v", options as never), kv.InvalidArgumentError);
  }
  assert.equal(await client.get("plain"), null);
});

test("known and undefined options are taken", async () => {
  const call = { ...PATIENT, signal: new AbortController().signal };
  const lease = await client.lease(600_000, call);
  await client.put("known", "v", { ...call, ttlMs: 600_000, odd: undefined } as object);
  await client.batchDelete(["known"], { ...call, perRegion: true });
  const at = await client.atomicWrite([
    { type: "put", key: "known", value: "v", lease, if: "absent" },
    { type: "add", key: "known/sum", amount: 1n, min: 0n, max: 1n },
  ]);
  const scan = { limit: 1, reverse: true, keysOnly: true };
  const keys = await keysOf(client.txnScan({}, { ...call, ...scan, at, fromReplicas: true }));
  assert.deepEqual(keys, ["known/sum"]);
  const values = await client.transact((it) => Promise.all(keys.map(it.get.bind(it))));
  assert.deepEqual(texts(values), ["1"]);
  await lease.revoke(call);
});

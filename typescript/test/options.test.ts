/** The warnings of options that a call does not know. */

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import * as kv from "pinion-kv";

import { keysOf, PATIENT, Store, texts } from "./support";

const store = new Store();
const warnings: string[] = [];
let client: kv.Client;

before(async () => {
  process.removeAllListeners("warning");
  process.on("warning", (warning) => warnings.push(`${warning.name}: ${warning.message}`));
  await store.start();
  client = new kv.Client(store.address, PATIENT);
});

after(async () => {
  client.close();
  await store.kill();
});

/** Returns who has ignored which option since the last call. */
async function takeWarnings(): Promise<string[]> {
  await new Promise(setImmediate);
  const pattern = /^PinionWarning: (.*) ignores the unknown option `(.*)`: .*/;
  return warnings.splice(0).map((warning) => warning.replace(pattern, "$1 $2"));
}

test("a misplaced condition is reported once, and the write is still done", async () => {
  const misplaced = { if: "absent" } as object;
  for (const value of ["first", "second"]) {
    await client.atomicWrite([{ type: "put", key: "misplaced", value }], misplaced);
  }
  assert.deepEqual(await takeWarnings(), ["atomicWrite if"]);
  assert.deepEqual(texts(await client.txnGet(["misplaced"])), ["second"]);
});

test("unknown options of clients, calls, operations and changes are reported", async () => {
  const odd = { odd: 1 } as object;
  new kv.Client(store.address, odd).close();
  await client.get("key", odd);
  await client.batchPut([["key", "v"]], { perRegion: true, ...odd });
  await client.batch([{ type: "get", key: "key", ...odd }]);
  await client.transact(async (transaction) => {
    transaction.put("key", "v", odd);
    transaction.delete("key", { lease: 1n } as object);
    (transaction.write as (changes: [], options: object) => void)([], odd);
    await keysOf(transaction.scan({ prefix: "key" }, odd));
  }, odd);
  assert.deepEqual(await takeWarnings(), [
    "new Client odd",
    "get odd",
    "batchPut odd",
    "a raw get odd",
    "transact odd",
    "a transactional put odd",
    "a transactional delete lease",
    "Transaction.write odd",
    "Transaction.scan odd",
  ]);
});

test("known and undefined options give no warning", async () => {
  const call = { ...PATIENT, signal: new AbortController().signal };
  const lease = await client.lease(600_000, call);
  await client.put("known", "v", { ...call, ttlMs: 600_000, odd: undefined } as object);
  await client.batchDelete(["known"], { ...call, perRegion: true });
  const at = await client.atomicWrite([
    { type: "put", key: "known", value: "v", lease, if: "absent" },
    { type: "add", key: "known/sum", amount: 1n, min: 0n, max: 1n },
  ]);
  const scan = { limit: 1, reverse: true, keysOnly: true };
  await keysOf(client.txnScan({}, { ...call, ...scan, at, fromReplicas: true }));
  await lease.revoke(call);
  assert.deepEqual(await takeWarnings(), []);
});

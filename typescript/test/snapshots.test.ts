/** Snapshots, and the ends of their holds. */

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import * as kv from "pinion-kv";

import { PATIENT, runScript, Store } from "./support";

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

test("a snapshot reads like a transaction", async () => {
  const keys = Array.from({ length: 300 }, (_, index) => `alike/${String(1000 + index)}`);
  const read = async (reader: kv.Reader): Promise<unknown[]> => {
    const last = await reader.scanVersioned({ prefix: "alike/" }, { reverse: true }).next();
    const found = [await reader.get(keys[0]), await reader.batchGet(keys)];
    return [...found, await reader.batchGetVersioned(keys), last.value];
  };
  const at = await client.atomicWrite(keys.map((key) => ({ type: "put", key, value: key })));
  const expected = await client.transact(read);
  const snapshots = [await client.snapshot(), await client.holdSnapshot()];
  await client.txnDeleteRange({ prefix: "alike/" });
  snapshots.push(await client.snapshot({ at }), await client.holdSnapshot({ at }));
  for (const snapshot of snapshots) {
    assert.deepEqual(await read(snapshot), expected);
    await snapshot.release();
    await snapshot.release();
  }
  await assert.rejects(client.holdSnapshot({ at: 2n ** 63n }), { kind: "fromFuture" });
});

test("a hold ends with its block, and does not keep the process alive", async () => {
  const output = await runScript(`const client = new kv.Client("${store.address}");
    {
      await using released = await client.holdSnapshot();
    }
    console.log(await (await client.holdSnapshot()).get("absent"));
  `);
  assert.equal(output, "null\n");
  assert.match(await store.command("txn safe-point"), /holds: 1\)/);
});

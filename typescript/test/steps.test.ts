/** The steps of a transaction that are under way together, and `lockFree`. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { after, before, test, type TestContext } from "node:test";

import * as kv from "pinion-kv";

import { keysOf, PATIENCE_MS, PATIENT, Store, texts, until } from "./support";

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

/** A client whose answers can be held back. `requests` has all that it has sent. */
interface Proxied {
  readonly client: kv.Client;
  readonly requests: () => string;
  /** Returns the function that lets the answers pass again. */
  readonly holdAnswers: () => () => void;
}

async function proxied(t: TestContext): Promise<Proxied> {
  const nears: Socket[] = [];
  let requests = "";
  const server = createServer((near) => {
    const [host, port] = store.address.split(":");
    const far = connect(Number(port), host);
    nears.push(near);
    near.on("data", (data) => (requests += data.toString("latin1")));
    near.pipe(far).pipe(near);
    for (const socket of [near, far]) socket.on("error", () => undefined);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  const own = new kv.Client(address, { ...PATIENT, failoverAfterMs: PATIENCE_MS });
  t.after(() => {
    own.close();
    server.close();
    for (const near of nears) near.destroy();
  });
  await own.timestamp();
  const holdAnswers = (): (() => void) => {
    for (const near of nears) near.cork();
    return () => nears.forEach((near) => near.uncork());
  };
  return { client: own, requests: () => requests, holdAnswers };
}

function fill(keys: string[]): Promise<bigint> {
  return client.atomicWrite(keys.map((key) => ({ type: "put", key, value: "old" })));
}

function keysIn(pairs: kv.Pair[]): string[] {
  return pairs.map(({ key }) => String(key));
}

test("steps that start together are sent before any answer, and keep their order", async (t) => {
  await fill(["together/get", "together/scan/1", "together/lock", "together/free/1"]);
  const proxy = await proxied(t);
  await proxy.client.transact(async (transaction) => {
    const release = proxy.holdAnswers();
    const earlier = transaction.get("together/get");
    const scanned = keysOf(transaction.scan({ prefix: "together/scan/" }));
    transaction.put("together/get", "new");
    transaction.put("together/scan/2", "new");
    const locked = transaction.lock(["together/lock"]);
    const free = transaction.lockFree({ prefix: "together/free/" });
    const later = transaction.batchGet(["together/get", "together/last"]);
    await until(() => proxy.requests().includes("together/last"));
    release();
    assert.deepEqual(texts([await earlier, ...(await locked)]), ["old", "old"]);
    assert.deepEqual(await scanned, ["together/scan/1"]);
    assert.deepEqual(keysIn(await free), ["together/free/1"]);
    assert.deepEqual(texts(await later), ["new", null]);
  });
});

test("lockFree passes the keys that are locked or written", async () => {
  await fill(["free/a", "free/b", "free/c", "free/d"]);
  const [owner, transaction, rival] = [client.begin(), client.begin(), client.begin()];
  const all = { prefix: "free/" };
  await owner.lock(["free/a"]);
  for (const limit of [0, 257, 1.5]) {
    await assert.rejects(transaction.lockFree(all, { limit }), kv.InvalidArgumentError);
  }
  assert.throws(() => transaction.lockFree(all, { reverse: true } as object), /no option/);
  assert.deepEqual(await transaction.lockFree({ start: "free/c", end: "free/c" }), []);
  transaction.delete("free/b");
  const pair = { key: Buffer.from("free/c"), value: Buffer.from("old") };
  assert.deepEqual(await transaction.lockFree(all), [pair]);
  assert.deepEqual(keysIn(await transaction.lockFree(all, { limit: 256 })), ["free/d"]);
  await assert.rejects(rival.lock(["free/c"], { waitMs: 0 }), kv.LockHeldError);
  await transaction.commit();
  await assert.rejects(transaction.lockFree(all), kv.ClosedError);
  owner.rollback();
  rival.rollback();
});

test("the consumers of a queue do each job once", async () => {
  const jobs = Array.from({ length: 20 }, (_, number) => `jobs/${100 + number}`);
  await fill(jobs);
  const done: string[] = [];
  const work = async (transaction: kv.Transaction): Promise<string[]> => {
    const taken = await transaction.lockFree({ prefix: "jobs/" });
    for (const { key } of taken) transaction.delete(key);
    return keysIn(taken);
  };
  const consume = async (): Promise<void> => {
    for (;;) {
      const taken = await client.transact(work);
      if (taken.length === 0) return;
      done.push(...taken);
    }
  };
  await Promise.all([consume(), consume(), consume(), consume()]);
  assert.deepEqual(done.sort(), jobs);
});

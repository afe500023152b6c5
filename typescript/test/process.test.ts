/** What the package does to the life and the memory of its process, and while a store is away. */

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import * as kv from "pinion-kv";

import { PATIENCE_MS, PATIENT, runScript, Store, texts, until } from "./support";

const store = new Store();

before(() => store.start());
after(() => store.kill());

function connect(): string {
  return `const client = new kv.Client("${store.address}", { timeoutMs: 1e12 });`;
}

test("a process ends with an open client, a held lease and a watch that nobody reads", async () => {
  const output = await runScript(`${connect()}
    await client.lease(1000);
    await client.watch({ key: "idle" });
    await client.transact((transaction) => transaction.put("idle", "v"));
    client.put("idle", "v").then(() => client.get("idle")).then((it) => console.log(String(it)));
  `);
  assert.equal(output, "v\n");
});

test("reads that fail together, or outlive their function, do not end the process", async () => {
  const output = await runScript(`${connect()}
    const forget = async (transaction) => {
      await transaction.get("needed");
      transaction.get("unneeded");
    };
    console.log(await client.transact(forget).catch((it) => it.name));
    const controller = new AbortController();
    const read = async (transaction) => {
      const reads = [transaction.get("a"), transaction.batchGet(["b"]), transaction.lock(["c"])];
      controller.abort();
      for (const each of reads) await each;
    };
    console.log(await client.transact(read, { signal: controller.signal }).catch((it) => it.name));
  `);
  assert.equal(output, "DroppedStepError\nAbortError\n");
});

test("a blocked loop delays an answer, but does not lose it", async () => {
  const client = new kv.Client(store.address, PATIENT);
  await client.put("blocked", "v");
  const value = client.get("blocked", { timeoutMs: 1000 });
  for (let turn = 0; turn < 2; turn++) await new Promise(setImmediate);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1400);
  assert.equal(String(await value), "v");
  client.close();
});

test("a write does not go into a connection that ended while the loop was blocked", async () => {
  const output = runScript(`${connect()}
    await client.get("unseen");
    const { execFileSync } = await import("node:child_process");
    execFileSync("sh", ["-c", "kill -KILL ${store.pid}; sleep 0.5"]);
    const error = await client.put("unseen", "v", { timeoutMs: 300 }).catch((it) => it);
    console.log(error.name);
  `);
  assert.equal(await output, "UnavailableError\n");
  await store.start();
});

test("calls that wait for a store keep the process alive, and leave no memory behind", async () => {
  await store.kill();
  const output = await runScript(`${connect()}
    const value = Buffer.alloc(1 << 20);
    const put = () => client.put("away", value, { timeoutMs: 100 }).catch((it) => it.name);
    const flood = async () => [...new Set(await Promise.all(Array.from({ length: 20000 }, put)))];
    const used = () => (gc(), process.memoryUsage().heapUsed + process.memoryUsage().arrayBuffers);
    const before = used();
    console.log(...(await flood()));
    await new Promise(setImmediate);
    console.log(used() - before < 4 << 20);
  `);
  assert.equal(output, "UnavailableError\ntrue\n");
  await store.start();
});

test("a watch outlasts an outage in which a lease is lost", async () => {
  const client = new kv.Client(store.address, { timeoutMs: 300, failoverAfterMs: 500 });
  const watch = await client.watch({ key: "outage" }, PATIENT);
  const lease = await client.lease(1000, PATIENT);
  const next = watch[Symbol.asyncIterator]().next();
  store.signal("SIGSTOP");
  await until(() => lease.signal.aborted);
  await store.kill();
  await store.start();
  const writer = new kv.Client(store.address, PATIENT);
  await writer.put("outage", "over");
  const events = (await next).value ?? [];
  assert.deepEqual(texts(events.map((event) => event.key)), ["outage"]);
  assert.ok(lease.isLost());
  client.close();
  writer.close();
});

test("closing a client fails its calls, and says which writes were sent", async () => {
  const client = new kv.Client(store.address, { ...PATIENT, failoverAfterMs: PATIENCE_MS });
  const lease = await client.lease(600_000);
  store.signal("SIGSTOP");
  const sent = [client.put("closed", "v"), client.get("closed")];
  for (let turn = 0; turn < 2; turn++) await new Promise(setImmediate);
  const outcomes = Promise.allSettled([...sent, client.put("closed", "w")]);
  client.close();
  store.signal("SIGCONT");
  const names = (await outcomes).map((it) => it.status === "rejected" && (it.reason as Error).name);
  assert.deepEqual(names, ["UndeterminedError", "ClosedError", "ClosedError"]);
  assert.ok(lease.signal.aborted);
});

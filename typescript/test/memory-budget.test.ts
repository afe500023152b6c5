/** Large transactions that share a connection to a real store. */

import assert from "node:assert/strict";
import { after, before, test, type TestContext } from "node:test";

import * as kv from "pinion-kv";

import { MemoryBudget } from "#internal/transport/memory-budget";
import { CallQueue } from "#internal/transport/call-queue";

import { PATIENT, Store, until } from "./support";

const MIB = 1 << 20;
const VALUE = Buffer.alloc(MIB / 16);
const store = new Store();

before(() => store.start());
after(() => store.kill());

function connect(t: TestContext): kv.Client {
  const client = new kv.Client(store.address, { ...PATIENT, failoverAfterMs: PATIENT.timeoutMs });
  t.after(() => client.close());
  return client;
}

/** Lets no waiter go on because the holders are idle, or the machine is slow. */
function keepWaiters(t: TestContext): void {
  const usual = MemoryBudget.stallMsMax;
  MemoryBudget.stallMsMax = PATIENT.timeoutMs;
  t.after(() => (MemoryBudget.stallMsMax = usual));
}

function putMiB(transaction: kv.Transaction, name: string, count: number): void {
  for (let i = 0; i < 16 * count; i++) transaction.put(`${name}/${i}`, VALUE);
}

/** Sends the writes to the store. */
async function hold(transaction: kv.Transaction, name: string, countMiB: number): Promise<void> {
  putMiB(transaction, name, countMiB);
  await transaction.get(name);
}

for (const locks of [false, true]) {
  test(`large transactions ${locks ? "with" : "without"} locks take turns`, async (t) => {
    const client = connect(t);
    keepWaiters(t);
    const names = Array.from({ length: 12 }, (_, i) => `turns/${locks}/${i}`);
    let tries = 0;
    const write = (name: string): Promise<void> =>
      client.transact(async (transaction) => {
        tries++;
        if (locks) await transaction.lock([name]);
        putMiB(transaction, name, 4);
      });
    await Promise.all(names.map(write));
    assert.equal(tries, names.length);
  });
}

test("a nested transaction passes those that wait for its parent", async (t) => {
  const client = connect(t);
  let other: Promise<void> | undefined;
  await client.transact(async (parent) => {
    await hold(parent, "parent", 10);
    other ??= client.transact((transaction) => putMiB(transaction, "other", 8));
    await client.transact((transaction) => putMiB(transaction, "nested", 1));
  });
  await other;
});

test("a transaction over the limit is too large among others", async (t) => {
  const client = connect(t);
  const write = (name: string, countMiB: number): Promise<void> =>
    client.transact((transaction) => putMiB(transaction, name, countMiB));
  const earlier = write("earlier", 4);
  const huge = assert.rejects(write("huge", 17), kv.TooLargeError);
  await Promise.all([earlier, huge, write("later", 4)]);
});

test("a wait for memory ends with its deadline, its signal or the client", async (t) => {
  const client = connect(t);
  keepWaiters(t);
  const write = (options: kv.TransactionOptions): Promise<void> =>
    client.transact((transaction) => putMiB(transaction, "waiter", 4), options);
  const holder = client.transact(async (transaction) => {
    await hold(transaction, "holder", 12);
    const controller = new AbortController();
    const aborted = assert.rejects(write({ signal: controller.signal }), kv.AbortError);
    const closed = assert.rejects(write({}), kv.ClosedError);
    await assert.rejects(write({ timeoutMs: 100 }), kv.TimedOutError);
    controller.abort();
    await aborted;
    client.close();
    await closed;
  });
  await assert.rejects(holder, kv.ClosedError);
});

test("memory comes back after an error and after a conflict", async (t) => {
  const client = connect(t);
  const reserve = t.mock.method(MemoryBudget.prototype, "reserve");
  const heldBytes = (): unknown => Reflect.get(reserve.mock.calls[0].this as MemoryBudget, "bytes");
  const own = new Error("own");
  const failing = client.transact(async (transaction) => {
    await hold(transaction, "back", 1);
    assert.notEqual(heldBytes(), 0);
    throw own;
  });
  await assert.rejects(failing, own);
  let tries = 0;
  await client.transact(async (transaction) => {
    assert.equal(heldBytes(), 0);
    await transaction.get("back/0");
    await hold(transaction, "back", 1);
    if (++tries === 1) await client.atomicWrite([{ type: "put", key: "back/0", value: "" }]);
  });
  assert.deepEqual([tries, heldBytes()], [2, 0]);
});

test("the oldest holder and the owner of a lock pass, and the others keep their order", (t) => {
  keepWaiters(t);
  const memoryBudget = new MemoryBudget(() => undefined);
  const queues = [new CallQueue(1), new CallQueue(1), new CallQueue(1), new CallQueue(1)];
  const [oldest, first, second, owner] = queues;
  const paused = (): boolean[] => queues.map((queue) => queue.isPaused);
  memoryBudget.reserve(oldest, 10 * MIB, false, false);
  memoryBudget.reserve(first, 8 * MIB, false, false);
  memoryBudget.reserve(second, MIB, false, false);
  memoryBudget.reserve(owner, MIB, true, false);
  memoryBudget.reserve(oldest, 16 * MIB, false, false);
  assert.deepEqual(paused(), [false, true, true, false]);
  memoryBudget.leave(oldest);
  assert.deepEqual(paused(), [false, false, false, false]);
});

test("a waiter goes on if only later transactions make progress", async () => {
  const memoryBudget = new MemoryBudget(() => undefined);
  const [idle, waiter, later] = [new CallQueue(1), new CallQueue(1), new CallQueue(1)];
  memoryBudget.limit(4 * MIB);
  memoryBudget.reserve(idle, 2 * MIB, false, false);
  memoryBudget.reserve(waiter, 2 * MIB, false, false);
  memoryBudget.reserve(later, MIB, true, false);
  assert.ok(waiter.isPaused);
  await until(() => {
    memoryBudget.noteWrite(later);
    return !waiter.isPaused;
  });
});

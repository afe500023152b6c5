/** Locks and elections against a real store. tests/clients plays them with the other languages. */

import assert from "node:assert/strict";
import { after, before, test, type TestContext } from "node:test";

import * as kv from "pinion-kv";

import { WaitQueues } from "#internal/locks/wait-queue";
import { Deadline } from "#internal/transport/deadline";

import { PATIENT, runScript, Store, until } from "./support";

/** No lease of a test ends by itself. */
const LONG = { ttlMs: 600_000 };
const TRY = { ...LONG, waitMs: 0 };
/** The exit status of `pinion lock` if the lock is held. */
const HELD_STATUS = 4;
const store = new Store();

before(() => store.start());
after(() => store.kill());

function connect(t: TestContext): kv.Client {
  const client = new kv.Client(store.address, PATIENT);
  t.after(() => client.close());
  return client;
}

async function leaseCount(): Promise<number> {
  const lines = await store.command("lease list --output json");
  return lines.split("\n").filter(Boolean).length;
}

/** The lease's timers do not keep the process alive. */
function loss(lock: kv.Lock): Promise<void> {
  return until(() => lock.signal.aborted);
}

test("a lock has one holder at a time, and its fencing numbers grow", async (t) => {
  const clients = [connect(t), connect(t)];
  const fences: bigint[] = [];
  let holderCount = 0;
  const hold = async (_: unknown, index: number): Promise<void> => {
    const client = clients[index % clients.length];
    const lock = await client.lock("crowded", LONG);
    assert.equal(++holderCount, 1);
    fences.push(lock.fence);
    await client.get("work");
    holderCount--;
    await lock.release();
  };
  await Promise.all(Array.from({ length: 40 }, hold));
  assert.ok(fences.every((fence, index) => index === 0 || fence > fences[index - 1]));
});

test("a first waiter learns that many earlier ones have come", async (t) => {
  const client = connect(t);
  const enter = t.mock.method(WaitQueues.prototype, "enter");
  for (let index = 0; index < 17; index++) await client.lock(`displacing/${index}`, LONG);
  const queues = enter.mock.calls[0].this as WaitQueues;
  const leases = enter.mock.calls.map((call) => call.arguments[1]);
  const name = Buffer.from("displaced");
  const latest = queues.enter(name, leases[16]);
  assert.ok(await latest.isFirst(new Deadline(LONG.ttlMs)));
  const earlier = leases.slice(0, 16).map((lease) => queues.enter(name, lease));
  assert.ok(await earlier[0].isFirst(new Deadline(LONG.ttlMs)));
  assert.equal(await latest.isFirst(new Deadline(0)), false);
  for (const ticket of [latest, ...earlier]) ticket.leave();
});

test("a wait ends with its time, its signal or its client, and leaves the line", async (t) => {
  const [holder, other, closed] = [connect(t), connect(t), connect(t)];
  const lock = await holder.lock("held", LONG);
  const count = await leaseCount();
  const held = { name: "LockHeldError", key: Buffer.from("held") };
  await assert.rejects(other.lock("held", TRY), held);
  await assert.rejects(other.lock("held", { ...LONG, waitMs: 100 }), held);
  await until(async () => (await leaseCount()) === count);

  const controller = new AbortController();
  const aborted = other.lock("held", { ...LONG, signal: controller.signal });
  await until(async () => (await leaseCount()) === count + 1);
  await assert.rejects(holder.lock("held", TRY), held);
  controller.abort();
  await assert.rejects(aborted, kv.AbortError);
  await until(async () => (await leaseCount()) === count);

  await lock.release();
  assert.ok(lock.signal.aborted);
  await assert.rejects(lock.release(), kv.LeaseError);
  await other.lock("held", TRY);
  const ended = closed.lock("held", LONG);
  await until(async () => (await leaseCount()) === count + 1);
  closed.close();
  await assert.rejects(ended, kv.ClosedError);
});

test("waiters get the lock in the order of their arrival", async (t) => {
  const first = await connect(t).lock("ordered", LONG);
  const count = await leaseCount();
  const client = connect(t);
  const order: number[] = [];
  const waits = [];
  for (let index = 0; index < 3; index++) {
    const wait = client.lock("ordered", LONG).then((lock) => {
      order.push(index);
      return lock.release();
    });
    waits.push(wait);
    await until(async () => (await leaseCount()) === count + index + 1);
  }
  await first.release();
  await Promise.all(waits);
  assert.deepEqual(order, [0, 1, 2]);
});

test("a holder notices that its key is deleted or overwritten, and is fenced off", async (t) => {
  const client = connect(t);
  const names = ["broken/deleted", "broken/overwritten", "broken/recreated", "broken/rewritten"];
  const locks = await Promise.all(names.map((name) => client.lock(name, LONG)));
  const [deleted, overwritten, recreated, rewritten] = locks;
  await client.atomicWrite([{ type: "put", key: names[3], value: "v", lease: rewritten.lease }]);
  await client.atomicWrite([
    { type: "delete", key: names[0] },
    { type: "put", key: names[1], value: "" },
    { type: "delete", key: names[2] },
  ]);
  // The holder may have noticed the deletion already.
  await client
    .atomicWrite([{ type: "put", key: names[2], value: "", lease: recreated.lease }])
    .catch((error) => assert.ok(error instanceof kv.LeaseError));
  for (const lock of [deleted, overwritten, recreated]) {
    await loss(lock);
    await assert.rejects(lock.proclaim("late"), kv.LeaseError);
    await assert.rejects(lock.release(), kv.LeaseError);
    const demand = client.atomicWrite([{ type: "demandLease", lease: lock.lease }]);
    await assert.rejects(demand, kv.LeaseError);
  }
  await rewritten.proclaim("still held");
  await rewritten.release();
});

test("a release and a proclamation report a lock that was broken just before", async (t) => {
  const client = connect(t);
  const released = await client.lock("just/released", LONG);
  await client.atomicWrite([{ type: "delete", key: "just/released" }]);
  await assert.rejects(released.release(), { name: "LeaseError", lease: released.lease.id });
  const proclaimed = await client.lock("just/proclaimed", LONG);
  await client.atomicWrite([{ type: "put", key: "just/proclaimed", value: "other" }]);
  await assert.rejects(proclaimed.proclaim("mine"), kv.LeaseError);
  assert.equal(String(await client.txnGet(["just/proclaimed"])), "other");
});

test("an observer sees each leader, and a proclamation keeps the fencing number", async (t) => {
  const election = connect(t).election("elected");
  const controller = new AbortController();
  const leaders = connect(t).election("elected").observe({ signal: controller.signal });
  const next = async (): Promise<unknown> => (await leaders.next()).value;
  assert.equal(await next(), null);
  const first = await election.campaign("a", LONG);
  const second = election.campaign("b", LONG);
  await first.proclaim("a2");
  const proclaimed = { value: Buffer.from("a2"), fence: first.fence };
  assert.deepEqual(await election.leader(), proclaimed);
  await first.release();
  const { fence } = await second;
  assert.deepEqual(await next(), { value: Buffer.from("a"), fence: first.fence });
  assert.deepEqual(await next(), proclaimed);
  assert.equal(await next(), null);
  assert.deepEqual(await next(), { value: Buffer.from("b"), fence });
  const last = next();
  controller.abort();
  await assert.rejects(last, kv.AbortError);
});

test("the command line does not get a lock that the package holds", async (t) => {
  const lock = await connect(t).lock("shared", LONG);
  const command = "lock shared --wait 0s -- /bin/true";
  await assert.rejects(store.command(command), { code: HELD_STATUS });
  await lock.release();
  await store.command(command);
});

test("bad arguments of locks are refused", async (t) => {
  const client = connect(t);
  const calls = [
    client.lock(""),
    client.lock(7 as never),
    client.lock("bad", null as never),
    client.lock("bad", { ttlMs: 5, waitMs: 600_000 }),
    client.lock("bad", { waitMs: -1 }),
    client.lock("bad", { signal: new AbortController() as never }),
    client.lock("k".repeat(5000)),
    client.election("bad").campaign(undefined as never),
  ];
  await Promise.all(calls.map((call) => assert.rejects(call, kv.InvalidArgumentError)));
  assert.throws(() => client.election(""), kv.InvalidArgumentError);
});

test("a wait keeps the process alive, and a held lock does not", async (t) => {
  const lock = await connect(t).lock("alive", LONG);
  const count = await leaseCount();
  const output = runScript(`
    const client = new kv.Client("${store.address}", { timeoutMs: 1e12 });
    console.log((await client.lock("alive", { ttlMs: 600000 })).fence > ${lock.fence}n);
  `);
  await until(async () => (await leaseCount()) === count + 1);
  await lock.release();
  assert.equal(await output, "true\n");
});

test("a waiter and an observer outlast a restart of the store", async (t) => {
  const holder = connect(t).election("restarted");
  const election = connect(t).election("restarted");
  const first = await holder.campaign("old", LONG);
  const leaders = election.observe();
  await leaders.next();
  const count = await leaseCount();
  const second = election.campaign("new", LONG);
  const vacancy = leaders.next();
  await until(async () => (await leaseCount()) === count + 1);
  await store.kill();
  await store.start();
  await first.release();
  const { fence } = await second;
  assert.equal((await vacancy).value, null);
  assert.deepEqual((await leaders.next()).value, { value: Buffer.from("new"), fence });
});

test("endless waits outlast an outage once the client has connected", async (t) => {
  const own = new Store();
  await own.start();
  t.after(() => own.kill());
  const [known, fresh] = [1, 2].map(() => new kv.Client(own.address, { timeoutMs: 500 }));
  t.after(() => [known, fresh].forEach((client) => client.close()));
  await known.get("a", PATIENT);
  await own.kill();
  const observed = known.election("outage").observe().next();
  await assert.rejects(fresh.election("outage").campaign("me"), kv.UnavailableError);
  await assert.rejects(fresh.election("outage").observe().next(), kv.UnavailableError);
  await own.start();
  assert.deepEqual(await observed, { done: false, value: null });
});

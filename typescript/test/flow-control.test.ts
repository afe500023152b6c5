/** The pauses of keys, the window for small writes and the age of retries, against a real store. */

import assert from "node:assert/strict";
import { after, before, test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import * as kv from "pinion-kv";

import { Context } from "#internal/context";
import { ExplicitTransaction } from "#internal/explicit";
import { txnBegin } from "#internal/generated/codec";
import { plans } from "#internal/raw";
import { transact } from "#internal/transaction";
import { Connection } from "#internal/transport/connection";
import { Credentials } from "#internal/transport/credentials";
import { Dispatcher } from "#internal/transport/dispatcher";
import { KeyPauses } from "#internal/transport/key-pauses";

import { PATIENCE_MS, Store, until } from "./support";

const HOUR_MS = 3_600_000;
const store = new Store();

before(() => store.start());
after(() => store.kill());

function connect(t: TestContext): Context {
  const dispatcher = new Dispatcher(store.address, new Credentials("", ""), 3000, PATIENCE_MS);
  t.after(() => dispatcher.close());
  return new Context(dispatcher, PATIENCE_MS, 0);
}

/** Returns a function that gives the `ageUs` of each `begin` from now on. */
function watchBegins(t: TestContext): () => number[] {
  const { mock } = t.mock.method(Connection.prototype, "ask");
  return () =>
    mock.calls
      .filter((call) => Object.is(call.arguments[2], txnBegin))
      .map((call) => (call.arguments[3] as { ageUs: number }).ageUs);
}

function tooLong(key: string): kv.PinionError {
  const fields = { code: "queueTooLong", key: Buffer.from(key), retryable: false };
  return Object.assign(new kv.ConflictError("too long"), fields);
}

test("only a retry begins with an age", async (t) => {
  const ages = watchBegins(t);
  const run = async (transaction: kv.Transaction): Promise<void> => {
    await transaction.get("a");
    if (ages().length === 1) throw new kv.UnavailableError("a lost store");
  };
  await transact(connect(t), run, {});
  assert.deepEqual(ages().map(Math.sign), [0, 1]);
});

test("a store's refusal pauses its key", async (t) => {
  const context = connect(t);
  const hold = (it: kv.Transaction): Promise<void> => it.lock(["crowded"]).then(() => sleep(100));
  await until(async () => {
    const crowd = Array.from({ length: 20 }, () => transact(context, hold, { timeoutMs: 1000 }));
    await Promise.allSettled(crowd);
    return context.dispatcher.keyPauses.paused.has("crowded");
  });
});

test("a paused key takes no more transactions than its queue has", async (t) => {
  const context = connect(t);
  const { keyPauses } = context.dispatcher;
  const lock = (key: string, waitMs?: number): Promise<unknown> =>
    transact(context, (it) => it.lock([key], { waitMs }), {});
  const owner = new ExplicitTransaction(context, {});
  await owner.lock(["other", "busy"]);
  keyPauses.noteRefusal(tooLong("busy"), PATIENCE_MS);
  (keyPauses.paused.get("busy") ?? assert.fail()).end += HOUR_MS;

  const ages = watchBegins(t);
  await assert.rejects(lock("busy"), { code: "queueTooLong" });
  assert.deepEqual(ages(), []);
  await lock("free");
  await assert.rejects(lock("busy", 0), kv.LockHeldError);
  assert.equal(keyPauses.refusal("busy", 3 * PATIENCE_MS), undefined);
  owner.rollback();
  await lock("busy");
});

test("paused keys are bounded, and their pauses end", async () => {
  const pauses = new KeyPauses();
  for (let number = 0; number <= 1024; number++) pauses.noteRefusal(tooLong(`${number}`), HOUR_MS);
  assert.ok(pauses.paused.size <= 1024);
  await until(() => !pauses.refusal("0", HOUR_MS));
  pauses.noteRefusal(tooLong("new"), HOUR_MS);
  assert.ok(pauses.paused.has("new"));
});

test("gets pass a full window, and writes pass stuck ones in their order", async (t) => {
  const context = connect(t);
  const { smallWrites } = context.dispatcher.queues;
  const get = (): Promise<Buffer | null> =>
    context.call(plans.get, { key: "a" }, context.deadline({}));
  while (smallWrites.window.hasRoom) smallWrites.window.start(performance.now(), PATIENCE_MS);
  const ticks = t.mock.method(smallWrites.window, "tick", () => 1);
  const writes = Array.from({ length: 100 }, (_, number) =>
    context.call(plans.put, { key: "a", value: `${number}` }, context.deadline({})),
  );
  assert.equal(await get(), null);
  assert.ok(smallWrites.first);
  ticks.mock.restore();
  await Promise.all(writes);
  assert.equal((await get())?.toString(), "99");
});

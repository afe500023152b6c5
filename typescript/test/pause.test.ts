/** The pause that an overloaded store asks for. The shared scenarios play it through a client. */

import assert from "node:assert/strict";
import { test } from "node:test";

import { type PinionError, UnavailableError } from "pinion-kv";

import { CallQueue, type Queued } from "#internal/transport/call-queue";
import { Deadline, now } from "#internal/transport/deadline";
import type { Endpoint } from "#internal/transport/endpoints";
import { isOverload, Pauses, Place } from "#internal/transport/pause";

import { until } from "./support";

const HOUR_MS = 3_600_000;
const queue = new CallQueue(1);

function storeAt(port: number): { endpoint: Endpoint } {
  return { endpoint: { ip: "127.0.0.1", address: { port } } as Endpoint };
}

class Work implements Queued {
  previous = undefined;
  next = undefined;
  readonly place: Place;
  readonly deadline: Deadline;
  /** What has become of it. */
  state: "sent" | "held" | "released" | PinionError;

  constructor(pauses: Pauses, timeoutMs = HOUR_MS, isNew = true) {
    this.place = new Place(pauses, isNew);
    this.deadline = new Deadline(timeoutMs);
    this.state = this.place.tryEnter(this, queue) ? "sent" : "held";
    this.place.noteTimeout(timeoutMs, this.deadline);
  }

  refuse(retryAfterMs: number, code?: string): PinionError {
    const fields = { kind: "serverBusy", retryAfterMs, code };
    const error = Object.assign(new UnavailableError("busy"), fields);
    this.place.noteError(error, storeAt(1));
    return error;
  }

  send(): void {
    assert.fail("only the dispatcher sends");
  }

  stop(error: PinionError): void {
    this.state = error;
  }
}

function connected(): Pauses {
  const pauses = new Pauses((_, call) => ((call as Work).state = "released"));
  pauses.noteStore(storeAt(1));
  return pauses;
}

test("only a pause of the whole timeout is an overload", () => {
  assert.ok(isOverload(new Work(connected(), 100).refuse(100)));
  assert.ok(!isOverload(new Work(connected(), 1000).refuse(100)));
  assert.ok(!isOverload(new Work(connected(), 1000).refuse(1000, "rateLimited")));
});

test("each refused transaction lowers the bound, and prolongs the pause", () => {
  const pauses = connected();
  const [first, second, third] = [1, 2, 3].map(() => new Work(pauses));
  first.refuse(HOUR_MS);
  first.refuse(HOUR_MS);
  assert.equal(pauses.boundAt(now())[0], 2);
  second.refuse(2 * HOUR_MS);
  assert.equal(pauses.boundAt(now() + HOUR_MS)[0], 1);
  assert.equal(new Work(pauses).state, "held");
  third.place.leave();
  const states = [true, true, false].map((isNew) => new Work(pauses, HOUR_MS, isNew).state);
  assert.deepEqual(states, ["sent", "held", "sent"]);
});

test("a refusal bounds the work that is then in flight", () => {
  const pauses = connected();
  const [first, last, ...others] = [1, 2, 3, 4].map(() => new Work(pauses));
  first.refuse(HOUR_MS);
  for (const work of others) work.place.leave();
  last.refuse(HOUR_MS);
  assert.equal(pauses.latest?.bound, 0);
});

test("a timeout lowers the bound, and does not prolong the pause", () => {
  const pauses = connected();
  const [refused, late, prompt] = [HOUR_MS, 0, HOUR_MS].map((ms) => new Work(pauses, ms));
  refused.refuse(HOUR_MS);
  const [, end] = pauses.boundAt(now());
  for (const work of [late, prompt]) work.place.leave(work.deadline);
  assert.deepEqual(pauses.boundAt(now()), [1, end]);
});

test("the bound doubles after the pause, and then ends", () => {
  const pauses = connected();
  pauses.latest = { refusal: new UnavailableError("busy"), lengthMs: 80, end: 100, bound: 2 };
  const bounds = [99, 100, 110, 179, 180].flatMap((time) => pauses.boundAt(time));
  assert.deepEqual(bounds, [2, 100, 3, 110, 6, 120, 384, 180, Infinity, 180]);
});

test("held work waits for a rise only in a quarter of its time", async (t) => {
  const pauses = connected();
  const refusal = new Work(pauses).refuse(HOUR_MS);
  t.mock.method(pauses, "boundAt", (time: number) => [0, time + 20]);
  const [short, long, cancelled] = [60, HOUR_MS, HOUR_MS].map((ms) => new Work(pauses, ms));
  assert.equal(short.place.heldBy, refusal);
  cancelled.place.leave();
  await until(() => pauses.held.size === 0);
  assert.deepEqual([short.state, long.state, cancelled.state], [refusal, "released", "held"]);
});

test("only a move to another store ends a pause", () => {
  const pauses = connected();
  const [first, second] = [1, 2].map(() => new Work(pauses));
  first.refuse(HOUR_MS);
  const held = new Work(pauses, 2 * HOUR_MS);
  pauses.noteStore(storeAt(1));
  assert.equal(held.state, "held");
  pauses.noteStore(storeAt(2));
  second.refuse(HOUR_MS);
  assert.deepEqual([held.state, pauses.latest], ["released", undefined]);
});

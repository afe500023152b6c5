import assert from "node:assert/strict";
import { test } from "node:test";

import { CallQueue } from "#internal/transport/call-queue";
import { ConcurrencyLimit } from "#internal/transport/concurrency-limit";

test("refusals lower the bound until all slots come back", async () => {
  const queue = new CallQueue(100);
  const { promise: capacity, resolve: onCapacity } = Promise.withResolvers<void>();
  const limit = new ConcurrencyLimit(queue, onCapacity);
  queue.callsInFlight = 92;
  limit.note("late");
  assert.equal(queue.callsInFlightMax, 100);
  limit.note("refused");
  assert.equal(queue.callsInFlightMax, 98);
  limit.note("prompt");
  limit.note("prompt");
  assert.equal(queue.callsInFlightMax, 99);
  for (let count = 0; count < 100; count++) limit.note("late");
  assert.equal(queue.callsInFlightMax, 16);
  // The timer of the limit does not keep the process alive.
  const alive = setInterval(() => undefined, 1000);
  await capacity;
  clearInterval(alive);
  assert.equal(queue.callsInFlightMax, 100);
});

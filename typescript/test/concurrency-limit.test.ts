import assert from "node:assert/strict";
import { test } from "node:test";

import { Lane } from "#internal/transport/call-queue";
import { Places } from "#internal/transport/concurrency-limit";

test("refusals lower the bound until all places come back", async () => {
  const lane = new Lane(100);
  let onRoom = (): void => undefined;
  const room = new Promise<void>((resolve) => (onRoom = resolve));
  const places = new Places(lane, onRoom);
  lane.callsInFlight = 92;
  places.note("late");
  assert.equal(lane.callsInFlightMax, 100);
  places.note("refused");
  assert.equal(lane.callsInFlightMax, 98);
  places.note("prompt");
  places.note("prompt");
  assert.equal(lane.callsInFlightMax, 99);
  for (let count = 0; count < 100; count++) places.note("late");
  assert.equal(lane.callsInFlightMax, 16);
  // The timer of the places does not keep the process alive.
  const alive = setInterval(() => undefined, 1000);
  await room;
  clearInterval(alive);
  assert.equal(lane.callsInFlightMax, 100);
});

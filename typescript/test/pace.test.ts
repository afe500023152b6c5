import assert from "node:assert/strict";
import { test } from "node:test";

import { Pace } from "#internal/transport/pace";

/** Whether a call passes at a queue with one slot, after laps of these times. */
function passes(lapsMs: number[], leftMs: number, newestLeftMs: number): boolean {
  const pace = new Pace();
  let time = 0;
  for (const lapMs of [0, ...lapsMs]) {
    time += lapMs;
    pace.pass(time, Infinity, time, 1);
  }
  return pace.pass(time, time + leftMs, time + newestLeftMs, 1);
}

test("a late call gives way only to newer ones in a slow queue", () => {
  assert.equal(passes([200, 200], 250, 1000), false);
  assert.equal(passes([100, 100], 350, 1000), false, "its time is tight");
  assert.equal(passes([80, 80], 350, 1000), true, "it is in time");
  assert.equal(passes([200, 200], 250, 250), true, "it is part of a burst");
  assert.equal(passes([1, 700], 250, 1000), true, "the store has stalled once");
  assert.equal(passes([1, 700, 1, 1], 250, 1000), true, "the stall is over");
  assert.equal(passes([200, 1, 200, 1, 1], 250, 1000), false, "the store runs in fits");
});

test("a batch of answers does not end a lap", () => {
  const pace = new Pace();
  // Of 100 calls in flight, 80 are answered together every 160 ms, so a lap takes about 200 ms.
  // The clock goes on while the next calls are sent.
  for (let batch = 0; batch < 10; batch++) {
    for (let inFlight = 20; inFlight < 100; inFlight++) {
      const time = 160 * batch + inFlight / 100;
      const passes = pace.pass(time, Infinity, time, inFlight);
      assert.ok(passes);
      if (batch > 3) assert.equal(pace.pass(time, time + 100, time + 1000, inFlight), false);
    }
  }
});

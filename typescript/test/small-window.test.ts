/** The window for small raw writes. */

import assert from "node:assert/strict";
import { test } from "node:test";

import { SmallWindow, type Ticket } from "#internal/transport/small-window";

const TIMEOUT_MS = 1800;
const TARGET_MS = TIMEOUT_MS / 6;

/** Starts as many writes as fit. */
function fill(window: SmallWindow, timeoutMs = TIMEOUT_MS): Ticket[] {
  const tickets = [];
  while (window.hasRoom) tickets.push(window.start(0, timeoutMs));
  return tickets;
}

test("the window follows the latency", () => {
  const rows: [size: number, tookMs: number, isDone: boolean, slots: number][] = [
    [16, 1, true, 24],
    [500, 1, true, 512],
    [100, 2 * TARGET_MS, true, 75],
    [25, 1.2 * TARGET_MS, true, 24],
    [25, 2 * TARGET_MS, true, 24],
    [16, 2.4 * TARGET_MS, true, 17],
    [16, 4.5 * TARGET_MS, true, 13],
    [1, TIMEOUT_MS, true, 1],
    [16, 1, false, 16],
    [1.1, TIMEOUT_MS, false, 1],
  ];
  for (const [size, tookMs, isDone, slots] of rows) {
    const window = new SmallWindow(512, size);
    window.end(fill(window).at(-1) ?? assert.fail(), tookMs, isDone);
    assert.equal(fill(window).length, slots);
  }
});

test("overtaken writes and an empty window change no size", () => {
  const window = new SmallWindow(512);
  const first = window.start(0, TIMEOUT_MS);
  window.end(window.start(0, TIMEOUT_MS), 1, true);
  window.end(first, TIMEOUT_MS, true);
  assert.equal(fill(window).length, 16);
});

test("stuck writes are probed, and then set aside", () => {
  for (const timeoutMs of [TIMEOUT_MS, 60_000]) {
    const window = new SmallWindow(512);
    fill(window, timeoutMs);
    for (let ticks = 1; ticks <= 16; ticks++) {
      window.tick();
      assert.equal(fill(window, timeoutMs).length, [1, 2, 4, 8, 16].includes(ticks) ? 1 : 0);
    }
    window.tick();
    assert.equal(fill(window).length, timeoutMs === TIMEOUT_MS ? 7 : 32);
  }
});

test("after a silence, writes wait for the next answer", () => {
  const window = new SmallWindow(512);
  const hasRoomAfterStart = (time: number): boolean => {
    window.start(time, TIMEOUT_MS);
    return window.hasRoom;
  };
  const first = window.start(0, TIMEOUT_MS);
  assert.deepEqual([TARGET_MS / 5, TARGET_MS / 3].map(hasRoomAfterStart), [true, false]);
  window.end(first, TARGET_MS / 2, true);
  assert.ok(hasRoomAfterStart(TARGET_MS));
});

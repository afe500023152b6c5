import assert from "node:assert/strict";
import { test } from "node:test";

import { Deadline, now } from "#internal/transport/deadline";
import { Schedule, type Waiter } from "#internal/transport/schedule";

import { seeded, until } from "./support";

test("waiters come due in order and never early, whatever is moved or removed", async () => {
  const random = seeded(4);
  const schedule = new Schedule();
  const start = now();
  const due: Waiter[] = [];
  const waiters = Array.from({ length: 5000 }, () => {
    const onDue = (time: number): void => {
      assert.ok(time >= waiter.dueAt);
      schedule.remove(waiter);
      due.push(waiter);
    };
    const stop = (): void => assert.fail("nothing stops a waiter");
    const waiter: Waiter = { deadline: new Deadline(1), dueAt: 0, heapIndex: -1, onDue, stop };
    schedule.add(waiter, start + random(100));
    return waiter;
  });
  const kept = new Set(waiters);
  for (let step = 0; step < 5000; step++) {
    const waiter = waiters[random(waiters.length)];
    if (random(4) === 0) {
      schedule.remove(waiter);
      kept.delete(waiter);
    } else if (kept.has(waiter)) {
      schedule.move(waiter, start + random(100));
    }
  }
  await until(() => due.length === kept.size);
  assert.ok(due.every((waiter) => kept.has(waiter)));
  assert.ok(due.every((waiter, index) => index === 0 || due[index - 1].dueAt <= waiter.dueAt));
});

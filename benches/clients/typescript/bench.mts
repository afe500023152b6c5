// Measures the processor time of an operation, as benches/clients/README.md describes.

import { ok } from "node:assert";
import { readFileSync } from "node:fs";
import { text } from "node:stream/consumers";
import { Redis } from "ioredis";
import { Client } from "pinion-kv";

const PREFIX = "bench/";
const BATCH_KEYS = 32;
/** V8 needs so many calls to optimize both clients. Slow operations stop earlier. */
const WARM_UP_CALLS = 50_000;
const WARM_UP_MS_MAX = 1500;

ok(process.argv.length === 9, "usage: see benches/clients/README.md");
const [side, address, operation, ...rest] = process.argv.slice(2);
const [inFlight, count, , valueBytes] = rest.map(Number);
const content = readFileSync(rest[2]);
const values = Array.from({ length: content.length / valueBytes }, (_, index) =>
  content.subarray(index * valueBytes, (index + 1) * valueBytes),
);
const keys = values.map((_, index) => PREFIX + String(index).padStart(8, "0"));

/** Makes one operation on the pair with this index, and checks the answer. */
type Operate = (index: number) => Promise<unknown>;

interface Side {
  run(calls: number): Promise<unknown>;
  close(): void;
}

function check(index: number, value: Buffer | null): void {
  ok(value?.equals(values[index]), "a value is wrong");
}

function withCallers(operate: Operate | undefined, calls: number): Promise<unknown> {
  ok(operate, `there is no operation ${operation}`);
  let started = 0;
  const caller = async (): Promise<void> => {
    while (started < calls) await operate(started++ % keys.length);
  };
  return Promise.all(Array.from({ length: inFlight }, caller));
}

function openRedis(): Side {
  const redis = new Redis(address);
  const operations: Record<string, Operate> = {
    get: async (index) => check(index, await redis.getBuffer(keys[index])),
    put: (index) => redis.set(keys[index], values[index]),
  };
  return {
    run: (calls) => withCallers(operations[operation], calls),
    close: () => redis.disconnect(),
  };
}

function operationsOf(client: Client): Record<string, Operate> {
  const firstOf = (index: number): number => (index * BATCH_KEYS) % keys.length;
  return {
    get: async (index) => check(index, await client.get(keys[index])),
    put: (index) => client.put(keys[index], values[index]),
    "batch-get": async (index) => {
      const first = firstOf(index);
      const found = await client.batchGet(keys.slice(first, first + BATCH_KEYS));
      found.forEach((value, at) => check(first + at, value));
    },
    "batch-put": (index) => {
      const first = firstOf(index);
      const batch = keys.slice(first, first + BATCH_KEYS);
      return client.batchPut(batch.map((key, at) => [key, values[first + at]] as const));
    },
    scan: async () => {
      let seen = 0;
      for await (const { value } of client.scan({ prefix: PREFIX })) check(seen++, value);
      ok(seen === keys.length, "a scan has missed keys");
    },
    swap: async (index) => {
      ok(await client.compareAndSwap(keys[index], values[index], values[index]), "no swap");
    },
    "delete-range": (index) => client.deleteRange({ start: keys[index], end: `${keys[index]}/` }),
    transaction: (index) =>
      client.transact(async (transaction) => {
        check(index, await transaction.get(keys[index]));
        transaction.put(keys[index], values[index]);
      }),
    lock: async (index) => (await client.lock(keys[index])).release(),
  };
}

function openPinion(): Side {
  const client = new Client(address);
  const operations = operationsOf(client);
  const watchPuts = async (calls: number): Promise<unknown> => {
    const watch = await client.watch({ prefix: PREFIX });
    const receive = async (): Promise<void> => {
      let seen = 0;
      for await (const events of watch) {
        for (const event of events) {
          const index = Number(event.key.toString("latin1", PREFIX.length));
          check(index, event.type === "put" ? event.value : null);
        }
        seen += events.length;
        if (seen >= calls) break;
      }
    };
    return Promise.all([withCallers(operations.put, calls), receive()]);
  };
  return {
    run: operation === "watch" ? watchPuts : (calls) => withCallers(operations[operation], calls),
    close: () => client.close(),
  };
}

ok(["pinion", "ioredis"].includes(side), `there is no side ${side}`);
const opened = side === "pinion" ? openPinion() : openRedis();
const step = Math.floor(count / 5) + 1;
const warmAt = performance.now() + WARM_UP_MS_MAX;
for (let calls = 0; calls < WARM_UP_CALLS && performance.now() < warmAt; calls += step) {
  await opened.run(step);
}
console.log("warm");
await text(process.stdin);
const began = performance.now();
const before = process.cpuUsage();
await opened.run(count);
const { user, system } = process.cpuUsage(before);
const seconds = (performance.now() - began) / 1000;
console.log(JSON.stringify({ cpu_us: (user + system) / count, per_second: count / seconds }));
opened.close();

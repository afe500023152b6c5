// Measures the processor time of a call, as benches/clients/README.md describes.

import { Redis } from "ioredis";
import { Client } from "pinion-kv";

const KEYS = 4096;
const VALUE_BYTES = 100;
/** V8 needs so many calls to optimize both clients. */
const WARM_UP_MIN = 50_000;

interface Side {
  get(key: string): Promise<Buffer | null>;
  put(key: string, value: Buffer): Promise<unknown>;
  close(): void;
}

function open(name: string, address: string): Side {
  if (name === "pinion") return new Client(address);
  if (name !== "ioredis") throw new Error(`unknown side ${name}`);
  const redis = new Redis(address);
  return {
    get: (key) => redis.getBuffer(key),
    put: (key, value) => redis.set(key, value),
    close: () => redis.disconnect(),
  };
}

const [name, address, operation, inFlight, count] = process.argv.slice(2);
if (!["get", "put"].includes(operation) || !(Number(inFlight) > 0 && Number(count) > 0)) {
  throw new Error("usage: bench.mjs pinion|ioredis HOST:PORT get|put IN_FLIGHT COUNT");
}
const side = open(name, address);
const keys = Array.from({ length: KEYS }, (_, index) => `bench/${String(index).padStart(8, "0")}`);
const values = keys.map((key) => Buffer.from(key.padEnd(VALUE_BYTES, ".")));

async function run(isPut: boolean, calls: number): Promise<void> {
  let started = 0;
  const caller = async (): Promise<void> => {
    while (started < calls) {
      const index = started++ % KEYS;
      if (isPut) {
        await side.put(keys[index], values[index]);
      } else if (!(await side.get(keys[index]))?.equals(values[index])) {
        throw new Error(`${keys[index]} has a wrong value`);
      }
    }
  };
  await Promise.all(Array.from({ length: Number(inFlight) }, caller));
}

await run(true, KEYS);
await run(operation === "put", Math.max(Number(count) / 5, WARM_UP_MIN));
const before = process.cpuUsage();
await run(operation === "put", Number(count));
const { user, system } = process.cpuUsage(before);
console.log(JSON.stringify({ cpu_us_per_key: (user + system) / Number(count) }));
side.close();

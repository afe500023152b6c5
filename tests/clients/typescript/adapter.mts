// Plays the requests of tests/clients/README.md with the TypeScript package.

import { lookup } from "node:dns/promises";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import * as kv from "pinion-kv";

import { recode, structNames } from "./codec.mjs";

type Word = Buffer | string | number | boolean | null;
type Request = (words: string[], signal: AbortSignal) => Promise<Word[] | void> | Word[] | void;
type Scans = AsyncGenerator<kv.Pair, void>[];

class Abandoned extends Error {}

/** The first that fits is the error's class. */
const CLASSES: [new () => Error, string][] = [
  [kv.UndeterminedError, "undetermined"],
  [kv.AbortError, "cancelled"],
  [kv.DroppedStepError, "cancelled"],
  [Abandoned, "abandoned"],
  [kv.PermissionDeniedError, "denied"],
  [kv.TlsError, "tls"],
  [kv.InvalidArgumentError, "invalid"],
  [kv.ConditionFailedError, "condition"],
  [kv.LeaseError, "lease"],
  [kv.ConflictError, "conflict"],
  [kv.WatchLostError, "watch-lost"],
  [kv.UnavailableError, "unavailable"],
  [kv.TimedOutError, "unavailable"],
  [kv.PinionError, "failed"],
];

const running = new Map<string, AbortController>();
let client: kv.Client;
let watch: kv.Watch | undefined;
let lease: kv.Lease;
let lock: kv.Lock;
/** The locks of `session-lock`, by their labels. */
const sessionLocks: Record<string, kv.Lock> = {};
let snapshot: kv.Snapshot;
let snapshotScans: Scans = [];
let settings: { addresses: string[]; options: kv.ClientOptions };
let others: kv.Client[] = [];
let crowd: kv.Watch[] = [];
let notices: kv.Notice["kind"][] = [];

const requests: Record<string, Request> = {
  connect([addresses, timeout, failover, certs, token, ...words]) {
    closeAll();
    const options = {
      timeoutMs: Number(timeout),
      failoverAfterMs: Number(failover),
      certs: certs === "-" ? undefined : certs,
      token: token === "-" ? undefined : token,
      discover: words.includes("discover"),
      followReplacedCluster: words.includes("follow"),
      clusterId: words.find((word) => word.startsWith("cluster="))?.slice("cluster=".length),
    };
    settings = { addresses: addresses.split(","), options };
    const kinds: typeof notices = [];
    notices = kinds;
    client = new kv.Client(addresses, { ...options, onNotice: ({ kind }) => kinds.push(kind) });
  },
  others([count]) {
    const { addresses, options } = settings;
    for (const other of others) other.close();
    others = times(count, (index) => {
      const first = index % addresses.length;
      return new kv.Client([...addresses.slice(first), ...addresses.slice(0, first)], options);
    });
  },
  async "others-get"([key]) {
    await Promise.all(others.map((other) => other.get(bytes(key))));
  },
  async "look-up"([host]) {
    await lookup(host);
  },
  notices: () =>
    ["failover", "leaseLost", "undetermined"].map(
      (kind) => notices.filter((it) => it === kind).length,
    ),
  get: async ([key], signal) => [await client.get(bytes(key), { signal })],
  put: ([key, value, ttl], signal) =>
    client.put(bytes(key), bytes(value), { ttlMs: Number(ttl) || undefined, signal }),
  "put-ttl": ([key, value, microseconds]) =>
    client.put(bytes(key), bytes(value), { ttlMs: Number(microseconds) / 1000 }),
  "put-option": ([key, value, name]) => client.put(bytes(key), bytes(value), { [name]: 60 }),
  delete: ([key]) => client.delete(bytes(key)),
  "delete-range": ([start, end]) => client.deleteRange({ start: bytes(start), end: bytes(end) }),
  "delete-prefix": ([prefix]) => client.deleteRange({ prefix: bytes(prefix) }),
  "delete-unset": () => client.deleteRange({}),
  "delete-all": () => client.deleteAll(),
  batch,
  async cas([key, expected, value]) {
    const old = expected === "-" ? null : bytes(expected);
    return [await client.compareAndSwap(bytes(key), old, bytes(value))];
  },
  "batch-get": (keys) => client.batchGet(keys.map(bytes)),
  "batch-put": (words) =>
    client.batchPut(groups(words, 2).map(([key, value]) => [bytes(key), bytes(value)])),
  scan: ([start, end]) => scan(start, end),
  "scan-limit": ([start, end, limit]) => scan(start, end, Number(limit)),
  transact: (words, signal) =>
    client.transact((transaction) => runSteps(transaction, groups(words, 3)), { signal }),
  async snapshot([kind]) {
    snapshot = await (kind === "held" ? client.holdSnapshot() : client.snapshot());
    snapshotScans = [];
  },
  async read(words) {
    const values: Word[] = [];
    for (const step of groups(words, 3)) {
      values.push(...(await read(snapshot, snapshotScans, step)));
    }
    return values;
  },
  release: () => snapshot.release(),
  async watch([keys, start, end]) {
    watch?.close();
    const range = { start: bytes(start), end: bytes(end) };
    watch = await (keys === "raw" ? client.watch(range) : client.txnWatch(range));
  },
  "read-past": readPast,
  async watches([count, key]) {
    crowd = await Promise.all(times(count, () => client.watch({ key: bytes(key) })));
  },
  next: () => next(watch),
  async lease([ttl]) {
    lease = await client.lease(Number(ttl));
  },
  async "lease-keys"() {
    const { keys } = await client.describeLease(lease);
    return [String(keys.length), ...keys.slice(-1)];
  },
  async "lease-lost"() {
    const { signal } = lease;
    if (!signal.aborted) await new Promise((resolve) => signal.addEventListener("abort", resolve));
  },
  revoke: () => lease.revoke(),
  async lock([name, ttl]) {
    lock = await client.lock(bytes(name), { ttlMs: Number(ttl) });
    return [String(lock.fence)];
  },
  unlock: () => lock.release(),
  async "session-lock"([label, name, wait], signal) {
    try {
      sessionLocks[label] = await client.lock(bytes(name), { lease, waitMs: Number(wait), signal });
      return [String(sessionLocks[label].fence)];
    } catch (error) {
      if (error instanceof kv.LockHeldError) return ["held"];
      throw error;
    }
  },
  "session-proclaim": ([label, value]) => sessionLocks[label].proclaim(bytes(value)),
  async "session-lost"([label]) {
    const { signal } = sessionLocks[label];
    if (!signal.aborted) await new Promise((resolve) => signal.addEventListener("abort", resolve));
  },
  async "session-unlock"([label]) {
    const held = sessionLocks[label];
    delete sessionLocks[label];
    await held?.release();
  },
  cancel: ([id]) => running.get(id)?.abort(),
  flood,
  structs: structNames,
  recode: ([name, message]) => recode(name, bytes(message)),
};

function closeAll(): void {
  (client as kv.Client | undefined)?.close();
  for (const other of others) other.close();
  others = [];
}

async function next(watched: kv.Watch | undefined): Promise<Word[]> {
  for await (const events of watched ?? []) {
    if (events.length === 0) continue;
    return events.flatMap((event) => [event.key, event.type === "put" ? event.value : null]);
  }
  throw new Error("there is no watch");
}

async function scan(start: string, end: string, limit?: number): Promise<Word[]> {
  const words = [];
  const range = { start: bytes(start), end: bytes(end) };
  for await (const { key, value } of client.scan(range, { limit })) words.push(key, value);
  return words;
}

async function readPast([kind, word, timestamp]: string[]): Promise<Word[]> {
  const key = bytes(word);
  const at = BigInt(timestamp);
  try {
    if (kind === "get") await client.txnGet([key], { at });
    else if (kind === "scan") await client.txnScan({ prefix: key }, { at }).next();
    else await next(await client.txnWatch({ key }, { after: at }));
    return ["served"];
  } catch (error) {
    if (!(error instanceof kv.PinionError)) throw error;
    return [error.retryable ? "retryable" : "final"];
  }
}

async function batch([mode, ...words]: string[]): Promise<Word[]> {
  const operations = groups(words, 3).map(([type, key, value]): kv.Operation => {
    if (type === "put") return { type, key: bytes(key), value: bytes(value) };
    return { type: type as "get" | "delete", key: bytes(key) };
  });
  const toWord = (result: kv.OperationResult, index: number): Word => {
    if (result instanceof kv.PinionError) return "refused";
    return operations[index].type === "get" ? result : "done";
  };
  try {
    const options = mode === "results" ? { returnErrors: true } : undefined;
    return ["returned", ...(await client.batch(operations, options)).map(toWord)];
  } catch (error) {
    if (!(error instanceof kv.BatchError)) throw error;
    return ["raised", ...error.results.map(toWord)];
  }
}

function nest(key: Buffer, levels: number): Promise<void> {
  return client.transact(async (transaction) => {
    await transaction.get(key);
    transaction.put(key, "v");
    if (levels > 0) await nest(Buffer.concat([key, Buffer.from("/")]), levels - 1);
  });
}

async function take(scans: Scans, count: number): Promise<Word[]> {
  let last: kv.Pair | undefined;
  let taken = 0;
  for (; taken < count; taken++) {
    const { value } = await scans[scans.length - 1].next();
    if (!value) break;
    last = value;
  }
  if (taken < count) scans.pop();
  return [Buffer.from(String(taken)), last?.key ?? null, last?.value ?? null];
}

/** Takes one of the steps that snapshots and transactions have in common. */
async function read(reader: kv.Reader, scans: Scans, words: string[]): Promise<Word[]> {
  const [step, key, argument] = words;
  if (step === "get") return [await reader.get(bytes(key))];
  if (step === "take") return take(scans, Number(argument));
  const options = { reverse: argument === "reverse", keysOnly: argument === "keys" };
  scans.push(reader.scan({ prefix: bytes(key) }, options));
  return [];
}

function toHeld(error: unknown): Buffer[] {
  if (error instanceof kv.LockHeldError) return [Buffer.from("held")];
  throw error;
}

async function runSteps(transaction: kv.Transaction, steps: string[][]): Promise<Word[]> {
  const values: Word[] = [];
  const scans: Scans = [];
  for (const [step, word, argument] of steps) {
    const key = bytes(word);
    if (["get", "scan", "take"].includes(step)) {
      values.push(...(await read(transaction, scans, [step, word, argument])));
    } else if (step === "put") {
      transaction.put(key, bytes(argument));
    } else if (step === "delete") {
      transaction.delete(key);
    } else if (step === "lock-within") {
      values.push(...(await transaction.lock([key], { waitMs: Number(argument) }).catch(toHeld)));
    } else if (step === "increase") {
      const number = BigInt((await transaction.get(key))?.toString() ?? 0);
      transaction.put(key, String(number + BigInt(argument)));
    } else if (step === "fill") {
      for (let number = 0; number < Number(argument); number++) {
        transaction.put(Buffer.concat([key, Buffer.from(String(number).padStart(5, "0"))]), "v");
      }
    } else if (step === "get-many") {
      const suffixes = times(argument, (number) => Buffer.from(String(number).padStart(5, "0")));
      await transaction.batchGet(suffixes.map((suffix) => Buffer.concat([key, suffix])));
    } else if (step === "insert") {
      transaction.put(key, bytes(argument), { if: "absent" });
    } else if (step === "check") {
      transaction.write([{ type: "check", key, if: "exists" }]);
    } else if (step === "attach-many") {
      for (const suffix of times(argument, (number) => String(number).padStart(5, "0"))) {
        transaction.put(Buffer.concat([key, Buffer.from(suffix)]), "v", { lease });
      }
    } else if (step === "attach") {
      transaction.put(key, bytes(argument), { lease });
    } else if (step === "demand") {
      await transaction.demandLock(sessionLocks[word]);
    } else if (step === "drop") {
      // Nothing cancels a promise, so the read is still pending if no later step waits.
      await Promise.race([transaction.get(key), Promise.resolve()]);
    } else if (step === "sleep") {
      await sleep(Number(argument));
    } else {
      throw step === "fail" ? new Abandoned() : new Error(`unknown step ${step}`);
    }
  }
  return values;
}

function flood([count, operation, ...words]: string[]): Promise<Word[]> {
  const [key, value] = words.map(bytes);
  const calls: Record<string, (index: number) => Promise<unknown>> = {
    get: () => client.get(key),
    put: () => client.put(key, value),
    nest: (index) => nest(Buffer.concat([key, Buffer.from(String(index))]), Number(words[1])),
    next: (index) => next(crowd[index]),
  };
  const counts = { done: 0, undetermined: 0, failed: 0 };
  let left = Number(count);
  return new Promise((resolve, reject) => {
    const note = (how: keyof typeof counts): void => {
      counts[how]++;
      if (--left === 0) resolve(Object.values(counts));
    };
    const onValue = (): void => note("done");
    const onError = (error: Error): void => {
      if (!(error instanceof kv.PinionError)) reject(error);
      note(error instanceof kv.UndeterminedError ? "undetermined" : "failed");
    };
    for (let started = 0; started < Number(count); started++) {
      calls[operation](started).then(onValue, onError);
    }
  });
}

function times<T>(count: string, make: (index: number) => T): T[] {
  return Array.from({ length: Number(count) }, (_, index) => make(index));
}

function bytes(word: string): Buffer {
  return Buffer.from(word.slice(1), "hex");
}

function groups(words: string[], size: number): string[][] {
  const count = words.length / size;
  return Array.from({ length: count }, (_, index) => words.slice(index * size, (index + 1) * size));
}

function print(word: Word): string {
  return Buffer.isBuffer(word) ? `x${word.toString("hex")}` : String(word ?? "-");
}

async function answer(line: string): Promise<void> {
  const [id, name, ...words] = line.split(" ");
  const controller = new AbortController();
  running.set(id, controller);
  try {
    const results = (await requests[name](words, controller.signal)) ?? [];
    console.log([id, "ok", ...results.map(print)].join(" "));
  } catch (error) {
    const kind = CLASSES.find(([type]) => error instanceof type)?.[1] ?? "untyped";
    console.log(`${id} error ${kind} ${String(error).replace(/\s+/g, " ")}`);
  }
  running.delete(id);
}

const lines = createInterface({ input: process.stdin });
lines.on("line", (line) => void answer(line));
lines.on("close", closeAll);

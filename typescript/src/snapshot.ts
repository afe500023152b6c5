/** A snapshot as its caller sees it, and the reads that it shares with a transaction. */

import { type CallOptions, type Data, toKeys } from "./arguments";
import type { Context } from "./context";
import type { TxnPair } from "./generated/codec";
import { Hold } from "./hold";
import { checkOptions } from "./options";
import { type Pair, type Range, type ScanOptions, scanPages } from "./range";
import { toPair, toVersionedPair, type VersionedPair } from "./range";
import { plans, type SnapshotOptions, toSnapshot, type VersionedValue } from "./snapshots";
import type { Cluster } from "./transport/cluster";
import type { Deadline } from "./transport/deadline";

/** The store's limit for one get. */
const GET_KEYS_MAX = 256;

/** Reads transactional keys: a `Snapshot` or a `Transaction`. */
export interface Reader {
  /** Returns a key's value, or null. */
  get(key: Data): Promise<Buffer | null>;
  /** Returns the values in the order of the keys. */
  batchGet(keys: Iterable<Data>): Promise<(Buffer | null)[]>;
  /** Like `batchGet`, with each key's version. */
  batchGetVersioned(keys: Iterable<Data>): Promise<VersionedValue[]>;
  /** Iterates over a range. */
  scan(range: Range, options?: ScanOptions): AsyncGenerator<Pair, void, undefined>;
  /** Like `scan`, with each key's version. */
  scanVersioned(
    range: Range,
    options?: ScanOptions,
  ): AsyncGenerator<VersionedPair, void, undefined>;
}

/** What all reads of a snapshot have in common. */
interface Choice {
  readonly readTs: bigint;
  readonly fromReplica: boolean;
}

/** The transactional keys at one timestamp, from `Client.snapshot` or `Client.holdSnapshot`. */
export class Snapshot implements Reader {
  readonly timestamp: bigint;
  readonly #context: Context;
  readonly #choice: Choice;
  readonly #cluster: Cluster | undefined;
  readonly #hold: Hold | undefined;

  /** @internal */
  constructor(context: Context, choice: Choice, cluster: Cluster | undefined, hold?: Hold) {
    this.timestamp = choice.readTs;
    this.#context = context;
    this.#choice = choice;
    this.#cluster = cluster;
    this.#hold = hold;
  }

  /** Returns a key's value, or null. */
  async get(key: Data, options?: CallOptions): Promise<Buffer | null> {
    checkOptions("Snapshot.get", options);
    return (await this.#find([key], options))[0].value;
  }

  /** Returns the values in the order of the keys, with one round trip for 256 keys. */
  async batchGet(keys: Iterable<Data>, options?: CallOptions): Promise<(Buffer | null)[]> {
    checkOptions("Snapshot.batchGet", options);
    return (await this.#find(keys, options)).map((found) => found.value);
  }

  /** Like `batchGet`, with each key's version. */
  async batchGetVersioned(keys: Iterable<Data>, options?: CallOptions): Promise<VersionedValue[]> {
    checkOptions("Snapshot.batchGetVersioned", options);
    return this.#find(keys, options);
  }

  /** Iterates over a range. Pages are read as needed, each with its own timeout. */
  scan(
    range: Range,
    options: ScanOptions & CallOptions = {},
  ): AsyncGenerator<Pair, void, undefined> {
    checkOptions("Snapshot.scan", options);
    return this.#scan(range, options, toPair);
  }

  /** Like `scan`, with each key's version. */
  scanVersioned(
    range: Range,
    options: ScanOptions & CallOptions = {},
  ): AsyncGenerator<VersionedPair, void, undefined> {
    checkOptions("Snapshot.scanVersioned", options);
    return this.#scan(range, options, toVersionedPair);
  }

  /** Ends its hold, if it has one. After an error, the hold ends by itself within a minute. */
  async release(options?: CallOptions): Promise<void> {
    checkOptions("Snapshot.release", options);
    await this.#hold?.release(this.#deadline(options));
  }

  /** Releases it at the end of the block of `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    // The block's reads are valid, and the hold ends by itself.
    await this.release().catch(() => undefined);
  }

  async #find(keys: Iterable<Data>, options: CallOptions | undefined): Promise<VersionedValue[]> {
    const wanted = toKeys(keys);
    const all: VersionedValue[] = [];
    for (let first = 0; first < wanted.length; first += GET_KEYS_MAX) {
      const request = { keys: wanted.slice(first, first + GET_KEYS_MAX), ...this.#choice };
      const answer = await this.#context.call(plans.getVersioned, request, this.#deadline(options));
      all.push(...answer.found);
    }
    return all;
  }

  #scan<T>(
    range: Range,
    options: ScanOptions & CallOptions,
    convert: (pair: TxnPair) => T,
  ): AsyncGenerator<T, void, undefined> {
    return scanPages(range, options, convert, async (bounds) => {
      const request = { ...bounds, ...this.#choice };
      return (await this.#context.call(plans.scan, request, this.#deadline(options))).page;
    });
  }

  #deadline(options: CallOptions | undefined): Deadline {
    return this.#context.deadline(options).bind(this.#cluster);
  }
}

/** @internal */
export async function takeSnapshot(context: Context, options: SnapshotOptions): Promise<Snapshot> {
  const wanted = toSnapshot(options);
  const deadline = context.snapshotDeadline(options);
  const { readTs } = await context.call(plans.getVersioned, { keys: [], ...wanted }, deadline);
  return new Snapshot(context, { readTs, fromReplica: wanted.fromReplica }, deadline.cluster);
}

/** @internal */
export async function holdSnapshot(context: Context, options: SnapshotOptions): Promise<Snapshot> {
  const { readTs, fromReplica } = toSnapshot(options);
  const deadline = context.snapshotDeadline(options);
  const hold = new Hold(context.dispatcher, readTs);
  await hold.take(deadline);
  return new Snapshot(context, { readTs: hold.readTs, fromReplica }, deadline.cluster, hold);
}

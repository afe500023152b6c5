/** A transaction as its caller sees it, and the loop that runs it again. */

import type { CallOptions, Data, LeaseRef } from "./arguments";
import { toArray, toBuffer, toKeys, toLeaseId, wrong } from "./arguments";
import { Attempt, GET_KEYS_MAX } from "./attempt";
import { type Change, type Condition, toMutation } from "./changes";
import type { Context } from "./context";
import { InvalidArgumentError, PinionError } from "./errors";
import type { TxnBeginRequest, TxnFound, TxnPair } from "./generated/codec";
import type { Lock } from "./locks/lock";
import { Scope } from "./nesting";
import { checkOptions, refuseOptions } from "./options";
import { type Page, type PageRequest, type Pair, type Range, type ScanOptions } from "./range";
import { scanPages, toBounds, toPair, toVersionedPair, type VersionedPair } from "./range";
import { toValue, toVersionedValue, type VersionedValue } from "./snapshots";
import type { Deadline } from "./transport/deadline";
import { isOverload } from "./transport/pause";
import { ServerTxn } from "./transport/server-txn";
import { abortError } from "./transport/schedule";
import type { Init } from "./wire/writer";

/** No lease has this id. */
const NEVER_GRANTED = 0n;

export interface TransactionOptions extends CallOptions {
  /** The commit fails if anything that was read has changed. This prevents write skew. */
  readonly serializable?: boolean | undefined;
  /** Each get locks its keys. */
  readonly pessimistic?: boolean | undefined;
  /** The commit's timestamp is above those of all commits that ended before it began. */
  readonly strict?: boolean | undefined;
  /** Followers may answer the reads. */
  readonly fromReplicas?: boolean | undefined;
}

/**
 * One try of `Client.transact`. Its first read takes the snapshot, and reads see its own writes.
 * Writes are sent with the next read or the commit, which also reports their errors.
 */
export class Transaction {
  readonly #attempt: Attempt;

  /** @internal */
  constructor(attempt: Attempt) {
    this.#attempt = attempt;
  }

  /**
   * The timestamp of its commit, or of its snapshot if it has written nothing. It is undefined
   * before the commit, and after a `transact` that has neither read nor written.
   */
  get commitTs(): bigint | undefined {
    return this.#attempt.commitTs;
  }

  /** Returns a key's value, or null. */
  get(key: Data): Promise<Buffer | null>;
  get(key: Data, misplaced?: unknown): Promise<Buffer | null> {
    refuseOptions("Transaction.get", misplaced);
    return quietly(this.#get([key], toValue).then(([value]) => value));
  }

  /** Returns the values in the order of the keys. */
  batchGet(keys: Iterable<Data>): Promise<(Buffer | null)[]>;
  batchGet(keys: Iterable<Data>, misplaced?: unknown): Promise<(Buffer | null)[]> {
    refuseOptions("Transaction.batchGet", misplaced);
    return quietly(this.#get(keys, toValue));
  }

  /** Like `batchGet`, with each key's version. */
  batchGetVersioned(keys: Iterable<Data>): Promise<VersionedValue[]>;
  batchGetVersioned(keys: Iterable<Data>, misplaced?: unknown): Promise<VersionedValue[]> {
    refuseOptions("Transaction.batchGetVersioned", misplaced);
    return quietly(this.#get(keys, toVersionedValue));
  }

  /**
   * Waits in a queue for keys, and returns their newest values.
   *
   * It waits for other transactions for at most `waitMs`, which may be 0. After that it fails with
   * `LockHeldError`, has locked none of up to 256 keys, and the transaction goes on. `transact`
   * does not retry after that error. Any other error of the store ends the try.
   */
  lock(keys: Iterable<Data>, options?: { waitMs?: number | undefined }): Promise<(Buffer | null)[]>;
  /** Without options it can be passed to `map`. */
  lock(keys: Iterable<Data>): Promise<(Buffer | null)[]>;
  lock(keys: Iterable<Data>, options?: { waitMs?: number | undefined }): Promise<unknown> {
    refuseOptions("Transaction.lock", options);
    return quietly(this.#lock(keys, options?.waitMs));
  }

  /**
   * Locks the first `limit` keys of a range that nobody has locked, and returns their newest pairs.
   * The limit is from 1, the default, to 256.
   *
   * It does not queue, so there may be fewer or none. It passes the keys that this transaction has
   * locked or written. An error of the store ends the try.
   */
  lockFree(range: Range, options: { limit?: number | undefined } = {}): Promise<Pair[]> {
    checkOptions("Transaction.lockFree", options);
    return quietly(this.#lockFree(range, options.limit ?? 1));
  }

  /**
   * Iterates over a range, like the client's `scan`. Use it before the transaction ends. It shows
   * the transaction's writes as they are at this call, so a loop may change the range.
   */
  scan(range: Range, options: ScanOptions = {}): AsyncGenerator<Pair, void, undefined> {
    checkOptions("Transaction.scan", options);
    return this.#scan(range, options, toPair);
  }

  /** Like `scan`, with each key's version. That of the transaction's own write is 0. */
  scanVersioned(
    range: Range,
    options: ScanOptions = {},
  ): AsyncGenerator<VersionedPair, void, undefined> {
    checkOptions("Transaction.scanVersioned", options);
    return this.#scan(range, options, toVersionedPair);
  }

  /** Writes a key. The commit checks the condition against what others have committed. */
  put(key: Data, value: Data, options: { if?: Condition; lease?: LeaseRef } = {}): void {
    checkOptions("Transaction.put", options);
    this.write([{ ...options, type: "put", key, value }]);
  }

  /** @internal Writes the key of a lock, which the end of its lease deletes last. */
  putLock(key: Data, value: Data, lease: LeaseRef): void {
    const putLeased = { value, lease: toLeaseId(lease), isLock: true };
    this.#attempt.buffer([{ which: "putLeased", key, putLeased }]);
  }

  delete(key: Data, options: { if?: Condition } = {}): void {
    checkOptions("Transaction.delete", options);
    this.write([{ ...options, type: "delete", key }]);
  }

  /** Makes changes of any type. It copies their bytes. */
  write(changes: Iterable<Change>): void;
  write(changes: Iterable<Change>, misplaced?: unknown): void {
    refuseOptions("Transaction.write", misplaced);
    const copy = (name: string, data: Data): Data =>
      typeof data === "string" ? data : toBuffer(name, data);
    this.#attempt.buffer(toArray("changes", changes).map((change) => toMutation(change, copy)));
  }

  /**
   * Makes the transaction commit while the lock is held, or not at all. It reads the lock's key. A
   * `LeaseError` says that the lock is lost.
   */
  demandLock(lock: Lock): Promise<void>;
  demandLock(lock: Lock, misplaced?: unknown): Promise<void> {
    refuseOptions("Transaction.demandLock", misplaced);
    return quietly(this.#demandLock(lock));
  }

  /** Returns the name of this try for the client's `outcome`. Change a key first. */
  name(): Promise<string> {
    return quietly(this.#attempt.name());
  }

  #scan<T>(
    range: Range,
    options: ScanOptions,
    convert: (pair: TxnPair) => T,
  ): AsyncGenerator<T, void, undefined> {
    const attempt = this.#attempt;
    const scan = attempt.beginScan();
    const readPage = (request: PageRequest): Promise<Page<TxnPair>> => attempt.page(scan, request);
    return scanPages(range, options, convert, readPage, () => attempt.endScan(scan));
  }

  async #get<T>(keys: Iterable<Data>, convert: (found: TxnFound) => T): Promise<T[]> {
    return (await this.#attempt.get(toKeys(keys), "get")).map(convert);
  }

  async #lockFree(range: Range, limit: number): Promise<Pair[]> {
    if (!(Number.isInteger(limit) && limit >= 1 && limit <= GET_KEYS_MAX)) {
      throw wrong("limit", `a whole number from 1 to ${GET_KEYS_MAX}`, limit);
    }
    return (await this.#attempt.lockFree(toBounds(range), limit)).map(toPair);
  }

  async #demandLock(lock: Lock): Promise<void> {
    if (typeof lock?.verify !== "function") throw wrong("a lock", "a Lock", lock);
    await lock.verify(this).catch((error: unknown) => {
      // A caller that ignores the error must not commit.
      if (this.#attempt.isOpen) this.write([{ type: "demandLease", lease: NEVER_GRANTED }]);
      throw error;
    });
  }

  async #lock(keys: Iterable<Data>, waitMs: number | undefined): Promise<(Buffer | null)[]> {
    if (waitMs !== undefined && !(typeof waitMs === "number" && waitMs >= 0)) {
      throw wrong("waitMs", "at least 0 milliseconds", waitMs);
    }
    const names = toKeys(keys).map((key) => toBuffer("a key", key).toString("latin1"));
    // In the order of their bytes, so that two such calls cannot deadlock.
    const ordered = [...new Set(names)].sort();
    const orderedKeys = ordered.map((name) => Buffer.from(name, "latin1"));
    const values = (await this.#attempt.lock(orderedKeys, waitMs)).map(toValue);
    const byName = new Map(ordered.map((name, index) => [name, values[index]]));
    return names.map((name) => byName.get(name) ?? null);
  }
}

/**
 * All pending reads fail when a try ends, and the function may have stopped at the first of them.
 * The others must not end the process as unhandled rejections, unless their arguments are wrong.
 */
function quietly<T>(read: Promise<T>): Promise<T> {
  const result = read.catch((error: unknown) => {
    if (!(error instanceof InvalidArgumentError)) result.catch(() => undefined);
    throw error;
  });
  return result;
}

/** @internal */
export async function transact<T>(
  context: Context,
  run: (transaction: Transaction) => T | PromiseLike<T>,
  options: TransactionOptions,
  sharedDeadline?: Deadline,
): Promise<T> {
  if (typeof run !== "function") throw wrong("a transaction", "a function", run);
  const { dispatcher } = context;
  const deadline = sharedDeadline ?? context.deadline(options);
  if (deadline.signal?.aborted) throw abortError(deadline.signal);
  const request = toBeginRequest(options);
  const scope = new Scope();
  let serverTxn = new ServerTxn(dispatcher, request, deadline, scope.depth);
  try {
    for (;;) {
      const attempt = new Attempt(dispatcher, serverTxn);
      try {
        const result = await scope.run(run, new Transaction(attempt));
        if (isGenerator(result)) throw wrong("a transaction", "no generator", result);
        await attempt.commit();
        return result;
      } catch (error) {
        attempt.end();
        if (!(error instanceof PinionError && error.retryable) || isOverload(error)) throw error;
        if (await restart(attempt, serverTxn)) continue;
        serverTxn.release();
        if (!(await dispatcher.backOff(deadline, error))) throw error;
        serverTxn = new ServerTxn(dispatcher, request, deadline, scope.depth, true);
      }
    }
  } catch (error) {
    // The client's own transactions share a deadline, and may not pass the error on.
    if (!sharedDeadline) dispatcher.notices.noteFailure(error);
    throw error;
  } finally {
    scope.close();
    serverTxn.release();
  }
}

/** @internal */
export function toBeginRequest(options: TransactionOptions): Init<TxnBeginRequest> {
  const { serializable, pessimistic, strict, fromReplicas: fromReplica } = options;
  return { serializable, pessimistic, strict, fromReplica };
}

/** Returns false if the next try needs a new transaction. */
async function restart(attempt: Attempt, serverTxn: ServerTxn): Promise<boolean> {
  if (!attempt.hasConflict || !serverTxn.isOpen || serverTxn.deadline.isNear()) return false;
  // The wait for the keys may fail.
  return attempt.restart().then(
    () => true,
    () => false,
  );
}

/** The body of a generator, such as a scan, would run after the commit. */
function isGenerator(result: unknown): boolean {
  return Object.prototype.toString.call(result).endsWith("Generator]");
}

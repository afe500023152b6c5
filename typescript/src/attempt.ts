/**
 * One try of a transaction. `begin` is pipelined with the first call, and buffered writes with the
 * next read or the commit. Calls are queued before any `await`, so they keep the caller's order.
 */

import { type Data, toBuffer } from "./arguments";
import { type Mutation, sizeOf } from "./changes";
import * as errors from "./errors";
import { ConflictError, type PinionError, UndeterminedError } from "./errors";
import * as codec from "./generated/codec";
import { refuseForeignChanges } from "./lease-calls";
import { type OpenScan, OpenScans } from "./open-scans";
import { askOutcome, transactionName } from "./question";
import type { Bounds, Page, PageRequest } from "./range";
import { checkFound } from "./snapshots";
import { type Answer, Call, call, type Plan, plan, type Success } from "./transport/call";
import { leftError } from "./transport/cluster";
import { Deadline, now } from "./transport/deadline";
import type { Dispatcher } from "./transport/dispatcher";
import { QUEUE_TOO_LONG, refusalDelayMs } from "./transport/key-pauses";
import { MUTATION_OVERHEAD_BYTES } from "./transport/memory-budget";
import { type ServerTxn, TIMEOUT_MS_MAX } from "./transport/server-txn";

/** The store's limit for one `get`, `lock` or `lockFree`. */
export const GET_KEYS_MAX = 256;
/** A `write` ends with the mutation that reaches one of these. */
const WRITE_MUTATIONS_MAX = 1024;
const WRITE_BYTES_MAX = 512 << 10;
/** A store that hangs takes all of a transaction's time, although others can tell its outcome. */
const ASK_MS_MIN = 2000;

const GET = plan(codec.transactionGet, "read", withResults);
const LOCK = plan(codec.transactionLock, "read", withResults);
const SCAN = plan(codec.transactionScan, "read", (answer) => answer);
const LOCK_FREE = plan(codec.transactionLockFree, "read", (answer) => answer);
/** Only the commit changes keys. */
const WRITE = {
  ...plan(codec.transactionWrite, "read", () => undefined),
  refuseForeign: refuseForeignChanges,
};
const BEGIN_SCAN = plan(codec.transactionBeginScan, "read", () => undefined);
const END_SCAN = plan(codec.transactionEndScan, "read", () => undefined);
const COMMIT = plan(codec.transactionCommit, "commit", (answer) => answer.committedTs);
const RESTART = plan(codec.transactionRestart, "read", () => undefined);

/** What the answers to all reads have. */
interface Read {
  readonly startTs: bigint;
  readonly readTs: bigint;
}

export class Attempt {
  /** Whether the store has ended this try because of another transaction. */
  hasConflict = false;
  /** It is set when the try has committed, unless it has neither read nor written. */
  commitTs: bigint | undefined;
  private unsent: Mutation[] = [];
  private readonly scans = new OpenScans();
  private hasWritten = false;
  private state: "open" | "committing" | "ended" = "open";
  private pendingReadCount = 0;
  private changedKey: Buffer | undefined;
  private startTs: bigint | undefined;
  private readTs: bigint | undefined;
  private denial: PinionError | undefined;

  constructor(
    private readonly dispatcher: Dispatcher,
    private readonly serverTxn: ServerTxn,
  ) {}

  get isOpen(): boolean {
    return this.state === "open";
  }

  buffer(mutations: readonly Mutation[]): void {
    this.checkOpen();
    for (const mutation of mutations) {
      if (!this.changedKey && mutation.which !== "check" && mutation.key?.length) {
        this.changedKey = toBuffer("a key", mutation.key);
      }
      this.unsent.push(mutation);
    }
  }

  async get(keys: readonly Data[], mode: "get" | "lock"): Promise<codec.TxnFound[]> {
    this.checkOpen();
    const reads = [];
    for (let first = 0; first < keys.length; first += GET_KEYS_MAX) {
      const request = { keys: keys.slice(first, first + GET_KEYS_MAX) };
      reads.push(this.read(mode === "get" ? GET : LOCK, request));
    }
    return (await Promise.all(reads)).flatMap((read) => read.results);
  }

  /** The keys must be in their order. The pauses of keys count a first step at its smallest. */
  async lock(keys: readonly Buffer[], limitMs: number | undefined): Promise<codec.TxnFound[]> {
    this.checkOpen();
    const { serverTxn } = this;
    const { keyPauses } = this.dispatcher;
    const { timeoutMs } = serverTxn.deadline;
    const isFirstStep = serverTxn.isNew && keys.length > 0;
    if (isFirstStep) {
      const key = keys[0].toString("latin1");
      const mayBeRefused = limitMs === undefined && !serverTxn.isRetry;
      const refusal = mayBeRefused && keyPauses.refusal(key, timeoutMs);
      if (refusal) return this.refuse(refusal);
      keyPauses.enter(serverTxn, key);
    }
    try {
      if (limitMs === undefined) return await this.get(keys, "lock");
      return await this.lockWithin(keys, limitMs);
    } catch (error) {
      const isRefused = error instanceof ConflictError && error.code === QUEUE_TOO_LONG;
      if (isFirstStep || isRefused) keyPauses.leave(serverTxn);
      if (isRefused && serverTxn.isOpen) keyPauses.noteRefusal(error, timeoutMs);
      throw error;
    }
  }

  /** Ends the try as the store would, with nothing sent. */
  private async refuse(refusal: PinionError): Promise<never> {
    const { deadline } = this.serverTxn;
    this.serverTxn.stop(refusal);
    this.pendingReadCount++;
    try {
      await this.dispatcher.pause(refusalDelayMs(deadline.leftMs()), deadline);
    } finally {
      this.pendingReadCount--;
    }
    throw refusal;
  }

  /** Each part is sent after the one before, and gets what is left of the limit. */
  private async lockWithin(keys: readonly Data[], limitMs: number): Promise<codec.TxnFound[]> {
    const found = [];
    const began = now();
    // The read is also pending between its parts.
    this.pendingReadCount++;
    try {
      for (let first = 0; first < keys.length; first += GET_KEYS_MAX) {
        this.checkOpen();
        const leftMs = first === 0 ? limitMs : Math.max(limitMs - (now() - began), 0);
        const waitMs = Math.ceil(Math.min(leftMs, TIMEOUT_MS_MAX));
        const request = { keys: keys.slice(first, first + GET_KEYS_MAX), limitsWait: true, waitMs };
        found.push(...(await this.read(LOCK, request)).results);
      }
    } finally {
      this.pendingReadCount--;
    }
    return found;
  }

  /** Without bounds, the range has no keys. */
  async lockFree(bounds: Bounds | undefined, limit: number): Promise<readonly codec.TxnPair[]> {
    this.checkOpen();
    if (!bounds) return [];
    return (await this.read(LOCK_FREE, { ...bounds, limit })).page.pairs;
  }

  beginScan(): OpenScan {
    return this.scans.begin(this.unsent.length);
  }

  async page(scan: OpenScan, request: PageRequest): Promise<Page<codec.TxnPair>> {
    this.checkOpen();
    scan.rest = { start: request.start, end: request.end };
    // The writes may give the scan its id.
    this.flush();
    const { page } = await this.read(SCAN, { ...request, scanId: scan.id });
    return page;
  }

  endScan(scan: OpenScan): void {
    this.scans.end(scan);
  }

  async name(): Promise<string> {
    this.checkOpen();
    if (!this.changedKey) {
      throw new errors.InvalidArgumentError("a transaction has no name before it changes a key");
    }
    if (this.startTs === undefined) await this.read(GET, { keys: [] });
    const startTs = this.startTs ?? 0n;
    this.serverTxn.deadline.cluster?.remember(startTs);
    return transactionName(startTs, this.changedKey);
  }

  async commit(): Promise<bigint | undefined> {
    this.state = "committing";
    // If the function has forgotten an `await`, more of its writes may follow these reads.
    if (this.pendingReadCount > 0) {
      const why = "one of its reads had not ended: await each read";
      throw new errors.DroppedStepError(`the transaction was rolled back, because ${why}`);
    }
    if (!this.hasWritten && this.unsent.length === 0) {
      // What was read is from one snapshot, however the transaction has fared since.
      const { failure } = this.serverTxn.queue;
      if (failure instanceof errors.AbortError) throw failure;
      const { cluster } = this.serverTxn.deadline;
      if (cluster?.isLeft) throw leftError(cluster);
      this.commitTs = this.readTs;
      return this.commitTs;
    }
    if (this.changedKey && this.startTs === undefined) await this.read(GET, { keys: [] });
    try {
      this.commitTs = await this.call(COMMIT, {});
    } catch (error) {
      if (!(error instanceof UndeterminedError)) throw error;
      this.serverTxn.release();
      this.commitTs = await this.settle(error);
    }
    return this.commitTs;
  }

  /** Gives a timestamp to a committed try that has neither read nor written. */
  async takeSnapshot(): Promise<bigint> {
    const { readTs } = await this.read(GET, { keys: [] });
    this.commitTs = readTs;
    return readTs;
  }

  /** Refuses the caller's later calls, which must not reach the next try. */
  end(): void {
    this.state = "ended";
  }

  /** Begins the next try at the store, which first waits for the keys of this one. */
  async restart(): Promise<void> {
    const { dispatcher, serverTxn } = this;
    serverTxn.endTry();
    for (;;) {
      try {
        await call(dispatcher, serverTxn.queue, RESTART, {}, serverTxn.deadline);
        serverTxn.noteAnswer(true);
        return;
      } catch (error) {
        // The transaction has given way in the queue. The store still has its keys and its age.
        const hasGivenWay = error instanceof ConflictError && error.kind === "locked";
        if (!hasGivenWay || !(await dispatcher.backOff(serverTxn.deadline))) throw error;
      }
    }
  }

  /** Returns the timestamp of the commit in doubt, if it has succeeded. */
  private async settle(doubt: UndeterminedError): Promise<bigint> {
    const { deadline } = this.serverTxn;
    // A transaction that changes nothing can run again in any case.
    if (this.changedKey) {
      const name = this.knownName();
      if (!name) throw doubt;
      doubt.transactionName = name;
      const patience = new Deadline(Math.max(deadline.leftMs(), ASK_MS_MIN), deadline.signal);
      patience.bind(deadline.cluster);
      deadline.cluster?.remember(this.startTs ?? 0n);
      const commitTs = await askOutcome(this.dispatcher, name, patience).catch(() => {
        throw doubt;
      });
      if (commitTs !== null) return commitTs;
    }
    const failure = deadline.isNear() ? errors.TimedOutError : errors.UnavailableError;
    const reason = doubt.cause instanceof Error ? doubt.cause.message : "";
    throw new failure(`the transaction has changed nothing: ${reason}`, { cause: doubt.cause });
  }

  private knownName(): string | undefined {
    const { startTs, changedKey } = this;
    return startTs && changedKey ? transactionName(startTs, changedKey) : undefined;
  }

  private checkOpen(): void {
    if (this.state === "open") return;
    if (this.state === "committing") {
      // This stops the commit, unless it was sent.
      const why = "the transaction was used after its function had returned: await each read";
      this.serverTxn.queue.close(new errors.InvalidArgumentError(why));
    }
    throw new errors.ClosedError("the transaction has ended");
  }

  private async read<Params extends object, Results extends Answer, T extends Read>(
    plan: Plan<Params, Results, T>,
    params: NoInfer<Params>,
  ): Promise<T> {
    this.pendingReadCount++;
    try {
      const answer = await this.call(plan, params);
      this.startTs = answer.startTs;
      this.readTs = answer.readTs;
      return answer;
    } finally {
      this.pendingReadCount--;
    }
  }

  private async call<Params extends object, Results extends Answer, Value>(
    plan: Plan<Params, Results, Value>,
    params: NoInfer<Params>,
  ): Promise<Value> {
    const { dispatcher, serverTxn } = this;
    this.flush();
    try {
      const value = await call(dispatcher, serverTxn.queue, plan, params, serverTxn.deadline);
      serverTxn.noteAnswer(Object.is(plan, LOCK) || Object.is(plan, LOCK_FREE));
      return value;
    } catch (error) {
      if (error instanceof ConflictError) this.hasConflict = true;
      // Only the answer to a denied write says why the later calls are refused.
      throw this.denial && error instanceof errors.InvalidArgumentError ? this.denial : error;
    }
  }

  /** Begins the store's transaction, and sends the buffered writes. */
  private flush(): void {
    this.serverTxn.begin();
    if (this.unsent.length === 0) return;
    for (const id of this.scans.takeEnded()) this.send(END_SCAN, { id });
    let mutations: Mutation[] = [];
    let size = 0;
    let heldBytes = 0;
    let index = 0;
    for (const mutation of this.unsent) {
      const scans = this.scans.announceBefore(index++);
      const isFull = mutations.length === WRITE_MUTATIONS_MAX || size >= WRITE_BYTES_MAX;
      if (isFull || (scans && mutations.length > 0)) {
        this.write(mutations);
        mutations = [];
        size = 0;
      }
      scans?.forEach((scan) => this.announce(scan));
      mutations.push(mutation);
      const ownSize = sizeOf(mutation);
      size += ownSize;
      heldBytes += ownSize + overheadOf(mutation);
    }
    this.write(mutations);
    this.scans.noteSent(this.unsent.length);
    this.unsent = [];
    this.serverTxn.reserve(heldBytes);
  }

  /** A refusal ends the transaction, so the next call gets its error. */
  private announce(scan: OpenScan): void {
    this.send(BEGIN_SCAN, { id: scan.id, ...scan.rest });
  }

  /** Sends a call whose answer nobody waits for. */
  private send<Params extends object, Results extends Answer>(
    plan: Plan<Params, Results, undefined>,
    params: NoInfer<Params>,
  ): void {
    const { queue, deadline } = this.serverTxn;
    const ignore = (): void => undefined;
    new Call(this.dispatcher, queue, plan, params, deadline, ignore, ignore).start();
  }

  /** If the store refuses the write, it also refuses the commit. */
  private write(mutations: Mutation[]): void {
    const { queue, deadline } = this.serverTxn;
    const onError = (error: PinionError): void => {
      // The store knows nothing of this write, so no commit may follow it.
      if (!write.wasSent) queue.close(error);
      if (error instanceof errors.PermissionDeniedError) this.denial ??= error;
    };
    const onDone = (): void => this.serverTxn.noteWrite();
    const write = new Call(this.dispatcher, queue, WRITE, { mutations }, deadline, onDone, onError);
    this.hasWritten = true;
    write.start();
  }
}

/** Returns the bytes that the store counts for a mutation besides its size. */
function overheadOf(mutation: Mutation): number {
  if (mutation.which !== "putLeased") return MUTATION_OVERHEAD_BYTES;
  // The lease has an entry for the key too.
  return 2 * MUTATION_OVERHEAD_BYTES + Buffer.byteLength(mutation.key ?? "");
}

function withResults(
  { results, startTs, readTs }: Success<codec.TxnGetAnswer>,
  { keys }: { keys?: readonly Data[] },
): Read & { results: codec.TxnFound[] } {
  return { results: checkFound(results, keys), startTs, readTs };
}

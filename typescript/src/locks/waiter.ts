/**
 * Taking a lock. The first waiter in the queue watches the key, and puts it when it is absent. A
 * waiter whose time is over makes a last try, which passes dead waiters.
 */

import { checkObject, wrong } from "../arguments";
import type { Context } from "../context";
import { LeaseError, LockHeldError, PinionError, UndeterminedError } from "../errors";
import { hold, type Lease } from "../lease";
import { leaseError } from "../lease-calls";
import { plans as txn } from "../snapshots";
import { type Transaction, transact } from "../transaction";
import type { Cluster } from "../transport/cluster";
import { Deadline, now } from "../transport/deadline";
import { Claim } from "./claims";
import type { Ticket } from "./wait-queue";
import type { LockOptions } from "./lock";
import type { Locks } from "./locks";
import { isTransient, pause } from "./patience";

const TTL_MS = 10_000;
const GRANT_MS_MIN = 500;
const HELD = "has another holder";

/** What a try to put the key has found. */
interface Outcome {
  readonly isTaken: boolean;
  /** The fencing number, or else the snapshot in which another holder has the key. */
  readonly timestamp: bigint;
}

/** One caller's attempts to take a lock. */
export class Waiter {
  private readonly context: Context;
  private readonly ttlMs: number;
  private readonly signal: AbortSignal | undefined;
  private readonly end: number;
  /** The cluster may be away if the caller has said how long it waits, or once it has answered. */
  private isPatient: boolean;
  /** The cluster of its first lease. The wait does not go on in another one. */
  private cluster: Cluster | undefined;

  constructor(
    private readonly locks: Locks,
    private readonly name: Buffer,
    private readonly value: Buffer,
    options: LockOptions,
  ) {
    const { ttlMs = TTL_MS, waitMs = Infinity, signal } = checkObject("the options", options);
    if (!(typeof waitMs === "number" && waitMs >= 0)) {
      throw wrong("waitMs", "a number of milliseconds that is not negative", waitMs);
    }
    this.context = locks.context;
    this.ttlMs = ttlMs;
    this.signal = signal;
    this.end = now() + waitMs;
    this.isPatient = options.waitMs !== undefined;
  }

  async acquire(): Promise<Claim> {
    // The first grant gets its whole time. Later ones end with the wait.
    let grantMs = this.context.timeoutMs;
    for (;;) {
      try {
        return await this.acquireWithNewLease(grantMs);
      } catch (error) {
        if (!this.outlasts(error)) {
          this.context.dispatcher.notices.noteFailure(error);
          throw error;
        }
      }
      await pause(this.context.dispatcher, this.signal);
      grantMs = Math.min(Math.max(this.leftMs(), GRANT_MS_MIN), this.context.timeoutMs);
    }
  }

  private async acquireWithNewLease(timeoutMs: number): Promise<Claim> {
    const { context, renewals, waitQueues, claims } = this.locks;
    const deadline = context.deadline({ timeoutMs, signal: this.signal }).bind(this.cluster);
    const lease = await hold(context, renewals, this.ttlMs, deadline);
    this.cluster = deadline.cluster;
    this.isPatient = true;
    const ticket = waitQueues.enter(this.name, lease.id);
    try {
      const fence = await this.waitInQueue(ticket, lease).finally(ticket.leave);
      if (lease.isLost()) throw leaseError(lease.id, "was lost while it took a lock");
      return new Claim(this.name, lease, fence);
    } catch (error) {
      // The caller's next try must not find this lease in the queue.
      await claims.abandon(lease);
      throw error;
    }
  }

  private outlasts(error: unknown): boolean {
    if (!this.isPatient || this.leftMs() <= 0 || !(error instanceof PinionError)) return false;
    if (this.cluster?.isLeft) return false;
    // A store of 0.5.0 grants the first lease only when all stores have answered.
    if (error.code === "leasesNotReady") return true;
    return isTransient(error) || error instanceof LeaseError || error instanceof UndeterminedError;
  }

  /** Returns the fencing number. It keeps the lease after errors that have put nothing. */
  private async waitInQueue(ticket: Ticket, lease: Lease): Promise<bigint> {
    for (;;) {
      try {
        const fence = await this.step(ticket, lease);
        if (fence !== undefined) return fence;
      } catch (error) {
        if (!isTransient(error) || this.leftMs() <= 0 || lease.isLost()) throw error;
        await pause(this.context.dispatcher, this.signal);
      }
    }
  }

  /** Returns the fencing number, or nothing if the waiter should go on. */
  private async step(ticket: Ticket, lease: Lease): Promise<bigint | undefined> {
    const isFirst = await ticket.isFirst(this.nextWait());
    if (lease.isLost()) throw leaseError(lease.id, "was lost while it waited for a lock");
    if (!isFirst) return this.leftMs() > 0 ? undefined : this.lastTry(lease);
    const { isTaken, timestamp } = await this.take(lease);
    if (isTaken) return timestamp;
    if (this.leftMs() <= 0) throw this.heldError(HELD);
    await this.awaitChange(timestamp);
    return undefined;
  }

  /** Takes a free lock if all earlier waiters have stopped asking for it. */
  private async lastTry(lease: Lease): Promise<bigint> {
    const [value] = await this.context.call(txn.get, { keys: [this.name] }, this.nextCall());
    if (value !== null) throw this.heldError(HELD);
    if (!(await this.locks.waitQueues.tryToPass(this.name, lease.id, this.nextCall()))) {
      throw this.heldError("is free, but others wait for it");
    }
    const { isTaken, timestamp } = await this.take(lease);
    if (!isTaken) throw this.heldError(HELD);
    return timestamp;
  }

  /** Puts the key if it is absent. */
  private async take(lease: Lease): Promise<Outcome> {
    let isTaken = false;
    const put = async (transaction: Transaction): Promise<Transaction> => {
      isTaken = (await transaction.get(this.name)) === null;
      if (isTaken) transaction.put(this.name, this.value, { lease });
      return transaction;
    };
    const { commitTs = 0n } = await transact(this.context, put, {}, this.nextCall());
    return { isTaken, timestamp: commitTs };
  }

  /** Waits until the key may have changed after a timestamp. */
  private async awaitChange(after: bigint): Promise<void> {
    const { dispatcher } = this.context;
    const controller = new AbortController();
    const wait = this.nextWait();
    let hasFailed = false;
    const change = this.watchKey(after, controller.signal).catch(() => (hasFailed = true));
    try {
      await dispatcher.pause(wait.leftMs(), wait, (end) => void change.then(end));
      if (hasFailed) await pause(dispatcher, this.signal);
    } finally {
      controller.abort();
    }
  }

  private async watchKey(after: bigint, signal: AbortSignal): Promise<void> {
    const { watches } = this.locks;
    const watch = await watches.transactional({ key: this.name }, { after, signal }, this.cluster);
    for await (const events of watch) {
      if (events.length > 0) return;
    }
  }

  private leftMs(): number {
    return this.end - now();
  }

  /** No wait is longer than the lease's time to live, so the waiter notices a lost lease. */
  private nextWait(): Deadline {
    return new Deadline(Math.min(this.leftMs(), this.ttlMs), this.signal);
  }

  private nextCall(): Deadline {
    return new Deadline(this.context.timeoutMs, this.signal).bind(this.cluster);
  }

  private heldError(why: string): LockHeldError {
    const error = new LockHeldError(`the lock "${this.name.toString()}" ${why}`);
    error.key = this.name;
    return error;
  }
}

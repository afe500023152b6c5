/**
 * Taking a lock. The first waiter in the queue watches the key, and puts it when it is absent. A
 * waiter whose time is over makes a last try, which passes dead waiters.
 *
 * A waiter for a lock with a shared lease also queues with a new lease, and revokes that when its
 * wait ends. So the age of the shared lease does not count, and each of its callers has a position.
 */

import { checkObject, toLeaseId, wrong } from "../arguments";
import type { Context } from "../context";
import { InvalidArgumentError, LeaseError, LockHeldError } from "../errors";
import { PinionError, UndeterminedError } from "../errors";
import { hold, join, type Lease } from "../lease";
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
  /** The caller's signal, and then also that of a shared lease. */
  private signal: AbortSignal | undefined;
  /** The existing lease with which the key is put, and its handle. */
  private readonly sharedId: bigint | undefined;
  private shared: Lease | undefined;
  private readonly end: number;
  private readonly hasWait: boolean;
  /** The cluster of its first lease. The wait does not go on in another one. */
  private cluster: Cluster | undefined;

  constructor(
    private readonly locks: Locks,
    private readonly name: Buffer,
    private readonly value: Buffer,
    options: LockOptions,
  ) {
    const { ttlMs = TTL_MS, waitMs = Infinity, signal } = checkObject("the options", options);
    const { lease } = options;
    if (!(typeof waitMs === "number" && waitMs >= 0)) {
      throw wrong("waitMs", "a number of milliseconds that is not negative", waitMs);
    }
    if (lease !== undefined && options.ttlMs !== undefined) {
      throw new InvalidArgumentError("a lock with a lease has its time to live: leave ttlMs out");
    }
    this.sharedId = lease === undefined ? undefined : toLeaseId(lease);
    this.context = locks.context;
    this.ttlMs = ttlMs;
    this.signal = signal;
    this.end = now() + waitMs;
    this.hasWait = options.waitMs !== undefined;
  }

  async acquire(): Promise<Claim> {
    const { sharedId, signal } = this;
    const queue = (): Promise<Claim> => this.patiently((deadline) => this.queue(deadline));
    if (sharedId === undefined) return queue();
    const { context, renewals } = this.locks;
    const shared = await this.patiently((deadline) => join(context, renewals, sharedId, deadline));
    this.shared = shared;
    this.cluster = shared.cluster;
    this.signal = signal ? AbortSignal.any([signal, shared.signal]) : shared.signal;
    try {
      return await queue();
    } catch (error) {
      const isLost = shared.isLost() && !signal?.aborted;
      shared.giveUp("waits for the lock no more");
      throw isLost ? leaseError(sharedId, "was lost while it waited for a lock") : error;
    }
  }

  private async patiently<T>(attempt: (deadline: Deadline) => Promise<T>): Promise<T> {
    // The first grant gets its whole time. Later ones end with the wait.
    let grantMs = this.context.timeoutMs;
    for (;;) {
      try {
        const deadline = this.context.deadline({ timeoutMs: grantMs, signal: this.signal });
        return await attempt(deadline.bind(this.cluster));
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

  /** Waits with a new lease. The deadline is that of its grant. */
  private async queue(deadline: Deadline): Promise<Claim> {
    const { context, renewals, waitQueues, claims } = this.locks;
    const lease = await hold(context, renewals, this.ttlMs, deadline);
    this.cluster = deadline.cluster;
    const ticket = waitQueues.enter(this.name, lease.id);
    try {
      const fence = await this.waitInQueue(ticket, lease).finally(ticket.leave);
      if (this.shared) {
        await claims.abandon(lease);
        const claim = new Claim(this.name, this.shared, fence);
        if (!this.shared.isLost()) return claim;
        claims.releaseLater(claim);
        throw leaseError(this.shared.id, "was lost while it took a lock");
      }
      if (lease.isLost()) throw leaseError(lease.id, "was lost while it took a lock");
      return new Claim(this.name, lease, fence);
    } catch (error) {
      // The caller's next try must not find this lease in the queue.
      await claims.abandon(lease);
      throw error;
    }
  }

  private outlasts(error: unknown): boolean {
    // Without an end, a wrong address would make the caller wait for ever.
    if (!this.hasWait && !this.context.dispatcher.stores.hasConnected) return false;
    if (this.leftMs() <= 0 || !(error instanceof PinionError)) return false;
    if (this.cluster?.isLeft) return false;
    const { sharedId } = this;
    if (error instanceof LeaseError && sharedId !== undefined && error.lease === sharedId) {
      return false;
    }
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
    const { shared } = this;
    let isTaken = false;
    let transactionName: string | undefined;
    const put = async (transaction: Transaction): Promise<Transaction> => {
      isTaken = (await transaction.get(this.name)) === null;
      if (isTaken) transaction.putLock(this.name, this.value, shared ?? lease);
      if (isTaken && shared) transactionName = await transaction.name();
      return transaction;
    };
    try {
      const { commitTs = 0n } = await transact(this.context, put, {}, this.nextCall());
      return { isTaken, timestamp: commitTs };
    } catch (error) {
      if (shared && transactionName) this.locks.claims.takeBack(this.name, shared, transactionName);
      throw error;
    }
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

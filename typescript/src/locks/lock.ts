/** A held lock as its caller sees it. */

import { type CallOptions, checkData, type Data, type LeaseRef } from "../arguments";
import type { Context } from "../context";
import { ConditionFailedError, LeaseError } from "../errors";
import type { Lease } from "../lease";
import { revoke } from "../lease-calls";
import { checkOptions } from "../options";
import { type Transaction, transact } from "../transaction";
import type { Deadline } from "../transport/deadline";
import type { Claim, Claims } from "./claims";

export interface LockOptions {
  /** The time to live of the lock's lease: 10 s by default. */
  readonly ttlMs?: number | undefined;
  /**
   * An existing lease for the lock, in place of a new one with `ttlMs`. The lock keeps it alive
   * while it waits or is held, and never revokes it. It also excludes the lease's other callers.
   */
  readonly lease?: LeaseRef | undefined;
  /** After this wait the call throws `LockHeldError`. It may be 0, and has no end by default. */
  readonly waitMs?: number | undefined;
  /** Cancels the wait. It does not release a lock that is held. */
  readonly signal?: AbortSignal | undefined;
}

/**
 * A lock that is held, or an election that is won. Its holder has put the transactional key of that
 * name with a lease, as the other clients do.
 */
export class Lock {
  /** The fencing number, which is larger than that of every earlier holder. */
  readonly fence: bigint;
  /** The lock's handle of its lease. It is lost with the lock, even if a shared lease lives on. */
  readonly lease: Lease;
  /** It is aborted when the lock is lost or released. */
  readonly signal: AbortSignal;
  readonly #context: Context;
  readonly #claims: Claims;
  readonly #claim: Claim;
  /** A release of the held lock has begun, and has got no answer. */
  #isReleasing = false;

  /** @internal */
  constructor(context: Context, claims: Claims, claim: Claim) {
    this.fence = claim.fence;
    this.lease = claim.lease;
    this.signal = claim.lease.signal;
    this.#context = context;
    this.#claims = claims;
    this.#claim = claim;
    claims.add(claim);
  }

  /**
   * Changes the value of the lock's key, and keeps the fencing number. A `LeaseError` says that the
   * lock is lost. After other errors the call may be repeated.
   */
  async proclaim(value: Data, options?: CallOptions): Promise<void> {
    checkOptions("Lock.proclaim", options);
    checkData("a value", value);
    const deadline = this.#context.deadline(options);
    const claim = this.#claim;
    const put = (transaction: Transaction): Transaction => {
      const unchanged = { unchangedSince: claim.version };
      transaction.put(claim.name, value, { if: unchanged, lease: claim.lease });
      return transaction;
    };
    while (!claim.lease.isLost()) {
      try {
        const { commitTs = 0n } = await transact(this.#context, put, {}, deadline);
        claim.advance(commitTs);
        return;
      } catch (error) {
        this.#context.dispatcher.notices.noteFailure(error);
        if (error instanceof LeaseError) claim.lease.forfeit("has ended");
        else if (error instanceof ConditionFailedError) await this.#claims.check(claim, deadline);
        else throw error;
      }
    }
    throw this.#lostError();
  }

  /**
   * Revokes the lock's lease, or only deletes the key if the lease is shared. A `LeaseError` says
   * that the lock was lost or released before. After other errors the key may still be there, and
   * the call may be repeated. The client itself goes on trying to delete the key of a shared lease.
   */
  async release(options?: CallOptions): Promise<void> {
    checkOptions("Lock.release", options);
    const deadline = this.#context.deadline(options);
    const claim = this.#claim;
    const isRepeated = this.#isReleasing;
    let wasHeld = isRepeated || !claim.lease.isLost();
    this.#isReleasing = wasHeld;
    if (claim.lease.isJoined) return this.#releaseShared(isRepeated, deadline);
    claim.lease.giveUp("is revoked");
    try {
      const ended = await revoke(this.#context.dispatcher, claim.lease.id, deadline);
      // An answer with no time left lists the keys that the lease had at its end.
      if (ended) wasHeld = ended.leftMs > 0 || ended.keys.some((key) => key.equals(claim.name));
    } catch (error) {
      if (!(error instanceof LeaseError)) throw error;
      wasHeld = isRepeated;
    }
    this.#isReleasing = false;
    if (!wasHeld) throw this.#lostError();
  }

  /** @internal Fails unless the lock is held in the snapshot, or its key has changed since. */
  async verify(transaction: Transaction): Promise<void> {
    const claim = this.#claim;
    // Unlike a condition, a check lets the transaction run again after a proclamation.
    transaction.write([
      { type: "demandLease", lease: claim.lease },
      { type: "check", key: claim.name },
    ]);
    if (claim.lease.isLost()) throw this.#lostError();
    const [found] = await transaction.batchGetVersioned([claim.name]);
    if (claim.isUnchanged(found)) return;
    const deadline = this.#context.deadline(undefined).bind(claim.lease.cluster);
    if (!(await this.#claims.holds(claim, deadline))) throw this.#lostError();
  }

  async #releaseShared(isRepeated: boolean, deadline: Deadline): Promise<void> {
    if (!this.#isReleasing) throw this.#lostError();
    const claim = this.#claim;
    claim.needsNoRelease = true;
    claim.lease.giveUp("has released a lock");
    const deletion = this.#claims.deleteKey(claim, deadline.bind(claim.lease.cluster));
    const isDeleted = await deletion.catch((error: unknown) => {
      if (!isRepeated) this.#claims.releaseLater(claim);
      this.#context.dispatcher.notices.noteFailure(error);
      throw error;
    });
    this.#isReleasing = false;
    if (!isDeleted && !isRepeated) throw this.#lostError();
  }

  #lostError(): LeaseError {
    const { name, lease } = this.#claim;
    const error = new LeaseError(
      `the lock "${name.toString()}" is lost: lease ${lease.id} has ended or was not kept alive ` +
        "in time, or the key was deleted or overwritten",
    );
    return Object.assign(error, { kind: "leaseEnded", lease: lease.id, key: Buffer.from(name) });
  }
}

/**
 * Notices when the key of a held lock is deleted or overwritten.
 *
 * A lease of the lock's own names its holder. A shared lease does not, because its other callers
 * may take the same lock, so there the fencing number does. Nothing here lists a lease's keys.
 */

import type { Context } from "../context";
import { ConditionFailedError, LeaseError, PinionError, TooLargeError } from "../errors";
import type { Lease } from "../lease";
import { revoke } from "../lease-calls";
import { askOutcome } from "../question";
import { plans as txn, type VersionedValue } from "../snapshots";
import { type Transaction, transact } from "../transaction";
import { Deadline } from "../transport/deadline";
import { fenceKey, fenceOf, memberKey } from "./records";
import { Releases } from "./release";

const READ_PERIOD_MS = 1000;
const READ_MS_MAX = 5000;
/** The store's limit for one get. */
const GET_KEYS_MAX = 256;
/** So many versions of a key are searched for a deletion. */
const VERSIONS_MAX = 16;
/** How long a caller waits for the revocation of a lease that it gives up. */
const REVOCATION_WAIT_MS = 500;

/** A lock's key, its lease, and the newest version that is known to be this holder's. */
export class Claim {
  isReading = false;
  /** Nothing is left to do for the key of a shared lease when the lock is lost. */
  needsNoRelease = false;
  version: bigint;

  constructor(
    readonly name: Buffer,
    readonly lease: Lease,
    readonly fence: bigint,
  ) {
    this.version = fence;
  }

  /** Notes a version, unless a concurrent call has noted a later one. */
  advance(version: bigint): void {
    if (version > this.version) this.version = version;
  }

  isUnchanged(found: VersionedValue): boolean {
    return found.value !== null && found.version === this.version;
  }
}

/** The claims of one client. Their keys are read in batches. */
export class Claims {
  private readonly claims = new Set<Claim>();
  private readonly releases: Releases;
  private isRunning = false;

  constructor(private readonly context: Context) {
    this.releases = new Releases(context);
  }

  /** Reads the claim's key until its lease is lost. The loss of a joined lease frees the lock. */
  add(claim: Claim): void {
    this.claims.add(claim);
    const { lease } = claim;
    const onLoss = (): void => {
      // The end of the lease deletes the key together with its others.
      if (!lease.isJoined || claim.needsNoRelease || lease.isOwnerEnding()) return;
      this.releaseLater(claim);
    };
    if (lease.signal.aborted) onLoss();
    else if (lease.isJoined) lease.signal.addEventListener("abort", onLoss, { once: true });
    // The loop fails only when the client is closed, which loses all leases.
    if (!this.isRunning) this.run().catch(() => this.claims.clear());
  }

  /** Loses the claim's lease if the lock is lost, and revokes it unless it is joined. */
  async check(claim: Claim, deadline: Deadline): Promise<void> {
    const { lease } = claim;
    if ((await this.holds(claim, deadline)) || lease.isLost()) return;
    claim.needsNoRelease = true;
    // The holder's transactions must stop before it hears of the loss.
    if (!lease.isJoined) await this.revokeSoon(lease, deadline.isBackground);
    const fate = lease.isJoined ? "has lost a lock" : "is revoked";
    lease.forfeit(`${fate}, because the key of its lock was deleted or overwritten`);
  }

  /** Deletes the key, and never that of a later holder. Returns false if the lock is lost. */
  async deleteKey(claim: Claim, deadline: Deadline): Promise<boolean> {
    const remove = (transaction: Transaction): void => {
      transaction.delete(claim.name, { if: { unchangedSince: claim.version } });
      transaction.write([{ type: "demandLease", lease: claim.lease }]);
    };
    for (;;) {
      try {
        await transact(this.context, remove, {}, deadline);
        return true;
      } catch (error) {
        if (error instanceof LeaseError) return false;
        if (!(error instanceof ConditionFailedError)) throw error;
      }
      if (!(await this.holds(claim, deadline))) return false;
    }
  }

  releaseLater(claim: Claim): void {
    this.releases.persist((deadline) => this.deleteKey(claim, deadline.bind(claim.lease.cluster)));
  }

  /** Takes back the put of a lock's key by a transaction whose caller has not got the lock. */
  takeBack(name: Buffer, lease: Lease, transactionName: string): void {
    this.releases.persist(async (deadline) => {
      deadline.bind(lease.cluster);
      // The question bars a commit that is still on its way.
      const fence = await askOutcome(this.context.dispatcher, transactionName, deadline);
      if (fence !== null) await this.deleteKey(new Claim(name, lease, fence), deadline);
    });
  }

  /** Gives up the own lease of a waiter. This also takes back its put whose outcome is unknown. */
  abandon(lease: Lease): Promise<void> {
    lease.giveUp("is revoked");
    return this.revokeSoon(lease, false);
  }

  /** A slow revocation goes on in the background. If it fails, the lease expires. */
  private async revokeSoon(lease: Lease, isBackground: boolean): Promise<void> {
    const { dispatcher, timeoutMs } = this.context;
    const revocation = revoke(dispatcher, lease.id, new Deadline(timeoutMs, undefined, true));
    const ended = revocation.catch(() => undefined);
    const wait = new Deadline(REVOCATION_WAIT_MS, undefined, isBackground);
    await dispatcher.pause(REVOCATION_WAIT_MS, wait, (end) => void ended.then(end));
  }

  private async run(): Promise<void> {
    this.isRunning = true;
    while (this.claims.size > 0) {
      const period = new Deadline(READ_PERIOD_MS, undefined, true);
      await this.context.dispatcher.pause(READ_PERIOD_MS, period);
      for (const claim of this.claims) {
        if (claim.lease.signal.aborted) this.claims.delete(claim);
      }
      const due = [...this.claims].filter((claim) => !claim.isReading);
      // A region that is away delays only the reads that have a key of it.
      due.sort((left, right) => left.name.compare(right.name));
      for (let first = 0; first < due.length; first += GET_KEYS_MAX) {
        void this.checkAll(due.slice(first, first + GET_KEYS_MAX));
      }
    }
    this.isRunning = false;
  }

  /** After a failure, the next period checks the claims again. */
  private async checkAll(claims: Claim[]): Promise<void> {
    for (const claim of claims) claim.isReading = true;
    const deadline = new Deadline(READ_MS_MAX, undefined, true);
    const names = claims.map((claim) => claim.name);
    const found = await this.read(names, deadline).catch(() => undefined);
    const changed = claims.filter((claim, index) => found && !claim.isUnchanged(found[index]));
    await Promise.allSettled(changed.map((claim) => this.check(claim, deadline)));
    for (const claim of claims) claim.isReading = false;
  }

  /** Returns whether the lock is still held. Its holder may have put the key again. */
  async holds(claim: Claim, deadline: Deadline): Promise<boolean> {
    const [newest] = await this.read([claim.name], deadline);
    if (newest.value === null) return false;
    if (claim.isUnchanged(newest)) return true;
    const holds = claim.lease.isJoined
      ? await this.hasFence(claim, newest.version, deadline)
      : await this.isMember(claim, newest.version, deadline);
    if (holds) claim.advance(newest.version);
    return holds;
  }

  private async hasFence(claim: Claim, version: bigint, deadline: Deadline): Promise<boolean> {
    const [record] = await this.read([fenceKey(claim.name)], deadline);
    return fenceOf(version, record) === claim.fence;
  }

  /** Returns whether the key has belonged to the lease all the time up to a version. */
  private async isMember(claim: Claim, version: bigint, deadline: Deadline): Promise<boolean> {
    if (await this.wasDeleted(claim, version, deadline)) return false;
    const [member] = await this.read([memberKey(claim.lease.id, claim.name)], deadline);
    return member.value !== null && member.version >= version;
  }

  /** Returns whether others could take the lock between the known version and a later one. */
  private async wasDeleted(claim: Claim, later: bigint, deadline: Deadline): Promise<boolean> {
    try {
      for (let count = 0; count < VERSIONS_MAX; count++) {
        const [{ value, version }] = await this.read([claim.name], deadline, later - 1n);
        if (version <= claim.version) break;
        if (value === null) return true;
        later = version;
      }
    } catch (error) {
      if (!(error instanceof PinionError && error.kind === "tooOld")) throw error;
    }
    return false;
  }

  /** It takes several calls if the values are too large for one. */
  private async read(keys: Buffer[], deadline: Deadline, readTs = 0n): Promise<VersionedValue[]> {
    try {
      return (await this.context.call(txn.getVersioned, { keys, readTs }, deadline)).found;
    } catch (error) {
      if (!(error instanceof TooLargeError) || keys.length === 1) throw error;
    }
    const half = keys.length >> 1;
    const first = await this.read(keys.slice(0, half), deadline, readTs);
    return [...first, ...(await this.read(keys.slice(half), deadline, readTs))];
  }
}

/** Notices when the key of a held lock is deleted or overwritten, and then revokes its lease. */

import type { Context } from "../context";
import { LeaseError, PinionError, TooLargeError } from "../errors";
import type { Lease } from "../lease";
import { describe, revoke } from "../lease-calls";
import type { Renewals } from "../renewals";
import { plans as txn, type VersionedValue } from "../snapshots";
import { Deadline } from "../transport/deadline";

const READ_PERIOD_MS = 1000;
const READ_MS_MAX = 5000;
/** The store's limit for one get. */
const GET_KEYS_MAX = 256;
/** So many versions of a key are searched for a deletion. */
const VERSIONS_MAX = 16;
/** How long a caller waits for the revocation of a lease that it gives up. */
const REVOCATION_WAIT_MS = 500;

/** A lock's key, its lease, and the newest version that is known to belong to that lease. */
export class Claim {
  isReading = false;

  constructor(
    readonly name: Buffer,
    readonly lease: Lease,
    public version: bigint,
  ) {}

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
  private isRunning = false;

  constructor(
    private readonly context: Context,
    private readonly renewals: Renewals,
  ) {}

  /** Reads the claim's key until its lease is lost. */
  add(claim: Claim): void {
    this.claims.add(claim);
    // The loop fails only when the client is closed, which loses all leases.
    if (!this.isRunning) this.run().catch(() => this.claims.clear());
  }

  /** Revokes the claim's lease if the lock is lost. */
  async check(claim: Claim, deadline: Deadline): Promise<void> {
    if ((await this.holds(claim, deadline)) || claim.lease.isLost()) return;
    // The holder's transactions must stop before it hears of the loss.
    await this.revokeSoon(claim.lease, deadline.isBackground);
    this.lose(claim, "is revoked, because the key of its lock was deleted or overwritten");
  }

  lose(claim: Claim, why: string): void {
    this.renewals.forfeit(claim.lease.id, why);
  }

  giveUp(claim: Claim): void {
    this.renewals.giveUp(claim.lease.id);
  }

  /** Gives up the lease of a waiter. This also takes back a put whose outcome is unknown. */
  abandon(lease: Lease): Promise<void> {
    this.renewals.giveUp(lease.id);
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
  private async holds(claim: Claim, deadline: Deadline): Promise<boolean> {
    const [newest] = await this.read([claim.name], deadline);
    if (newest.value === null) return false;
    if (claim.isUnchanged(newest)) return true;
    if (await this.wasDeleted(claim, newest.version, deadline)) return false;
    try {
      const { keys } = await describe(this.context.dispatcher, claim.lease.id, deadline);
      if (!keys.some((key) => key.equals(claim.name))) return false;
    } catch (error) {
      if (error instanceof LeaseError) return false;
      throw error;
    }
    claim.advance(newest.version);
    return true;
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

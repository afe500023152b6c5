/** Keeps the held leases of one client alive, in batches and with one timer. */

import { uptime } from "node:os";

import { type LeaseError, PinionError } from "./errors";
import { KEEP_ALIVE_IDS_MAX, keepAlive, leaseError, OF_EARLIER_CLUSTER } from "./lease-calls";
import type { Renewal } from "./lease-calls";
import type { Cluster } from "./transport/cluster";
import { Deadline, now } from "./transport/deadline";
import type { Dispatcher } from "./transport/dispatcher";
import type { CallQueue } from "./transport/call-queue";
import { clearTimeout, setTimeout, type Timer } from "./transport/timers";

/** A lease is due after a third of its time to live. After a sixth it joins the call of others. */
export const DUE_SHARE = 1 / 3;
const JOIN_SHARE = 1 / 6;
const CALL_MS_MIN = 500;
const PAUSE_MS = 100;
/** A keep-alive is sent again on the spare connection after this share of the time left. */
const SPARE_SHARE = 1 / 4;
/** Timers stand still while the machine is suspended, so none is set for longer. */
const SLEEP_MS_MAX = 500;
/** Some systems count their uptime in whole seconds. */
const UPTIME_STEP_MS = 1000;

let uptimeLeadMs: number | undefined;
let suspendedMs = 0;

/** Returns a monotonic time that goes on while the machine is suspended. */
export function clock(): number {
  const time = now();
  // A pause between the two readings must not count as a suspension.
  const leadMs = 1000 * uptime() - now();
  uptimeLeadMs ??= 1000 * uptime() - time;
  suspendedMs = Math.max(suspendedMs, leadMs - uptimeLeadMs - UPTIME_STEP_MS);
  return time + suspendedMs;
}

/**
 * A lease that lives for `ttlMs` from the time `since` of `clock`.
 *
 * A lock joins an existing lease: it gets a handle of its own, which never revokes the lease. That
 * handle is also lost with the owner, the handle that has granted the lease.
 */
export class Held {
  readonly controller = new AbortController();
  isRenewing = false;
  owner: Held | undefined;
  readonly joined = new Set<Held>();

  constructor(
    readonly id: bigint,
    readonly ttlMs: number,
    public since: number,
    readonly cluster: Cluster,
    readonly isJoined: boolean,
  ) {}

  get expiry(): number {
    return this.since + this.ttlMs;
  }

  /** When the timer must look at it next. */
  get dueAt(): number {
    return this.isRenewing ? this.expiry : this.since + this.ttlMs * DUE_SHARE;
  }
}

export class Renewals {
  private readonly held = new Set<Held>();
  private readonly owners = new Map<bigint, Held>();
  private timer: Timer | undefined;
  private timerDueAt = Infinity;
  private isClosed = false;

  constructor(private readonly dispatcher: Dispatcher) {
    dispatcher.stores.onClusterChange = () => {
      for (const held of this.held) this.check(held, clock());
    };
  }

  add(held: Held): void {
    this.held.add(held);
    if (held.isJoined) held.owner = this.owners.get(held.id);
    else this.owners.set(held.id, held);
    held.owner?.joined.add(held);
    if (this.isClosed) this.close();
    else this.wakeAt(held.dueAt);
  }

  /** Loses a lease that is about to be revoked, if this client holds it. */
  giveUp(id: bigint): void {
    const held = this.owners.get(id);
    if (held) this.end(held, leaseError(id, "is revoked"));
  }

  /** Returns whether the lease is lost, which it is when its time is over. */
  check(held: Held, time: number): boolean {
    if (held.owner) this.check(held.owner, time);
    if (held.cluster.isLeft) this.lose(held, leaseError(held.id, OF_EARLIER_CLUSTER));
    if (time >= held.expiry && this.held.has(held)) {
      this.lose(held, leaseError(held.id, "may have ended: no keep-alive was answered in time"));
    }
    return !this.held.has(held);
  }

  close(): void {
    this.isClosed = true;
    clearTimeout(this.timer);
    for (const held of this.held) {
      this.end(held, leaseError(held.id, "will end, because its client is closed"));
    }
  }

  /** Loses a lease against the will of its holder. */
  lose(held: Held, reason: LeaseError): void {
    if (!this.held.has(held)) return;
    this.dispatcher.notices.send({ kind: "leaseLost", message: reason.message });
    this.end(held, reason);
  }

  /** The loss is final: a late keep-alive does not change it. */
  end(held: Held, reason: LeaseError): void {
    if (!this.held.delete(held)) return;
    if (!held.isJoined) this.owners.delete(held.id);
    held.owner?.joined.delete(held);
    held.cluster.remember(held.id);
    held.controller.abort(reason);
    for (const joined of held.joined) this.end(joined, reason);
  }

  private wakeAt(dueAt: number): void {
    if (dueAt >= this.timerDueAt || this.isClosed) return;
    clearTimeout(this.timer);
    this.timerDueAt = dueAt;
    const sleepMs = Math.min(Math.max(dueAt - clock(), 1), SLEEP_MS_MAX);
    this.timer = setTimeout(() => this.sendDue(), sleepMs).unref();
  }

  private sendDue(): void {
    const time = clock();
    const dueAt = this.timerDueAt;
    this.timerDueAt = Infinity;
    if (this.held.size === 0) return;
    if (time < dueAt) {
      this.wakeAt(dueAt);
      return;
    }
    const due: Held[] = [];
    let nextAt = Infinity;
    for (const held of this.held) {
      if (this.check(held, time)) continue;
      if (!held.isRenewing && time - held.since >= held.ttlMs * JOIN_SHARE) {
        held.isRenewing = true;
        due.push(held);
      }
      nextAt = Math.min(nextAt, held.dueAt);
    }
    this.wakeAt(nextAt);
    for (let first = 0; first < due.length; first += KEEP_ALIVE_IDS_MAX) {
      void this.renew(due.slice(first, first + KEEP_ALIVE_IDS_MAX));
    }
  }

  private async renew(batch: Held[]): Promise<void> {
    const startTime = clock();
    const startedAt = now();
    const leftMs = Math.min(...batch.map((held) => held.expiry)) - startTime;
    const renewal = await this.ask(batch, leftMs).catch(() => undefined);
    const time = clock();
    let nextAt = Infinity;
    for (const [index, held] of batch.entries()) {
      const state = renewal?.states[index];
      held.isRenewing = false;
      if (state instanceof PinionError) this.lose(held, state);
      if (this.check(held, time)) continue;
      if (renewal) held.since = startTime + renewal.sentAt - startedAt;
      nextAt = Math.min(nextAt, state ? held.dueAt : time + PAUSE_MS);
    }
    this.wakeAt(nextAt);
  }

  /** Returns the first answer to a keep-alive, which is sent twice if it is slow (hedging). */
  private async ask(batch: Held[], leftMs: number): Promise<Renewal> {
    const { dispatcher } = this;
    const ids = batch.map((held) => held.id);
    const controller = new AbortController();
    const send = (queue: CallQueue, timeoutMs: number): Promise<Renewal> => {
      const deadline = new Deadline(Math.max(timeoutMs, CALL_MS_MIN), controller.signal, true);
      return keepAlive(dispatcher, ids, deadline.bind(batch[0].cluster), queue);
    };
    dispatcher.spare.trim();
    let timer: Timer | undefined;
    try {
      return await new Promise((resolve, reject) => {
        send(dispatcher.queues.renewals, leftMs).then(resolve, reject);
        const sendAgain = (): void => {
          const restMs = leftMs * (1 - SPARE_SHARE);
          send(dispatcher.queues.spareRenewals, restMs).then(resolve, () => undefined);
        };
        timer = setTimeout(sendAgain, Math.max(leftMs * SPARE_SHARE, 1)).unref();
      });
    } finally {
      clearTimeout(timer);
      controller.abort();
    }
  }
}

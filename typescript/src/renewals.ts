/** Keeps the held leases of one client alive, in shared calls and with one timer. */

import { uptime } from "node:os";

import { type LeaseError, PinionError } from "./errors";
import { KEEP_ALIVE_IDS_MAX, keepAlive, leaseError } from "./lease-calls";
import { Deadline, now } from "./transport/deadline";
import type { Dispatcher } from "./transport/dispatcher";
import { clearTimeout, setTimeout, type Timer } from "./transport/timers";

/** A lease is due after a third of its time to live. After a sixth it joins the call of others. */
export const DUE_SHARE = 1 / 3;
const JOIN_SHARE = 1 / 6;
const CALL_MS_MIN = 500;
const PAUSE_MS = 100;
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

/** A lease that lives for `ttlMs` from the time `since` of `clock`. */
export class Held {
  readonly controller = new AbortController();
  isRenewing = false;

  constructor(
    readonly id: bigint,
    readonly ttlMs: number,
    public since: number,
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
  private readonly held = new Map<bigint, Held>();
  private timer: Timer | undefined;
  private timerDueAt = Infinity;
  private isClosed = false;

  constructor(private readonly dispatcher: Dispatcher) {}

  add(held: Held): void {
    this.held.set(held.id, held);
    if (this.isClosed) this.close();
    else this.wakeAt(held.dueAt);
  }

  /** Loses a lease that is about to be revoked, if this client holds it. */
  giveUp(id: bigint, why = "is revoked"): void {
    const held = this.held.get(id);
    if (held) this.lose(held, leaseError(id, why));
  }

  /** Returns whether the lease is lost, which it is when its time is over. */
  check(held: Held, time: number): boolean {
    if (time >= held.expiry && this.held.has(held.id)) {
      this.lose(held, leaseError(held.id, "may have ended: no keep-alive was answered in time"));
    }
    return !this.held.has(held.id);
  }

  close(): void {
    this.isClosed = true;
    clearTimeout(this.timer);
    for (const held of this.held.values()) {
      this.lose(held, leaseError(held.id, "will end, because its client is closed"));
    }
  }

  /** The loss is final: a late keep-alive does not change it. */
  private lose(held: Held, reason: LeaseError): void {
    if (this.held.delete(held.id)) held.controller.abort(reason);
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
    for (const held of this.held.values()) {
      if (this.check(held, time)) continue;
      if (!held.isRenewing && time - held.since >= held.ttlMs * JOIN_SHARE) {
        held.isRenewing = true;
        due.push(held);
      }
      nextAt = Math.min(nextAt, held.dueAt);
    }
    this.wakeAt(nextAt);
    for (let first = 0; first < due.length; first += KEEP_ALIVE_IDS_MAX) {
      void this.renew(due.slice(first, first + KEEP_ALIVE_IDS_MAX), time);
    }
  }

  private async renew(batch: Held[], sentAt: number): Promise<void> {
    const leftMs = Math.min(...batch.map((held) => held.expiry)) - sentAt;
    const deadline = new Deadline(Math.max(leftMs, CALL_MS_MIN), undefined, true);
    const ids = batch.map((held) => held.id);
    const states = await keepAlive(this.dispatcher, ids, deadline).catch(() => undefined);
    const time = clock();
    let nextAt = Infinity;
    for (const [index, held] of batch.entries()) {
      const state = states?.[index];
      held.isRenewing = false;
      if (state instanceof PinionError) this.lose(held, state);
      if (this.check(held, time)) continue;
      if (state) held.since = sentAt;
      nextAt = Math.min(nextAt, state ? held.dueAt : time + PAUSE_MS);
    }
    this.wakeAt(nextAt);
  }
}

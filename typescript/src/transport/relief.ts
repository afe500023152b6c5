/**
 * The calls in all places of a lane may wait for a lost range, for a lock, or for a transaction
 * that is nested in them and waits in the same lane. The lane is then stalled: callers wait, and
 * nothing has ended for a while. Its calls are set aside: they go on, but do not count.
 *
 * A store bounds the calls and the transactions of each connection, so later ones get a new
 * connection to the same store. Only idle transactions, of which a connection takes several lanes
 * full, share theirs. An overloaded store still answers some calls, and stalls no lane.
 */

import { pinionIdentity } from "../generated/codec";
import type { Connection } from "./connection";
import type { Lane } from "./call-queue";
import { RECENT_MS, type RecentLimit } from "./rate-limit";
import { Search } from "./search";
import type { Stores } from "./failover";
import { clearInterval, setInterval, type Timer } from "./timers";
import { sleep, within } from "./waiting";

/** Ticks are counted, so that a pause of this process is no stall. */
const TICK_MS = 20;
const CONNECTIONS_MAX = 64;
/** A store reads no further call of a connection that has so many in flight. */
const CONNECTION_CALLS_MAX = 1024;
/** A connection within both bounds has room for a further lane of transactions. */
const ROOMY_CALLS_MAX = 128;
const ROOMY_TRANSACTIONS_MAX = 512;

/** How long a lane has stood still. */
class Stall {
  stillMs = 0;
  private endedCount = 0;
  private asideEndedCount = 0;

  constructor(
    readonly lane: Lane,
    readonly patienceMs: number,
  ) {}

  /** Whether a call has ended since the last tick. */
  get hasMoved(): boolean {
    const { lane } = this;
    return lane.endedCount !== this.endedCount || lane.asideEndedCount !== this.asideEndedCount;
  }

  /**
   * Returns whether callers wait, and nothing has ended in this tick. While the calls that were set
   * aside stay stuck, the time goes on, so that a long line of stuck calls passes quickly.
   */
  tick(): boolean {
    const { lane, hasMoved } = this;
    const isStuck = lane.asideCount > 0 && lane.asideEndedCount === this.asideEndedCount;
    this.endedCount = lane.endedCount;
    this.asideEndedCount = lane.asideEndedCount;
    const isBlocked = lane.first !== undefined && lane.callsInFlight > 0;
    this.stillMs = lane.first && (isStuck || !hasMoved) ? this.stillMs + TICK_MS : 0;
    return isBlocked && !hasMoved;
  }
}

export class Relief {
  private readonly stalls: Stall[] = [];
  private timer: Timer | undefined;
  private isRelieving = false;
  private hasUserLimit = false;
  /** The lanes that have stood still at each tick since the relief began. */
  private stalled: Stall[] = [];

  constructor(
    private readonly stores: Stores,
    private readonly limit: RecentLimit,
    private readonly transactions: Lane,
  ) {}

  /** The lane is stalled after it has stood still for `patienceMs`. */
  guard(lane: Lane, patienceMs: number): void {
    this.stalls.push(new Stall(lane, patienceMs));
  }

  /** Observes the lanes for as long as callers wait in them. */
  start(): void {
    this.timer ??= setInterval(() => this.tick(), TICK_MS).unref();
  }

  private tick(): void {
    const stalled = this.stalls.filter((stall) => stall.tick() && this.isDue(stall));
    if (this.isRelieving) {
      this.stalled = this.stalled.filter((stall) => stalled.includes(stall));
    } else if (stalled.length > 0) {
      this.stalled = stalled;
      void this.relieve();
    }
    if (this.stalls.some((stall) => stall.lane.first)) return;
    clearInterval(this.timer);
    this.timer = undefined;
  }

  /** More calls would not get past the user's limit either, which shows itself by a refusal. */
  private isDue({ stillMs, patienceMs }: Stall): boolean {
    if (this.limit.isRecent() || (this.hasUserLimit && stillMs < RECENT_MS)) return false;
    return stillMs >= patienceMs;
  }

  private async relieve(): Promise<void> {
    const { stores } = this;
    const old = stores.latest;
    if (!old?.isUsable || old.isCongested) return;
    if (stores.connections.size >= CONNECTIONS_MAX && !this.mayShare(old, this.stalled)) return;
    this.isRelieving = true;
    const isAnswered = await this.hasRead(old);
    // A store that has just resumed answers that question before the other calls.
    if (isAnswered) await sleep(TICK_MS);
    const stalled = this.stalled.filter((stall) => !stall.hasMoved && this.isDue(stall));
    if (isAnswered && stalled.length > 0) await this.setAside(old, stalled);
    this.isRelieving = false;
  }

  private async setAside(old: Connection, stalled: Stall[]): Promise<void> {
    const hasRoom = this.mayShare(old, stalled) || (await this.replace(old));
    for (const stall of stalled) {
      if (hasRoom) this.stores.connections.forEach((each) => each.setAside(stall.lane));
      else stall.stillMs = 0;
    }
    this.stores.wake();
  }

  private mayShare(connection: Connection, stalled: Stall[]): boolean {
    if (!connection.isUsable || stalled.some((it) => it.lane !== this.transactions)) return false;
    const { unansweredCount, transactions } = connection;
    return unansweredCount <= ROOMY_CALLS_MAX && transactions.size <= ROOMY_TRANSACTIONS_MAX;
  }

  /**
   * Returns whether the store has read as many calls of a connection as it will. If the calls are
   * still on their way, another connection would not help.
   */
  private async hasRead(connection: Connection): Promise<boolean> {
    if (connection.unansweredCount >= CONNECTION_CALLS_MAX) return true;
    const asked = connection.request(pinionIdentity, {});
    const identity = await within(this.stores.failoverAfterMs, asked);
    if (!identity || "reason" in identity) return false;
    this.hasUserLimit = identity.callsPerSecond > 0n || identity.bytesPerSecond > 0n;
    return true;
  }

  /** Returns whether later calls have got a new connection. */
  private async replace(old: Connection): Promise<boolean> {
    const { stores } = this;
    const isNeeded = (): boolean => stores.latest === old && old.isUsable;
    const search = new Search(stores, { needsProbe: false, isNeeded });
    const connection = await search.among([old.endpoint]);
    search.end(connection);
    if (connection) stores.moveTo(connection);
    return connection !== undefined;
  }
}

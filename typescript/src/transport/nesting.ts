/**
 * The function of a transaction may wait for an inner transaction. If outer ones hold all places of
 * the lane, none of them can end. So when the lane stands still, inner ones begin beyond its bound.
 *
 * The client cannot see which are inner ones: `AsyncLocalStorage` would slow down all promises of
 * the process. It judges by time. An outer transaction is idle, and its inner one has arrived after
 * its latest answer. A wrong guess only lets a transaction begin early.
 */

import type { Connection } from "./connection";
import type { Hosted } from "./hosted";
import type { Lane } from "./lane";
import { setTimeout, type Timer } from "./timers";

/** The lane stands still if no transaction has ended for so long. */
const STANDSTILL_MS = 20;
/** A store takes 1,024 open transactions from a connection. */
const OPEN_MAX = 1000;
/** A standstill takes this share of the free places, and leaves the rest to deeper nesting. */
const FREE_SHARE = 1 / 3;
/** How long the next guess waits for a transaction that has just begun to become idle. */
const SETTLING_MS_MAX = 1000;

export class Nesting {
  /** The transactions that have a place. */
  readonly open = new Set<Hosted>();
  private guessed: Hosted[] = [];
  private hasMoved = true;
  private isCheckDue = false;
  private timer: Timer | undefined;

  /** All waiters of the lane are transactions. */
  constructor(
    private readonly lane: Lane,
    private readonly wake: () => void,
  ) {}

  noteEnd(transaction: Hosted): void {
    this.open.delete(transaction);
    this.hasMoved = true;
  }

  /** Begins inner transactions after a standstill. The lane has waiters, and no room. */
  send(connection: Connection, time: number): void {
    if (this.timer) return;
    const standsStill = this.isCheckDue && !this.hasMoved;
    this.hasMoved = false;
    this.timer = setTimeout(this.onTimer, STANDSTILL_MS).unref();
    const countMax = Math.ceil((OPEN_MAX - this.open.size) * FREE_SHARE);
    if (!standsStill || countMax <= 0 || this.isSettling(time)) return;
    this.guessed = this.guessInner(time).slice(0, countMax);
    for (const inner of this.guessed) {
      this.lane.remove(inner);
      inner.send(connection, time);
    }
  }

  /** The latest guesses may be about to begin inner transactions, which must come first. */
  private isSettling(time: number): boolean {
    return this.guessed.some(
      (it) => this.open.has(it) && !isIdle(it, time) && time - it.begunAt < SETTLING_MS_MAX,
    );
  }

  /** Returns at most one waiter for each idle transaction. The deepest come first. */
  private guessInner(time: number): Hosted[] {
    const idle = [...this.open].filter((it) => isIdle(it, time));
    idle.sort((left, right) => right.answeredAt - left.answeredAt);
    const guessed: Hosted[] = [];
    // The waiters that have arrived after the answer of `outer`, with the earliest on top.
    const later: Hosted[] = [];
    let waiter = this.lane.last as Hosted | undefined;
    for (const outer of idle) {
      while (waiter && waiter.queuedAt >= outer.answeredAt) {
        later.push(waiter);
        waiter = waiter.previous as Hosted | undefined;
      }
      // The function may have read again while its inner transaction waited.
      if (later.length === 0 && waiter && waiter.queuedAt >= outer.begunAt) {
        later.push(waiter);
        waiter = waiter.previous as Hosted | undefined;
      }
      const inner = later.pop();
      if (inner) guessed.push(inner);
    }
    return guessed;
  }

  private readonly onTimer = (): void => {
    this.timer = undefined;
    this.isCheckDue = this.lane.first !== undefined;
    if (this.isCheckDue) this.wake();
    else this.guessed = [];
  };
}

function isIdle(transaction: Hosted, time: number): boolean {
  return transaction.pendingSince === undefined && time - transaction.answeredAt >= STANDSTILL_MS;
}

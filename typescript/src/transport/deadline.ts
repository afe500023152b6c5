import { performance } from "node:perf_hooks";

import type { Cluster } from "./cluster";

const PAUSE_MS_MIN = 4;
const PAUSE_MS_MAX = 250;
/** A store may ask for a longer pause, but its user's limit may be raised meanwhile. */
const RETRY_AFTER_MS_MAX = 1000;
/** A try with less time would probably turn a definite refusal into an unknown outcome. */
const TRY_MS_MIN = 50;
/** Sinon's fake timers replace `now` in the object `performance`, but not in its prototype. */
const REAL = Object.getPrototypeOf(performance) as typeof performance;

/** The monotonic clock of all deadlines, in milliseconds. */
export const now: () => number = REAL.now.bind(performance);

/** The time, the signal and the cluster that all tries of a call or a transaction share. */
export class Deadline {
  readonly end: number;
  /** No try goes to another cluster than this. The first successful answer sets it. */
  cluster: Cluster | undefined = undefined;
  private pauseMs = PAUSE_MS_MIN;

  /** A wait in the background does not keep the process alive. */
  constructor(
    readonly timeoutMs: number,
    readonly signal: AbortSignal | undefined = undefined,
    readonly isBackground = false,
  ) {
    this.end = now() + timeoutMs;
  }

  /** Binds it to the cluster of earlier calls, if there were any. */
  bind(cluster: Cluster | undefined): this {
    this.cluster ??= cluster;
    return this;
  }

  leftMs(): number {
    return this.end - now();
  }

  /** Whether no pause has been made. */
  get isFirstTry(): boolean {
    return this.pauseMs === PAUSE_MS_MIN;
  }

  /** Returns whether the next pause may leave no time for another try. */
  isNear(): boolean {
    return this.leftMs() < this.pauseMs + 2 * TRY_MS_MIN;
  }

  /** Returns the pause before the next try, or undefined if there is no time for one. */
  nextPauseMs(wishedMs = 0): number | undefined {
    const longestMs = Math.min(Math.max(this.pauseMs, 2 * wishedMs), PAUSE_MS_MAX);
    const ownMs = (longestMs * (1 + Math.random())) / 2;
    const pauseMs = Math.max(ownMs, Math.min(wishedMs, RETRY_AFTER_MS_MAX));
    this.pauseMs = Math.min(2 * this.pauseMs, PAUSE_MS_MAX);
    return this.leftMs() < pauseMs + TRY_MS_MIN ? undefined : pauseMs;
  }
}

/**
 * The pause of a key whose lock has too long a queue. During it, the client has no more
 * transactions at that key than the store has accepted, and refuses further ones by itself.
 */

import type { PinionError } from "../errors";
import { now } from "./deadline";

export const QUEUE_TOO_LONG = "queueTooLong";
const PAUSE_MS_MAX = 1000;
const PAUSED_KEYS_MAX = 1024;
/**
 * As at the store, a refusal takes one part in so many of the time left, up to a bound. That slows
 * a program which begins the next transaction at once.
 */
const DELAY_PART = 16;
const DELAY_MS_MAX = 100;

interface KeyPause {
  readonly refusal: PinionError;
  readonly bound: number;
  end: number;
  /** That of the refused transaction. */
  readonly timeoutMs: number;
}

/** A key is given as Latin-1 text. An `owner` is any object that stands for one transaction. */
export class KeyPauses {
  readonly paused = new Map<string, KeyPause>();
  /** The key that the first step of a transaction waits for or holds, and the count by key. */
  private readonly keys = new Map<object, string>();
  private readonly inFlight = new Map<string, number>();

  /** Returns the store's error if the key's pause holds a new transaction back. */
  refusal(key: string, timeoutMs: number): PinionError | undefined {
    const pause = this.paused.get(key);
    // A transaction with much more time may fit the queue.
    if (!pause || timeoutMs > 2 * pause.timeoutMs || now() >= pause.end) return undefined;
    return this.countAt(key) >= pause.bound ? pause.refusal : undefined;
  }

  enter(owner: object, key: string): void {
    this.keys.set(owner, key);
    this.inFlight.set(key, this.countAt(key) + 1);
  }

  /** This may be repeated. */
  leave(owner: object): void {
    const key = this.keys.get(owner);
    if (key === undefined) return;
    this.keys.delete(owner);
    const count = this.countAt(key) - 1;
    if (count > 0) this.inFlight.set(key, count);
    else this.inFlight.delete(key);
  }

  /** Pauses the key of the refusal. The refused transaction must have left. */
  noteRefusal(refusal: PinionError, timeoutMs: number): void {
    const { paused } = this;
    const key = refusal.key?.toString("latin1") ?? "";
    const time = now();
    paused.delete(key);
    if (paused.size >= PAUSED_KEYS_MAX) {
      for (const [other, { end }] of paused) if (time >= end) paused.delete(other);
    }
    if (paused.size >= PAUSED_KEYS_MAX) return;
    const end = time + (Math.min(timeoutMs, PAUSE_MS_MAX) * (1 + Math.random())) / 2;
    paused.set(key, { refusal, bound: this.countAt(key), end, timeoutMs });
  }

  private countAt(key: string): number {
    return this.inFlight.get(key) ?? 0;
  }
}

/** Returns the time after which a transaction that is held back fails. */
export function refusalDelayMs(leftMs: number): number {
  return Math.min(Math.max(leftMs, 0) / DELAY_PART, DELAY_MS_MAX);
}

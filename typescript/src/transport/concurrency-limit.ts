/**
 * An overloaded store refuses transactions, and each refusal costs it a part of a commit. So the
 * client then lets fewer transactions begin, and the excess fails in its own queue.
 */

import { now } from "./deadline";
import type { CallQueue } from "./call-queue";
import { clearTimeout, setTimeout, type Timer } from "./timers";

const SLOTS_MIN = 16;
/** A refusal takes its own slot, and this share of the free ones. */
const FREE_SHARE = 1 / 8;
/** The slots that a prompt transaction gives back. */
const SLOTS_FOR_END = 1 / 2;
/** All slots come back after this time without a refusal or a late answer. */
const WITHHELD_MS = 2000;
/** Late answers have other causes too, such as locks. They count only so long after a refusal. */
const REFUSAL_HOLDS_MS = 60_000;

/** How the store has answered the first call of a transaction. */
export type Welcome = "prompt" | "late" | "refused";

/** Sets the bound of the queue of a client's transactions. */
export class ConcurrencyLimit {
  private readonly boundMax: number;
  private refusedAt = -Infinity;
  private timer: Timer | undefined;

  constructor(
    private readonly queue: CallQueue,
    private readonly onCapacity: () => void,
  ) {
    this.boundMax = queue.callsInFlightMax;
  }

  /** Notes the end of a transaction, before it leaves the queue. */
  note(welcome: Welcome): void {
    const { queue } = this;
    const bound = queue.callsInFlightMax;
    if (bound === this.boundMax && welcome !== "refused") return;
    if (welcome === "prompt") {
      queue.callsInFlightMax = Math.min(bound + SLOTS_FOR_END, this.boundMax);
      return;
    }
    const free = Math.max(bound - queue.callsInFlight, 0);
    queue.callsInFlightMax = Math.max(bound - 1 - free * FREE_SHARE, SLOTS_MIN);
    const time = now();
    if (welcome === "refused") this.refusedAt = time;
    if (time - this.refusedAt >= REFUSAL_HOLDS_MS) return;
    clearTimeout(this.timer);
    this.timer = setTimeout(this.giveAllBack, WITHHELD_MS).unref();
  }

  private readonly giveAllBack = (): void => {
    this.queue.callsInFlightMax = this.boundMax;
    this.onCapacity();
  };
}

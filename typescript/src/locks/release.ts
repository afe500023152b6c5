/**
 * Frees a lock whose lease is shared. No expiry would do that, so each step is repeated in the
 * background until it succeeds or the client is closed.
 */

import type { Context } from "../context";
import { StoreError, UndeterminedError } from "../errors";
import { Deadline } from "../transport/deadline";
import { isTransient } from "./patience";

const PAUSE_MS = 200;
/** The steps of many lost locks must not delay other calls. */
const RUNNING_MAX = 16;

type Step = (deadline: Deadline) => Promise<unknown>;

/** The steps that have yet to succeed. */
export class Releases {
  private readonly due = new Set<Step>();
  private runningCount = 0;

  constructor(private readonly context: Context) {}

  persist(step: Step): void {
    this.due.add(step);
    if (this.runningCount >= RUNNING_MAX) return;
    // The loop fails only when the client is closed.
    this.run().catch(() => this.due.clear());
  }

  private async run(): Promise<void> {
    this.runningCount++;
    try {
      // The iteration also meets the steps that are added meanwhile.
      for (const step of this.due) {
        this.due.delete(step);
        if (await this.settles(step)) continue;
        await this.context.dispatcher.pause(PAUSE_MS, new Deadline(PAUSE_MS, undefined, true));
        this.due.add(step);
      }
    } finally {
      this.runningCount--;
    }
  }

  /** Returns whether another try would be useless. */
  private async settles(step: Step): Promise<boolean> {
    try {
      await step(new Deadline(this.context.timeoutMs, undefined, true));
      return true;
    } catch (error) {
      return !mayPass(error);
    }
  }
}

function mayPass(error: unknown): boolean {
  if (isTransient(error) || error instanceof UndeterminedError) return true;
  // A failure of a store, such as a full disk, may pass too.
  return error instanceof StoreError && error.kind !== "tooOld" && error.kind !== "clusterNotMatch";
}

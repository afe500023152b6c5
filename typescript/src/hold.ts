/** The holds that keep snapshots readable beyond the retention. */

import { randomBytes } from "node:crypto";

import { ClosedError, PinionError } from "./errors";
import { txnHold } from "./generated/codec";
import { Question } from "./question";
import { plan } from "./transport/call";
import type { Cluster } from "./transport/cluster";
import { Deadline } from "./transport/deadline";
import type { Dispatcher } from "./transport/dispatcher";
import { clearTimeout, setTimeout, type Timer } from "./transport/timers";

/** The pause after a renewal that has failed. */
const RETRY_MS = 500;
/** The time for a renewal. A hold lasts longer than this without one. */
const RENEWAL_MS = 10_000;

const HOLD = plan(txnHold, "read", (answer) => answer.held, true);

/** A timer renews it until it is released, its snapshot is too old, or its client is closed. */
export class Hold {
  private readonly id = randomBytes(8).readBigUInt64LE();
  private readonly released = new AbortController();
  private cluster: Cluster | undefined;
  private timer: Timer | undefined;

  /** A `readTs` of 0 stands for now, until the hold is taken. */
  constructor(
    private readonly dispatcher: Dispatcher,
    public readTs: bigint,
  ) {}

  async take(deadline: Deadline): Promise<void> {
    this.renewAfter(await this.send(deadline, false));
  }

  async release(deadline: Deadline): Promise<void> {
    if (this.released.signal.aborted) return;
    this.released.abort();
    clearTimeout(this.timer);
    await this.send(deadline, true);
  }

  private renewAfter(pauseMs: number): void {
    if (this.released.signal.aborted) return;
    this.timer = setTimeout(() => void this.renew(), Math.max(pauseMs, RETRY_MS)).unref();
  }

  private async renew(): Promise<void> {
    try {
      await this.take(new Deadline(RENEWAL_MS, this.released.signal, true));
    } catch (error) {
      const isTooOld = error instanceof PinionError && error.kind === "tooOld";
      // Even a hold that has ended can be taken again while its snapshot is kept.
      if (!isTooOld && !(error instanceof ClosedError)) this.renewAfter(RETRY_MS);
    }
  }

  /** Returns the milliseconds until the next renewal. */
  private async send(deadline: Deadline, release: boolean): Promise<number> {
    const request = { id: this.id, readTs: this.readTs, release };
    const question = new Question(this.dispatcher, HOLD, request);
    const held = await question.ask(deadline.bind(this.cluster));
    this.readTs = held.readTs;
    this.cluster = deadline.cluster;
    return held.renewAfterMs;
  }
}

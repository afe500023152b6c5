/**
 * A client's half of load shedding: the pause that an overloaded store asks for.
 *
 * During a pause the client has no more work in flight than it had at the refusal, and the place of
 * each refused call stays empty. So admitted work still makes room for new work, and the store
 * stays busy without refusing more. Work is a transaction or an atomic write.
 */

import type { PinionError } from "../errors";
import type { CallQueue, Queued } from "./call-queue";
import type { Deadline } from "./deadline";
import { type Endpoint, isSameEndpoint } from "./endpoints";
import { clearTimeout, setTimeout, type Timer } from "./timers";

/** A retry may have less time than the short pause of a store that finds no leader. */
const RETRY_PAUSE_MS_MIN = 150;
/** Node fires a longer timer at once. */
const TIMER_MS_MAX = 2 ** 31 - 1;

const overloads = new WeakSet<PinionError>();

/** A connection, of which a pause needs only the store. */
interface Store {
  readonly endpoint: Endpoint;
}

interface Pause {
  readonly refusal: PinionError;
  readonly lengthMs: number;
  readonly timer: Timer;
  bound: number;
  /** The work that waits for the end, in the order of its arrival. */
  readonly held: Map<Place, readonly [CallQueue, Queued]>;
}

/** Returns whether an overloaded store has refused work, which the client does not try again. */
export function isOverload(error: PinionError): boolean {
  return overloads.has(error);
}

/** Counts a client's work in flight, and holds new work back during a pause. */
export class Pauses {
  inFlight = 0;
  running: Pause | undefined;
  private store: Store | undefined;

  constructor(private readonly enqueue: (queue: CallQueue, call: Queued) => void) {}

  /** Notes the connection for new calls. A move to another store ends the pause. */
  noteStore(store: Store | undefined): void {
    if (store === this.store) return;
    if (!this.isAt(store)) this.end();
    this.store = store;
  }

  noteRefusal(refusal: PinionError, store: Store | undefined): void {
    if (!this.isAt(store)) return;
    const lengthMs = refusal.retryAfterMs ?? 0;
    this.running ??= {
      refusal,
      lengthMs,
      // The work that waits keeps the process alive.
      timer: setTimeout(() => this.end(), Math.min(lengthMs, TIMER_MS_MAX)).unref(),
      bound: this.inFlight,
      held: new Map(),
    };
    this.running.bound = Math.max(this.running.bound - 1, 0);
  }

  /**
   * Fails the work that has less time left than the pause was long. All work that has gathered in a
   * pause would otherwise be sent at its end, and be refused.
   */
  end(): void {
    const pause = this.running;
    if (!pause) return;
    this.running = undefined;
    clearTimeout(pause.timer);
    for (const [queue, call] of pause.held.values()) {
      if (call.deadline.leftMs() >= pause.lengthMs) this.enqueue(queue, call);
      else call.stop(pause.refusal);
    }
  }

  private isAt(store: Store | undefined): boolean {
    return !!store && !!this.store && isSameEndpoint(store.endpoint, this.store.endpoint);
  }
}

/** One transaction at a store, or one atomic write. */
export class Place {
  private isInFlight = false;
  /** A store that refuses the latest try for overload asks for at least this pause. */
  private pauseMsMin = Infinity;

  /** A retry is not `isNew`, nor is work for which an outer transaction waits. */
  constructor(
    private readonly pauses: Pauses,
    private readonly isNew: boolean,
  ) {}

  /** The refusal whose pause holds the work back now. */
  get heldBy(): PinionError | undefined {
    const pause = this.pauses.running;
    return pause?.held.has(this) ? pause.refusal : undefined;
  }

  /** Counts the work as in flight, or else takes it out of its queue until the pause ends. */
  tryEnter(call: Queued, queue: CallQueue): boolean {
    if (this.isInFlight) return true;
    const { pauses } = this;
    if (this.isNew && pauses.running && pauses.inFlight >= pauses.running.bound) {
      queue.remove(call);
      pauses.running.held.set(this, [queue, call]);
      return false;
    }
    this.isInFlight = true;
    pauses.inFlight++;
    return true;
  }

  /** Notes the time that the store gives a try. */
  noteTimeout(timeoutMs: number, deadline: Deadline): void {
    this.pauseMsMin = deadline.isFirstTry ? timeoutMs : Math.max(timeoutMs, RETRY_PAUSE_MS_MIN);
  }

  /** Marks the error of an overloaded store, and starts or tightens the pause. */
  noteError(error: PinionError, store: Store | undefined): void {
    if (error.kind !== "serverBusy" || error.code !== undefined) return;
    if ((error.retryAfterMs ?? 0) < this.pauseMsMin) return;
    overloads.add(error);
    // Each call that is pipelined on a transaction gets its refusal.
    if (this.isInFlight) this.pauses.noteRefusal(error, store);
    this.leave();
  }

  /** This may be repeated. */
  leave(): void {
    if (this.isInFlight) this.pauses.inFlight--;
    else this.pauses.running?.held.delete(this);
    this.isInFlight = false;
  }
}

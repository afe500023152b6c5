/**
 * A client's half of load shedding: the pause that an overloaded store asks for.
 *
 * During a pause the client has no more work in flight than it had at the refusal, and the place of
 * each refused call stays empty. So admitted work still makes room for new work, and the store
 * stays busy without refusing more. After the pause the bound doubles step by step, or the client
 * would flood the store until the next refusal. Work is a transaction or an atomic write.
 */

import type { PinionError } from "../errors";
import type { CallQueue, Queued } from "./call-queue";
import { type Deadline, now } from "./deadline";
import { type Endpoint, isSameEndpoint } from "./endpoints";
import { clearTimeout, setTimeout, type Timer } from "./timers";

/** A retry may have less time than the short pause of a store that finds no leader. */
const RETRY_PAUSE_MS_MIN = 150;
/** After a pause, its bound rises in so many steps within the pause's length, and then ends. */
const STEPS = 8;
/** Work may be held back for one part in so many of its timeout. */
const HELD_PART = 4;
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
  end: number;
  bound: number;
}

interface Held {
  readonly queue: CallQueue;
  readonly call: Queued;
  readonly refusal: PinionError;
  readonly timer: Timer;
}

/** Returns whether an overloaded store has refused work, which the client does not try again. */
export function isOverload(error: PinionError): boolean {
  return overloads.has(error);
}

/** Counts a client's work in flight, and holds new work back during a pause. */
export class Pauses {
  inFlight = 0;
  latest: Pause | undefined;
  /** The work that waits for the bound to rise, in the order of its arrival. */
  readonly held = new Map<Place, Held>();
  private store: Store | undefined;

  constructor(private readonly enqueue: (queue: CallQueue, call: Queued) => void) {}

  /** Returns the bound, which is infinite once it is gone, and when it rises. */
  boundAt(time: number): [bound: number, risesAt: number] {
    if (!this.latest) return [Infinity, time];
    const { bound, end, lengthMs } = this.latest;
    if (time < end) return [bound, end];
    if (time >= end + lengthMs) return [Infinity, time];
    const step = Math.floor(((time - end) * STEPS) / lengthMs);
    return [(bound + 1) * 2 ** step, end + ((step + 1) * lengthMs) / STEPS];
  }

  /** Notes the connection for new calls. A move to another store ends the pause. */
  noteStore(store: Store | undefined): void {
    if (store === this.store) return;
    if (!this.isAt(store)) this.end();
    this.store = store;
  }

  noteRefusal(refusal: PinionError, store: Store | undefined): void {
    if (!this.isAt(store)) return;
    const lengthMs = refusal.retryAfterMs ?? 0;
    const time = now();
    const bound = Math.max(Math.min(this.boundAt(time)[0], this.inFlight) - 1, 0);
    this.latest = { refusal, lengthMs, end: time + lengthMs, bound };
  }

  /** The refusal of work that times out during a pause is probably on its way. */
  noteEnd(deadline: Deadline): void {
    const pause = this.latest;
    if (!pause || pause.bound === 0) return;
    const time = now();
    if (deadline.end <= time && time < pause.end) pause.bound--;
  }

  /**
   * Takes new work out of its queue if the bound is reached, and returns whether it has. The work
   * fails unless the bound rises early in its time. Work that is sent late would only be refused.
   */
  holds(place: Place, call: Queued, queue: CallQueue): boolean {
    if (!this.latest) return false;
    const { refusal } = this.latest;
    const time = now();
    const [bound, risesAt] = this.boundAt(time);
    if (bound === Infinity) this.latest = undefined;
    if (this.inFlight < bound) return false;
    const { end, timeoutMs } = call.deadline;
    const latestAt = end - timeoutMs + timeoutMs / HELD_PART;
    const onDue = (): void => {
      this.held.delete(place);
      if (risesAt <= latestAt) this.enqueue(queue, call);
      else call.stop(refusal);
    };
    const waitMs = Math.ceil(Math.max(Math.min(risesAt, latestAt) - time, 0));
    // The work's own deadline keeps the process alive.
    const timer = setTimeout(onDue, Math.min(waitMs, TIMER_MS_MAX)).unref();
    queue.remove(call);
    this.held.set(place, { queue, call, refusal, timer });
    return true;
  }

  forget(place: Place): void {
    const held = this.held.get(place);
    if (!held) return;
    clearTimeout(held.timer);
    this.held.delete(place);
  }

  end(): void {
    this.latest = undefined;
    for (const [place, { queue, call }] of this.held) {
      this.forget(place);
      this.enqueue(queue, call);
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
    return this.pauses.held.get(this)?.refusal;
  }

  /** Counts the work as in flight, unless a pause takes it out of its queue. */
  tryEnter(call: Queued, queue: CallQueue): boolean {
    if (this.isInFlight) return true;
    const { pauses } = this;
    if (this.isNew && pauses.holds(this, call, queue)) return false;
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

  /** This may be repeated. Work that may have timed out gives its deadline. */
  leave(deadline?: Deadline): void {
    const { pauses } = this;
    if (!this.isInFlight) {
      pauses.forget(this);
      return;
    }
    this.isInFlight = false;
    pauses.inFlight--;
    if (deadline) pauses.noteEnd(deadline);
  }
}

import type { PinionError } from "../errors";
import type { Target } from "../wire/rpc";
import type { Connection } from "./connection";
import type { Deadline } from "./deadline";
import type { Pace } from "./pace";
import type { Place } from "./pause";

const BYTES_IN_FLIGHT_MAX = 16 << 20;
/** A call that ends so near to its deadline was probably stuck until then. */
const LATE_MS = 250;
/** The counts wrap around, and so stay small integers to V8. */
const COUNT_MASK = 2 ** 30 - 1;

/** What waits in a queue. */
export interface Queued {
  /** These two belong to the queue. */
  previous: Queued | undefined;
  next: Queued | undefined;
  readonly deadline: Deadline;
  /** Why the store has refused its latest try. */
  readonly refusal?: PinionError | undefined;
  /** A transaction and an atomic write have one. */
  readonly place?: Place | undefined;
  /** Encodes the call, or fails it. The queue has removed it. */
  send(connection: Connection, time: number): void;
  /** Fails the call, and removes it from the queue. */
  stop(error: PinionError): void;
}

/** Where the calls of a transaction go. It has no connection until that has begun. */
export interface Pin {
  readonly place?: Place;
  connection?: Connection;
  target?: Target;
}

/**
 * Calls that are sent in order, with a bound on those in flight. Each kind of call has its own
 * queue, so that calls which wait at the store do not hold up those that would end their wait.
 */
export class CallQueue {
  first: Queued | undefined;
  last: Queued | undefined;
  /** Once this is set, no call of the queue is sent. */
  failure: PinionError | undefined;
  /** No call is sent meanwhile, for example while a transaction's writes wait for memory. */
  isPaused = false;
  callsInFlight = 0;
  /** The calls that are in flight, but take no slot. */
  asideCount = 0;
  /** How many calls have left their slots, and how many of those aside have ended in time. */
  endedCount = 0;
  asideEndedCount = 0;
  protected bytesInFlight = 0;

  /** The calls of a queue with a pin are never retried. With a pace, late calls give way. */
  constructor(
    readonly callsInFlightMax: number,
    readonly pin?: Pin,
    private readonly pace?: Pace,
  ) {}

  get hasCapacity(): boolean {
    if (this.isPaused) return false;
    return this.callsInFlight < this.callsInFlightMax && this.bytesInFlight < BYTES_IN_FLIGHT_MAX;
  }

  /** Returns whether the first call should take its turn. */
  passes(call: Queued, time: number): boolean {
    const newestEnd = (this.last ?? call).deadline.end;
    return this.pace?.pass(time, call.deadline.end, newestEnd, this.callsInFlight) ?? true;
  }

  /** Hears of the end of each try that was sent, unless that was set aside. */
  noteTryEnd?(call: Queued, isDone: boolean): void;

  push(call: Queued): void {
    if (!this.first) this.pace?.reset();
    call.previous = this.last;
    if (this.last) this.last.next = call;
    else this.first = call;
    this.last = call;
  }

  /** Does nothing if the call does not wait in the queue. */
  remove(call: Queued): void {
    const { previous, next } = call;
    if (!previous && this.first !== call) return;
    if (previous) previous.next = next;
    else this.first = next;
    if (next) next.previous = previous;
    else this.last = previous;
    call.previous = undefined;
    call.next = undefined;
  }

  /** Fails the calls that wait now. */
  refuse(error: PinionError): void {
    while (this.first) this.first.stop(error);
  }

  /** Fails the calls that wait, and all later ones. */
  close(error: PinionError): void {
    this.failure ??= error;
    this.refuse(this.failure);
  }

  occupy(bytes: number): void {
    this.callsInFlight++;
    this.bytesInFlight += bytes;
  }

  vacate(bytes: number): void {
    this.callsInFlight--;
    this.bytesInFlight -= bytes;
    this.endedCount = (this.endedCount + 1) & COUNT_MASK;
  }

  /** Frees the slot of a call that stays in flight. `endAside` must follow. */
  setAside(bytes: number): void {
    this.callsInFlight--;
    this.bytesInFlight -= bytes;
    this.asideCount++;
  }

  endAside(deadline: Deadline | undefined): void {
    this.asideCount--;
    if (deadline && deadline.leftMs() > LATE_MS) this.asideEndedCount++;
  }
}

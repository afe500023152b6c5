/**
 * The capability of a transaction that a store runs, from the wait for a slot until its release.
 *
 * Its calls are pipelined on `begin`, whose question stays in use until the release. The release
 * also comes with the transaction's deadline or signal, so a function that hangs keeps no locks.
 */

import { ClosedError, type PinionError, TimedOutError } from "../errors";
import { transactionRollback, txnBegin, type TxnBeginRequest } from "../generated/codec";
import type { Init } from "../wire/writer";
import { GRACE_MS, refusedCapability, unsentError } from "./call";
import { leftError } from "./cluster";
import type { Asker, Connection, Occupant } from "./connection";
import type { Deadline } from "./deadline";
import type { Dispatcher } from "./dispatcher";
import { SMALL_BYTES_MAX } from "./memory-budget";
import { CallQueue, type Pin, type Queued } from "./call-queue";
import { Place } from "./pause";
import type { Waiter } from "./schedule";

const CALLS_MAX = 64;
/** The store's limit for a transaction's life. */
export const TIMEOUT_MS_MAX = 600_000;
const AGE_US_MAX = 2 ** 32 - 1;

const IGNORE: Asker = {
  keepsQuestion: false,
  onResults: () => undefined,
  onException: () => undefined,
};

export class ServerTxn implements Waiter, Queued, Asker, Occupant {
  readonly keepsQuestion = true;
  dueAt = 0;
  heapIndex = -1;
  previous: Queued | undefined = undefined;
  next: Queued | undefined = undefined;
  readonly place: Place;
  private readonly pin: Pin;
  /** The queue of all the transaction's calls. */
  readonly queue: CallQueue;
  private mayHoldLocks = false;
  /** What the store counts for the writes of the present try. */
  private writtenBytes = 0;
  private state: "new" | "begun" | "released" = "new";
  private isAnswered = false;
  private isAside = false;
  /** The queue in which the transaction has its slot. */
  private readonly slots: CallQueue;

  /** `depth` is the number of transactions in which this one is nested. */
  constructor(
    private readonly dispatcher: Dispatcher,
    private readonly request: Init<TxnBeginRequest>,
    readonly deadline: Deadline,
    depth: number,
    readonly isRetry = false,
  ) {
    this.place = new Place(dispatcher.pauses, depth === 0 && !isRetry);
    this.pin = { place: this.place };
    this.queue = new CallQueue(CALLS_MAX, this.pin);
    this.slots = dispatcher.transactionsAt(depth);
  }

  /** Whether the store has the transaction. */
  get isOpen(): boolean {
    return this.state === "begun" && this.pin.connection?.end === undefined && !this.queue.failure;
  }

  /** Whether it has made no step yet. */
  get isNew(): boolean {
    return this.state === "new";
  }

  /** Begins the transaction unless that was done. */
  begin(): void {
    if (this.state !== "new") return;
    this.state = "begun";
    const { dispatcher } = this;
    // The transaction's calls get their own grace first.
    if (dispatcher.schedule.add(this, this.deadline.end + 2 * GRACE_MS)) {
      dispatcher.enqueue(this.slots, this);
    }
  }

  /** Holds back the queue's calls until the connection has so many more bytes free. */
  reserve(bytes: number): void {
    this.writtenBytes += bytes;
    if (this.writtenBytes <= SMALL_BYTES_MAX || this.state === "released") return;
    const { queue, writtenBytes, mayHoldLocks, deadline } = this;
    const budget = this.pin.connection?.memoryBudget;
    budget?.reserve(queue, writtenBytes, mayHoldLocks, deadline.isFirstTry);
  }

  noteWrite(): void {
    this.pin.connection?.memoryBudget.noteWrite(this.queue);
  }

  /** Notes that a call has succeeded. In a pessimistic transaction each read may have locked. */
  noteAnswer(hasLocked: boolean): void {
    if (hasLocked || this.request.pessimistic) this.mayHoldLocks = true;
  }

  /** Gives back the memory of a try that the store has ended. */
  endTry(): void {
    this.writtenBytes = 0;
    this.pin.connection?.memoryBudget.leave(this.queue);
  }

  /** Makes the store drop the transaction and free its locks. A commit runs to its end. */
  release(): void {
    this.stop(ENDED);
  }

  send(connection: Connection, time: number): void {
    const txn = connection.capabilities.get("Txn");
    if (time >= this.deadline.end || !txn) {
      this.stop(unsentError(this.dispatcher, this.queue));
      return;
    }
    if (this.deadline.cluster?.isLeft) {
      this.stop(leftError(this.deadline.cluster));
      return;
    }
    if ("reason" in txn) {
      this.stop(refusedCapability(connection, txn));
      return;
    }
    const timeoutMs = Math.min(Math.ceil(this.deadline.end - time), TIMEOUT_MS_MAX);
    this.place.noteTimeout(timeoutMs, this.deadline);
    this.pin.connection = connection;
    this.pin.target = { kind: "result", id: connection.nextQuestion };
    // A store admits a transaction with an age as a retry.
    const ageMs = time - this.deadline.end + this.deadline.timeoutMs;
    const ageUs = this.isRetry ? Math.min(Math.max(Math.ceil(ageMs * 1000), 1), AGE_US_MAX) : 0;
    connection.ask(this, txn, txnBegin, { ...this.request, timeoutMs, ageUs, signsOfLife: true });
    connection.addTransaction(this);
    this.slots.occupy(0);
    // The connection was not known when the first writes were queued.
    this.reserve(0);
    this.dispatcher.activate(this.queue);
  }

  setAside(queue?: CallQueue): void {
    if (this.isAside || (queue && queue !== this.slots)) return;
    this.isAside = true;
    this.slots.setAside(0);
  }

  evacuate(error: PinionError): void {
    this.stop(error);
  }

  onResults(): void {
    this.isAnswered = true;
    if (this.state === "released") this.finish();
  }

  /** The store gives the exception to the pipelined calls too. */
  onException(): void {
    this.onResults();
  }

  onDue(): void {
    this.stop(this.place.heldBy ?? new TimedOutError("the transaction's deadline has passed"));
  }

  stop(error: PinionError): void {
    if (this.state === "released") return;
    this.state = "released";
    const { dispatcher } = this;
    dispatcher.schedule.remove(this);
    this.place.leave(this.deadline);
    dispatcher.keyPauses.leave(this);
    this.slots.remove(this);
    this.queue.close(error);
    const { connection, target } = this.pin;
    if (!connection || !target) return;
    // Unanswered calls keep the transaction alive, and one may be waiting for a lock.
    if (this.queue.callsInFlight > 0 && !connection.end) {
      connection.ask(IGNORE, target, transactionRollback, {});
      dispatcher.wake();
    }
    if (this.isAnswered) this.finish();
    this.endTry();
    connection.removeTransaction(this);
    if (this.isAside) this.slots.endAside(this.deadline);
    else dispatcher.vacate(this.slots, 0);
  }

  private finish(): void {
    const { connection, target } = this.pin;
    if (target) connection?.finish(target.id);
  }
}

/** It never reaches a caller who awaits all calls, so one object serves all transactions. */
const ENDED = new ClosedError("the transaction has ended");

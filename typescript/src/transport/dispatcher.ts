/**
 * Sends the calls of one client. At the end of each iteration of the event loop it encodes those
 * that have capacity in their queues, and gives each connection one write.
 */

import { type PinionError, TimedOutError, UnavailableError } from "../errors";
import { type Notice, Notices } from "../notices";
import type { Connection } from "./connection";
import type { Credentials } from "./credentials";
import { type Deadline, now } from "./deadline";
import { Discovery } from "./discovery";
import { CallQueue, type Queued } from "./call-queue";
import { RecentLimit, UNSENT } from "./rate-limit";
import { KeyPauses } from "./key-pauses";
import { LargeWrites } from "./large-writes";
import { Pace } from "./pace";
import { Pauses } from "./pause";
import { Relief } from "./relief";
import { Schedule, type Waiter } from "./schedule";
import { SmallWrites } from "./small-writes";
import { Spare } from "./spare";
import { Failback } from "./failback";
import { Stores, type StoresOwner } from "./failover";
import { setImmediate } from "./timers";

// A store stops reading from a connection that has 1,024 calls in flight.
const CALLS_MAX = 512;
const ATOMIC_WRITES_MAX = 256;
const TRANSACTIONS_MAX = 256;
/** A store refuses further open transactions of a connection. */
const CONNECTION_TRANSACTIONS_MAX = 1024;
const POLLS_MAX = 256;
const ACTIVE_POLLS_MAX = 64;
const QUESTIONS_MAX = 128;
const RENEWALS_MAX = 32;
const LOCK_WAITS_MAX = 128;
/** All queues together may have so many calls on a connection, which leaves slots for probes. */
const SHARED_CALLS_MAX = 784;
/** A queue has so many slots whatever the others take. */
const OWN_CALLS_MIN = 16;
/** How long a queue must stand still until it is stalled. Polls and large writes take longer. */
const STALL_MS = 250;
const LONG_STALL_MS = 2000;

/** The options of a client that concern its choice of a store. */
export interface Routing {
  readonly discover?: boolean | undefined;
  readonly clusterId?: bigint | undefined;
  /** Whether the client goes on with a cluster that has replaced its own. */
  readonly follows?: boolean | undefined;
  readonly onNotice?: ((notice: Notice) => unknown) | undefined;
}

export class Dispatcher implements StoresOwner {
  readonly schedule = new Schedule();
  readonly limit = new RecentLimit();
  readonly notices: Notices;
  readonly stores: Stores;
  readonly spare: Spare;
  readonly queues = {
    calls: new CallQueue(CALLS_MAX, undefined, new Pace()),
    atomicWrites: new CallQueue(ATOMIC_WRITES_MAX, undefined, new Pace()),
    smallWrites: new SmallWrites(CALLS_MAX, () => this.wake()),
    largeWrites: new LargeWrites(() => this.wake()),
    transactions: new CallQueue(TRANSACTIONS_MAX, undefined, new Pace()),
    polls: new CallQueue(POLLS_MAX),
    activePolls: new CallQueue(ACTIVE_POLLS_MAX),
    questions: new CallQueue(QUESTIONS_MAX),
    renewals: new CallQueue(RENEWALS_MAX),
    /** Only this queue uses the spare connection. */
    spareRenewals: new CallQueue(RENEWALS_MAX),
    lockWaits: new CallQueue(LOCK_WAITS_MAX),
  };
  readonly pauses = new Pauses((queue, call) => this.enqueue(queue, call));
  readonly keyPauses = new KeyPauses();

  /** The queues of transactions, by the depth of their nesting. */
  private readonly transactions = [this.queues.transactions];
  private readonly failback: Failback;
  private readonly discovery: Discovery | undefined;
  private readonly relief: Relief;
  /** The queues in which calls may be waiting. */
  private readonly active = new Set<CallQueue>();
  private isAwake = false;
  /** Whether a queue waits for a slot that another queue has. */
  private isCrowded = false;

  constructor(
    addresses: string | readonly string[],
    credentials: Credentials,
    failoverAfterMs: number,
    timeoutMs: number,
    { discover = false, onNotice, ...choice }: Routing = {},
  ) {
    this.notices = new Notices(onNotice);
    this.stores = new Stores(this, addresses, credentials, failoverAfterMs, timeoutMs, choice);
    this.spare = new Spare(this.stores);
    this.failback = new Failback(this.stores, this.notices);
    if (discover) this.discovery = new Discovery(this.stores, () => this.failback.onLearned());
    this.relief = new Relief(this.stores, this.limit, this.transactions);
    const { calls, atomicWrites, transactions, questions, polls, activePolls, lockWaits } =
      this.queues;
    for (const queue of [calls, atomicWrites, transactions, questions]) {
      this.relief.guard(queue, STALL_MS);
    }
    for (const queue of [polls, activePolls, lockWaits, this.queues.largeWrites]) {
      this.relief.guard(queue, LONG_STALL_MS);
    }
  }

  /** Returns the queue of the transactions that are nested in so many others. */
  transactionsAt(depth: number): CallQueue {
    while (this.transactions.length <= depth) {
      const queue = new CallQueue(TRANSACTIONS_MAX, undefined, new Pace());
      this.relief.guard(queue, STALL_MS);
      this.transactions.push(queue);
    }
    return this.transactions[depth];
  }

  enqueue(queue: CallQueue, call: Queued): void {
    if (!queue.first) this.active.add(queue);
    queue.push(call);
    this.wake();
  }

  /** Serves a queue after all others. An iteration that is under way still serves it. */
  activate(queue: CallQueue): void {
    this.active.delete(queue);
    this.active.add(queue);
  }

  /** Tells the dispatcher that a call of the queue is in flight no more. */
  vacate(queue: CallQueue, bytes: number): void {
    queue.vacate(bytes);
    if (queue.first || this.isCrowded) this.wake();
  }

  /** Pauses before the next try. Returns false if there is no time for one. */
  async backOff(deadline: Deadline, after?: PinionError): Promise<boolean> {
    const pauseMs = deadline.nextPauseMs(after?.retryAfterMs);
    if (pauseMs === undefined) return false;
    await this.pause(pauseMs, deadline);
    return true;
  }

  /** Fails if the signal is aborted or the client closed. `onStart` gets a function to end it. */
  pause(pauseMs: number, deadline: Deadline, onStart?: (end: () => void) => void): Promise<void> {
    return new Promise((resolve, reject) => {
      const end = (error?: PinionError): void => {
        this.schedule.remove(pause);
        if (error) reject(error);
        else resolve();
      };
      const pause: Waiter = { deadline, dueAt: 0, heapIndex: -1, onDue: () => end(), stop: end };
      this.schedule.add(pause, now() + pauseMs);
      onStart?.(() => end());
    });
  }

  wake(): void {
    if (this.isAwake) return;
    this.isAwake = true;
    setImmediate(this.flush);
  }

  refuse(error: PinionError): void {
    for (const queue of [...Object.values(this.queues), ...this.transactions]) queue.refuse(error);
  }

  onFailover(left: Connection | undefined): void {
    this.failback.onFailover(left);
    if (!left) void this.discovery?.run();
  }

  close(): void {
    this.schedule.close();
    this.pauses.end();
    this.stores.close();
  }

  private readonly lateError = (): PinionError =>
    this.limit.unsentError() ?? new TimedOutError(UNSENT);

  private readonly flush = (): void => {
    const time = now();
    // This iteration sends what is released, so that needs no further one.
    this.queues.smallWrites.release(time, this.lateError);
    this.isAwake = false;
    this.pauses.noteStore(this.stores.latest);
    if (this.active.size > 0 && this.stores.needsPoll(time)) {
      this.wake();
      return;
    }
    if (time >= this.failback.dueAt && this.active.size > 0) void this.failback.run();
    this.isCrowded = false;
    const served: CallQueue[] = [];
    for (const queue of this.active) {
      const { first } = queue;
      if (first) this.send(queue, time);
      // A transaction that still waits for a slot activates its queue when it begins.
      if (!queue.first || (queue.pin && !queue.pin.connection)) this.active.delete(queue);
      else if (queue.first !== first) served.push(queue);
    }
    // These queues come last in the next iteration, so that large writes cannot starve the others.
    for (const queue of served) this.activate(queue);
    for (const connection of this.stores.connections) {
      if (connection.end) this.stores.connections.delete(connection);
      else connection.flush();
    }
  };

  private send(queue: CallQueue, time: number): void {
    const connection = this.connectionOf(queue);
    if (!connection) return;
    if (connection.end) {
      queue.close(new UnavailableError(`${connection.name}: ${connection.end.reason}`));
    }
    for (let call = queue.first; call && queue.hasCapacity; call = queue.first) {
      if (connection.isCongested) return;
      if (connection.unansweredCount >= SHARED_CALLS_MAX && !hasOwnSlot(queue)) {
        this.isCrowded = true;
        break;
      }
      const isFull = connection.transactions.size >= CONNECTION_TRANSACTIONS_MAX;
      if (isFull && this.transactions.includes(queue) && this.relief.outgrow(connection)) break;
      if (call.place && !call.place.tryEnter(call, queue)) continue;
      const passes = time >= call.deadline.end || queue.passes(call, time);
      queue.remove(call);
      if (passes) call.send(connection, time);
      else call.stop(call.refusal ?? this.lateError());
    }
    if (queue.first && !queue.pin) this.relief.start();
  }

  private connectionOf(queue: CallQueue): Connection | undefined {
    if (queue.pin) return queue.pin.connection;
    return queue === this.queues.spareRenewals ? this.spare.current() : this.stores.current();
  }
}

/** The calls of a transaction that has begun never wait for other queues. */
function hasOwnSlot(queue: CallQueue): boolean {
  return queue.pin !== undefined || queue.callsInFlight < OWN_CALLS_MIN;
}

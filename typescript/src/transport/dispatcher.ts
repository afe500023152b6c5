/**
 * Sends the calls of one client. At the end of each turn of the event loop it encodes those that
 * have room in their lanes, and gives each connection one write.
 */

import { type PinionError, TimedOutError, UnavailableError } from "../errors";
import { type Notice, Notices } from "../notices";
import type { Connection } from "./connection";
import type { Credentials } from "./credentials";
import { type Deadline, now } from "./deadline";
import { Discovery } from "./discovery";
import { Lane, type Queued } from "./call-queue";
import { RecentLimit, UNSENT } from "./rate-limit";
import { Pace } from "./pace";
import { Places } from "./concurrency-limit";
import { Relief } from "./relief";
import { Schedule, type Waiter } from "./schedule";
import { Spare } from "./spare";
import { Spreading } from "./failback";
import { Stores, type StoresOwner } from "./failover";
import { setImmediate } from "./timers";

// A store stops reading from a connection that has 1,024 calls in flight.
const CALLS_MAX = 512;
const ATOMIC_WRITES_MAX = 256;
const TRANSACTIONS_MAX = 256;
const POLLS_MAX = 256;
const ACTIVE_POLLS_MAX = 64;
const QUESTIONS_MAX = 128;
const RENEWALS_MAX = 32;
const LINES_MAX = 128;
/** All lanes together may have so many calls on a connection, which leaves room for probes. */
const SHARED_CALLS_MAX = 784;
/** A lane has so many places whatever the others take. */
const OWN_CALLS_MIN = 16;
/** How long a lane must stand still until it is stalled. Polls usually wait longer. */
const STALL_MS = 250;
const POLL_STALL_MS = 2000;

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
  readonly lanes = {
    calls: new Lane(CALLS_MAX, undefined, new Pace()),
    atomicWrites: new Lane(ATOMIC_WRITES_MAX, undefined, new Pace()),
    transactions: new Lane(TRANSACTIONS_MAX, undefined, new Pace()),
    polls: new Lane(POLLS_MAX),
    activePolls: new Lane(ACTIVE_POLLS_MAX),
    questions: new Lane(QUESTIONS_MAX),
    renewals: new Lane(RENEWALS_MAX),
    /** Only this lane uses the spare connection. */
    spareRenewals: new Lane(RENEWALS_MAX),
    lines: new Lane(LINES_MAX),
  };
  readonly places = new Places(this.lanes.transactions, () => this.wake());

  private readonly spreading: Spreading;
  private readonly discovery: Discovery | undefined;
  private readonly relief: Relief;
  /** The lanes in which calls may be waiting. */
  private readonly active = new Set<Lane>();
  private isAwake = false;
  /** Whether a lane waits for a place that another lane has. */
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
    this.spreading = new Spreading(this.stores, this.notices);
    if (discover) this.discovery = new Discovery(this.stores, () => this.spreading.onLearned());
    this.relief = new Relief(this.stores, this.limit, this.lanes.transactions);
    const { calls, atomicWrites, transactions, questions, polls, activePolls, lines } = this.lanes;
    for (const lane of [calls, atomicWrites, transactions, questions]) {
      this.relief.guard(lane, STALL_MS);
    }
    for (const lane of [polls, activePolls, lines]) this.relief.guard(lane, POLL_STALL_MS);
  }

  enqueue(lane: Lane, call: Queued): void {
    if (!lane.first) this.active.add(lane);
    lane.push(call);
    this.wake();
  }

  /** Serves a lane after all others. If a turn is under way, that turn still serves it. */
  activate(lane: Lane): void {
    this.active.delete(lane);
    this.active.add(lane);
  }

  /** Tells the dispatcher that a call of the lane is in flight no more. */
  vacate(lane: Lane, bytes: number): void {
    lane.vacate(bytes);
    if (lane.first || this.isCrowded) this.wake();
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
    for (const lane of Object.values(this.lanes)) lane.refuse(error);
  }

  onFailover(left: Connection | undefined): void {
    this.spreading.onFailover(left);
    if (!left) this.discovery?.start();
  }

  close(): void {
    this.discovery?.stop();
    this.schedule.close();
    this.stores.close();
  }

  private readonly flush = (): void => {
    this.isAwake = false;
    const time = now();
    if (this.active.size > 0 && this.stores.needsPoll(time)) {
      this.wake();
      return;
    }
    if (time >= this.spreading.dueAt && this.active.size > 0) void this.spreading.run();
    this.isCrowded = false;
    const served: Lane[] = [];
    for (const lane of this.active) {
      const { first } = lane;
      if (first) this.send(lane, time);
      // A transaction that still waits for its turn activates its lane when it begins.
      if (!lane.first || (lane.pin && !lane.pin.connection)) this.active.delete(lane);
      else if (lane.first !== first) served.push(lane);
    }
    // These lanes come last in the next turn, so that large writes cannot starve the others.
    for (const lane of served) this.activate(lane);
    for (const connection of this.stores.connections) {
      if (connection.end) this.stores.connections.delete(connection);
      else connection.flush();
    }
  };

  private send(lane: Lane, time: number): void {
    const connection = this.connectionOf(lane);
    if (!connection) return;
    if (connection.end) {
      lane.close(new UnavailableError(`${connection.name}: ${connection.end.reason}`));
    }
    for (let call = lane.first; call && lane.hasRoom; call = lane.first) {
      if (connection.isCongested) return;
      if (connection.unansweredCount >= SHARED_CALLS_MAX && !hasOwnPlace(lane)) {
        this.isCrowded = true;
        break;
      }
      const passes = time >= call.deadline.end || lane.passes(call, time);
      lane.remove(call);
      if (passes) call.send(connection, time);
      else call.stop(this.limit.unsentError() ?? new TimedOutError(UNSENT));
    }
    if (lane.first && !lane.pin) this.relief.start();
  }

  private connectionOf(lane: Lane): Connection | undefined {
    if (lane.pin) return lane.pin.connection;
    return lane === this.lanes.spareRenewals ? this.spare.current() : this.stores.current();
  }
}

/** The calls of a transaction that has begun never wait for other lanes. */
function hasOwnPlace(lane: Lane): boolean {
  return lane.pin !== undefined || lane.callsInFlight < OWN_CALLS_MIN;
}

/**
 * A client's part of the wait queues of locks. One loop asks the stores for all waiters of a lock.
 * It names only the earliest ones, so the cost of a call does not grow with their number.
 */

import type { Context } from "../context";
import { PinionError, ProtocolError } from "../errors";
import { type TxnLeaseRequest, txnLease } from "../generated/codec";
import { refuseForeignRequest, toState } from "../lease-calls";
import { Question } from "../question";
import { call, plan } from "../transport/call";
import { Deadline } from "../transport/deadline";
import type { Init } from "../wire/writer";
import { isTransient } from "./patience";

/** The store's limits. */
const NAMED_MAX = 16;
const WAIT_MS_MAX = 750;
/** The wait of a call that needs its answer at once. With 0 the call is a try. */
const WAIT_MS_MIN = 1;
/** The time for a call that waits. */
const WAITING_CALL_MS = 2000;
/** The share of the slots that waiting calls may take. Further locks pause between their calls. */
const WAITING_SHARE = 3 / 4;

/** Whether a waiter is first, or why a call could not tell. */
type Status = boolean | PinionError;

const STATUSES = plan(
  txnLease,
  "read",
  ({ leases }, { line }): Status[] => {
    const waiting = line?.waiting ?? [];
    // If the stores keep no queue, the earliest waiter of each client tries.
    if (leases.length === 0) return waiting.map((_, index) => index === 0);
    if (leases.length !== waiting.length) throw new ProtocolError("an answer lacks leases");
    return leases.map((lease) => {
      const state = toState(lease);
      return state instanceof PinionError ? state : lease.which === "alive" && lease.alive.first;
    });
  },
  true,
);
const ASK_QUEUE = { ...STATUSES, refuseForeign: refuseForeignRequest };

/** The locks for which a client has waiters. */
export class WaitQueues {
  private readonly byName = new Map<string, WaitQueue>();
  private waitingCallCount = 0;

  constructor(readonly context: Context) {}

  /** Lets a lease wait in the queue until its ticket leaves. */
  enter(name: Buffer, lease: bigint): Ticket {
    const text = name.toString("latin1");
    const known = this.byName.get(text);
    if (known) return known.enter(lease);
    const waitQueue = new WaitQueue(this, name, () => this.byName.delete(text));
    this.byName.set(text, waitQueue);
    const ticket = waitQueue.enter(lease);
    // The loop fails only when the client is closed, which the waiters notice by themselves.
    waitQueue.run().catch(() => undefined);
    return ticket;
  }

  /** Returns whether a lease is first among the waiters that have asked lately. */
  async tryToPass(name: Buffer, lease: bigint, deadline: Deadline): Promise<boolean> {
    const [status] = await this.ask(toRequest(name, [lease], [], 0), deadline);
    if (status instanceof PinionError) throw status;
    return status;
  }

  ask(request: Init<TxnLeaseRequest>, deadline: Deadline): Promise<Status[]> {
    const { dispatcher } = this.context;
    return new Question(dispatcher, ASK_QUEUE, request, dispatcher.queues.lockWaits).ask(deadline);
  }

  /**
   * Lets the store hold its answer until a waiter is first. Returns nothing if too many calls wait.
   * The call is not repeated, because its waiters may have left by then.
   */
  askAndWait(name: Buffer, waiting: bigint[]): Promise<Status[] | undefined> | undefined {
    const { dispatcher } = this.context;
    const queue = dispatcher.queues.lockWaits;
    if (this.waitingCallCount >= queue.callsInFlightMax * WAITING_SHARE) return undefined;
    this.waitingCallCount++;
    const request = toRequest(name, waiting, [], WAIT_MS_MAX);
    const deadline = new Deadline(WAITING_CALL_MS, undefined, true);
    return call(dispatcher, queue, ASK_QUEUE, request, deadline)
      .catch(() => undefined)
      .finally(() => this.waitingCallCount--);
  }
}

/** A lease's position in a queue. */
export class Ticket {
  /** It is undefined until a call has told. */
  private status: Status | undefined;
  private onNews: (() => void) | undefined;

  constructor(
    private readonly context: Context,
    readonly lease: bigint,
    readonly leave: () => void,
  ) {}

  /** Waits until the deadline to be first, and in any case for one answer. */
  async isFirst(deadline: Deadline): Promise<boolean> {
    for (;;) {
      const { status } = this;
      const leftMs = deadline.leftMs();
      const isLate = leftMs <= 0;
      if (status instanceof PinionError && (isLate || !isTransient(status))) throw status;
      if (status === true || (status === false && isLate)) return status;
      const pauseMs = isLate ? WAIT_MS_MAX : leftMs;
      await this.context.dispatcher.pause(pauseMs, deadline, (end) => (this.onNews = end));
    }
  }

  tell(status: Status): void {
    this.status = status;
    this.onNews?.();
  }
}

/** The client's waiters for one lock. */
class WaitQueue {
  /** In the order of their leases. */
  private readonly tickets: Ticket[] = [];
  /** Ends the present wait, because the earliest waiters are not those of the last call. */
  private onChange: (() => void) | undefined;

  constructor(
    private readonly waitQueues: WaitQueues,
    private readonly name: Buffer,
    private readonly onEnd: () => void,
  ) {}

  enter(lease: bigint): Ticket {
    const ticket: Ticket = new Ticket(this.waitQueues.context, lease, () => this.leave(ticket));
    let index = this.tickets.length;
    while (index > 0 && this.tickets[index - 1].lease > lease) index--;
    this.tickets.splice(index, 0, ticket);
    if (index > 0) ticket.tell(false);
    if (index < NAMED_MAX) this.onChange?.();
    return ticket;
  }

  /** Asks for the statuses of the waiters until none is left. */
  async run(): Promise<void> {
    let named: Ticket[] = [];
    let statuses: Status[] | undefined;
    try {
      while (this.tickets.length > 0 || named.length > 0) {
        if (statuses && this.areEarliest(named)) {
          statuses = await this.wait(named, statuses);
        } else {
          const earlier = named;
          named = this.tickets.slice(0, NAMED_MAX);
          statuses = await this.announce(named, earlier);
        }
        statuses?.forEach((status, index) => named[index].tell(status));
      }
    } finally {
      this.onEnd();
    }
  }

  private leave(ticket: Ticket): void {
    const index = this.tickets.indexOf(ticket);
    this.tickets.splice(index, 1);
    if (index < NAMED_MAX) this.onChange?.();
  }

  private areEarliest(named: Ticket[]): boolean {
    const count = Math.min(this.tickets.length, NAMED_MAX);
    return named.length === count && named.every((ticket, index) => ticket === this.tickets[index]);
  }

  /** This call neither waits nor is given up, so constant changes starve no waiter. */
  private announce(named: Ticket[], earlier: Ticket[]): Promise<Status[]> {
    const leaving = earlier.filter((ticket) => !named.includes(ticket));
    // Earlier waiters may have displaced the first one, and no further answer names it.
    for (const ticket of leaving) ticket.tell(false);
    const request = toRequest(this.name, leasesOf(named), leasesOf(leaving), WAIT_MS_MIN);
    const deadline = new Deadline(this.waitQueues.context.timeoutMs, undefined, true);
    const asked = this.waitQueues.ask(request, deadline);
    return asked.catch((error: PinionError) => named.map(() => error));
  }

  /** Returns the next statuses, or nothing if the waiters must be announced again. */
  private async wait(named: Ticket[], statuses: Status[]): Promise<Status[] | undefined> {
    // The store answers at once if a waiter is first or has no lease.
    const mayWait = statuses.every((status) => status === false);
    const answer = mayWait ? this.waitQueues.askAndWait(this.name, leasesOf(named)) : undefined;
    if (answer) {
      return new Promise((resolve) => {
        this.onChange = () => resolve(undefined);
        void answer.then(resolve);
      });
    }
    const deadline = new Deadline(WAIT_MS_MAX, undefined, true);
    const { dispatcher } = this.waitQueues.context;
    await dispatcher.pause(WAIT_MS_MAX, deadline, (end) => (this.onChange = end));
    return undefined;
  }
}

function leasesOf(tickets: Ticket[]): bigint[] {
  return tickets.map((ticket) => ticket.lease);
}

function toRequest(
  key: Buffer,
  waiting: bigint[],
  leaving: bigint[],
  waitMs: number,
): Init<TxnLeaseRequest> {
  // This member without a list leaves the union unset.
  return { which: "keepAlive", line: { key, waiting, leaving, waitMs } };
}

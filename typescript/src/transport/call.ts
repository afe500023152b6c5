/**
 * One call with all its tries. It waits in its queue, is in flight, or pauses before the next try.
 *
 * It is repeated only after an error that says that nothing was changed. It is encoded in the same
 * iteration in which it is handed to the socket, so a call that is not in flight has done nothing.
 */

import { InvalidArgumentError, PinionError, TimedOutError } from "../errors";
import type { CommonError, TxnError } from "../generated/codec";
import { Scope } from "../nesting";
import type { Method } from "../wire/codec";
import type { StructReader } from "../wire/reader";
import { type Exception, readContent, type Target } from "../wire/rpc";
import { leftError } from "./cluster";
import type { Asker, Connection, Occupant } from "./connection";
import { type Deadline, now } from "./deadline";
import type { Dispatcher } from "./dispatcher";
import { memoryWaitEnd } from "./memory-wait";
import { isOverload, Place } from "./pause";
import * as failures from "./retry";
import type { Effect } from "./retry";
import type { CallQueue, Queued } from "./call-queue";
import { UNSENT } from "./rate-limit";
import type { Waiter } from "./schedule";
import type { Ticket } from "./small-window";
import type { SmallWrite } from "./small-writes";

/** The store answers at the deadline, and its answer may say that a write was not done. */
export const GRACE_MS = 250;
/** About 12 days. It is a small integer to V8, which needs no allocation. */
const TRY_MS_MAX = 2 ** 30 - 1;
/** A store gives a call with a header at most this time. */
const HEADER_TIMEOUT_MS_MAX = 60_000;

/** All answers are unions, which the codec gives the member "unknown". */
export interface Answer {
  readonly which: string;
  readonly error?: CommonError | TxnError;
  readonly committedTs?: bigint;
}

export type Success<T> = Exclude<T, { which: "error" | "unknown" }>;

/** What calls of one kind have in common. */
export interface Plan<Params, Results, Value> {
  readonly method: Method<Params, Results>;
  readonly effect: Effect;
  /** Returns what the caller gets. It throws `ProtocolError` if the answer cannot be right. */
  convert(answer: Success<Results>, params: Params, origin: Origin): Value;
  /** The call is not repeated after it was sent. */
  readonly isOneTry?: boolean;
  /** A late answer or none is no reason to leave the connection. */
  readonly isPatient?: boolean;
  /** The call is a whole transaction, which an overloaded store may refuse. */
  readonly isTransaction?: boolean;
  /** Returns an error if the call names a lease or a transaction of an earlier cluster. */
  refuseForeign?(params: Params, foreignIds: ReadonlySet<bigint>): PinionError | undefined;
}

/** The call that has got an answer. */
export interface Origin {
  /** When the answered try was sent. */
  readonly sentAt: number;
  /** Leaves the store if an error within the answer speaks against it. */
  judge(error: PinionError): void;
}

/** The fields of requests that the transport sets or reads. */
interface Common {
  timeoutMs?: number;
  header?: { timeoutMs?: number; observedTs?: bigint };
  observedTs?: bigint;
  readonly waitMs?: number;
  readonly limitsWait?: boolean;
  readonly line?: { readonly waitMs?: number };
}

export class Call<Params extends object, Results extends Answer, Value>
  implements Waiter, SmallWrite, Asker, Occupant, Origin
{
  dueAt = 0;
  heapIndex = -1;
  previous: Queued | undefined = undefined;
  next: Queued | undefined = undefined;
  /** Whether any try was handed to a socket. */
  wasSent = false;
  sentAt = 0;
  private state: "unadmitted" | "waiting" | "sent" | "overdue" | "pausing" | "ended" = "waiting";
  private connection: Connection | undefined = undefined;
  private question = 0;
  private bytes = 0;
  private tryMs = 0;
  refusal: PinionError | undefined = undefined;
  place: Place | undefined = undefined;
  private isAside = false;
  /** A small raw write has one while it is in its window. */
  private ticket: Ticket | undefined = undefined;

  constructor(
    private readonly dispatcher: Dispatcher,
    readonly queue: CallQueue,
    private readonly plan: Plan<Params, Results, Value>,
    private readonly params: Params,
    readonly deadline: Deadline,
    private readonly resolve: (value: Value) => void,
    private readonly reject: (error: PinionError) => void,
  ) {}

  get keepsQuestion(): boolean {
    return false;
  }

  get expectedAt(): number {
    const { waitMs, limitsWait, line }: Common = this.params;
    // A lock mostly ends long before its limit.
    if (limitsWait) return this.sentAt;
    return this.sentAt + (waitMs ?? line?.waitMs ?? 0);
  }

  get memoryWaitEnd(): number {
    return memoryWaitEnd(this.bytes, this.sentAt, this.deadline.end, this.queue.pin !== undefined);
  }

  get occupant(): Occupant {
    return this;
  }

  /** A try gets at most `tryMs` from when it is sent. */
  start(tryMs = TRY_MS_MAX): void {
    const { dispatcher, queue } = this;
    this.tryMs = tryMs;
    if (this.plan.isTransaction) this.place = new Place(dispatcher.pauses, Scope.nextDepth() === 0);
    if (queue.failure) this.fail(queue.failure);
    else if (dispatcher.schedule.add(this, this.deadline.end)) this.enter();
  }

  admit(ticket: Ticket): void {
    this.state = "waiting";
    this.ticket = ticket;
    this.dispatcher.enqueue(this.queue, this);
  }

  send(connection: Connection, time: number): void {
    const { method } = this.plan;
    const target = this.queue.pin?.target ?? connection.capability(method.interfaceName);
    const crossing = this.crossingError();
    if (time >= this.deadline.end || !target) {
      this.onDue(time);
    } else if (crossing) {
      this.fail(crossing);
    } else if ("reason" in target) {
      this.retryOrFail(refusedCapability(connection, target));
    } else {
      this.encode(connection, target, time);
    }
  }

  onResults(payload: StructReader): void {
    const { plan } = this;
    const answer = plan.method.read(readContent(payload));
    if (answer.error) {
      this.onError(failures.fromError(answer.error, plan.effect));
    } else if (answer.which === "unknown") {
      this.onError(failures.fromUnknown(plan.effect));
    } else {
      const value = plan.convert(answer as Success<Results>, this.params, this);
      this.noteSuccess(answer);
      this.land(true);
      this.state = "ended";
      this.place?.leave();
      this.leaveWindow(true);
      this.dispatcher.schedule.remove(this);
      this.resolve(value);
    }
  }

  onException(exception: Exception): void {
    this.onError(failures.fromException(this.connection?.name ?? "", exception, this.plan.effect));
  }

  judge(error: PinionError): void {
    const { deadline } = this;
    if (isOverload(error)) return;
    const patienceMs = Math.min(this.dispatcher.stores.failoverAfterMs, this.tryMs / 2);
    const isSlow = now() - this.sentAt > patienceMs;
    const { isPatient } = this.plan;
    if (isPatient && error.kind === "timedOut") return;
    if (this.connection && failures.retires(error, !isPatient && (isSlow || deadline.isNear()))) {
      this.dispatcher.stores.leave(this.connection, error.kind ?? error.code ?? error.name);
    }
  }

  setAside(queue?: CallQueue): void {
    if (this.isAside || this.queue.pin || (queue && queue !== this.queue)) return;
    this.isAside = true;
    this.queue.setAside(this.bytes);
  }

  /** The caller of a transaction's commit asks another store for the outcome. */
  evacuate(error: PinionError): void {
    const { connection, queue } = this;
    if (!connection) return;
    if (queue.pin) {
      this.stop(error);
    } else if (this.plan.effect === "read") {
      this.abandon(connection);
      this.retryOrFail(error);
    }
  }

  moveRead(error: PinionError): void {
    if (this.queue.pin || this.plan.effect !== "read") return;
    this.setAside();
    this.evacuate(error);
  }

  onDue(time: number): void {
    const { dispatcher, connection } = this;
    if (this.state === "pausing") {
      this.state = "waiting";
      dispatcher.schedule.move(this, Math.max(this.deadline.end, time + 1));
      dispatcher.enqueue(this.queue, this);
    } else if (this.state === "sent") {
      // The grace counts from now, so that a blocked loop first reads what has arrived.
      this.state = "overdue";
      dispatcher.schedule.move(this, time + GRACE_MS);
    } else if (connection) {
      if (!this.plan.isPatient) dispatcher.stores.leaveAfterTimeout(connection);
      this.stop(new TimedOutError(`${connection.name} did not answer in time`));
    } else {
      this.fail(this.place?.heldBy ?? this.refusal ?? unsentError(dispatcher, this.queue));
    }
  }

  stop(error: PinionError): void {
    const { connection } = this;
    if (this.state === "ended") return;
    if (!connection) {
      this.fail(error);
      return;
    }
    this.abandon(connection);
    this.fail(failures.unanswered(error, this.plan.effect));
  }

  private enter(): void {
    const { dispatcher, queue, plan } = this;
    const isRawWrite = plan.effect !== "read" && plan.method.interfaceName === "Raw";
    if (isRawWrite && queue === dispatcher.queues.calls) {
      this.state = "unadmitted";
      dispatcher.queues.smallWrites.add(this);
    } else {
      dispatcher.enqueue(queue, this);
    }
  }

  private leaveWindow(isDone: boolean): void {
    const { ticket } = this;
    if (!ticket) return;
    this.ticket = undefined;
    // A range deletion is in the window only to keep its order, and its time says nothing.
    const isMeasured = this.wasSent && this.plan.effect !== "range";
    const tookMs = isMeasured ? now() - this.sentAt : 0;
    this.dispatcher.queues.smallWrites.end(ticket, tookMs, isDone && isMeasured);
  }

  private abandon(connection: Connection): void {
    // Only a poll waits long at the store without doing any work.
    const mayCancel = this.plan.method.interfaceName === "Watch";
    const { dispatcher, queue, bytes, sentAt, expectedAt, memoryWaitEnd: waitEnd, isAside } = this;
    if (!isAside) queue.noteTryEnd?.(this, false);
    const heir = new Abandoned(dispatcher, queue, bytes, sentAt, expectedAt, waitEnd, isAside);
    connection.abandon(this.question, heir, mayCancel);
    connection.removeUser();
    this.connection = undefined;
    this.isAside = false;
  }

  /** Returns an error if the call would take something of an earlier cluster into this one. */
  private crossingError(): PinionError | undefined {
    const { foreignIds } = this.dispatcher.stores.cluster;
    const { cluster } = this.deadline;
    const foreign = foreignIds.size > 0 && this.plan.refuseForeign?.(this.params, foreignIds);
    return foreign || (cluster?.isLeft ? leftError(cluster) : undefined);
  }

  private noteSuccess({ committedTs }: Answer): void {
    const { connection } = this;
    const { cluster } = this.dispatcher.stores;
    if (!connection) return;
    connection.hasServed = true;
    this.deadline.cluster ??= cluster;
    if (committedTs === undefined) return;
    cluster.noteCommit(committedTs);
    const isOwn = this.plan.effect === "commit";
    if (isOwn && committedTs > connection.commitTs) connection.commitTs = committedTs;
  }

  /** A store orders only the commits of one connection, so it must learn of the others. */
  private follow(connection: Connection): void {
    const { commitTs } = this.dispatcher.stores.cluster;
    const params: Common = this.params;
    (params.header ?? params).observedTs = commitTs > connection.commitTs ? commitTs : 0n;
  }

  private encode(connection: Connection, target: Target, time: number): void {
    const { method, effect } = this.plan;
    const timeoutMs = Math.ceil(Math.min(this.deadline.end - time, this.tryMs));
    const timed: Common = this.params;
    if (method.interfaceName === "Txn") timed.header = { timeoutMs };
    else timed.timeoutMs = timeoutMs;
    this.place?.noteTimeout(Math.min(timeoutMs, HEADER_TIMEOUT_MS_MAX), this.deadline);
    if (effect === "commit") this.follow(connection);
    this.question = connection.nextQuestion;
    try {
      this.bytes = connection.ask(this, target, method, this.params);
    } catch (cause) {
      const message = `cannot encode the call: ${String(cause)}`;
      this.fail(cause instanceof PinionError ? cause : new InvalidArgumentError(message));
      return;
    }
    this.state = "sent";
    this.wasSent = true;
    this.sentAt = time;
    this.connection = connection;
    connection.addUser();
    this.queue.occupy(this.bytes);
    if (timeoutMs >= this.tryMs) this.dispatcher.schedule.move(this, time + timeoutMs);
  }

  private onError(error: PinionError): void {
    this.dispatcher.limit.note(error);
    (this.place ?? this.queue.pin?.place)?.noteError(error, this.connection);
    this.judge(error);
    this.land(false);
    this.retryOrFail(error);
  }

  private land(isDone: boolean): void {
    // A call that was set aside has waited for its range, and says nothing about the load.
    if (!this.isAside) this.queue.noteTryEnd?.(this, isDone);
    this.connection?.removeUser();
    this.connection = undefined;
    if (this.isAside) this.queue.endAside(this.deadline);
    else this.dispatcher.vacate(this.queue, this.bytes);
    this.isAside = false;
  }

  private retryOrFail(error: PinionError): void {
    // A store may give up before a long deadline.
    const mayPass = error.retryable || (error.kind === "timedOut" && this.plan.effect === "read");
    const mayRetry = mayPass && !this.queue.pin && !this.plan.isOneTry && !isOverload(error);
    const pauseMs = mayRetry ? this.deadline.nextPauseMs(error.retryAfterMs) : undefined;
    if (pauseMs === undefined) {
      this.fail(error);
      return;
    }
    this.state = "pausing";
    this.refusal = error;
    this.dispatcher.schedule.move(this, now() + pauseMs);
  }

  private fail(error: PinionError): void {
    const queue = this.state === "unadmitted" ? this.dispatcher.queues.smallWrites : this.queue;
    this.state = "ended";
    this.place?.leave(this.deadline);
    this.leaveWindow(false);
    queue.remove(this);
    this.dispatcher.schedule.remove(this);
    // A transaction first asks for the outcome of its commit.
    if (!this.queue.pin) this.dispatcher.notices.noteFailure(error);
    this.reject(error);
  }
}

/** Makes a call, and returns its value. */
export function call<Params extends object, Results extends Answer, Value>(
  dispatcher: Dispatcher,
  queue: CallQueue,
  plan: Plan<Params, Results, Value>,
  params: NoInfer<Params>,
  deadline: Deadline,
): Promise<Value> {
  return new Promise((resolve, reject) => {
    new Call(dispatcher, queue, plan, params, deadline, resolve, reject).start();
  });
}

/** Makes a call in the queue of large writes. */
export function callLarge<Params extends object, Results extends Answer, Value>(
  dispatcher: Dispatcher,
  plan: Plan<Params, Results, Value>,
  params: NoInfer<Params>,
  deadline: Deadline,
  bytes: number,
): Promise<Value> {
  const queue = dispatcher.queues.largeWrites;
  return new Promise((resolve, reject) => {
    const onDone = (value: Value): void => {
      queue.forget(write);
      resolve(value);
    };
    const onError = (error: PinionError): void => {
      queue.forget(write);
      reject(error);
    };
    const write = new Call(dispatcher, queue, plan, params, deadline, onDone, onError);
    queue.noteStart(write, bytes);
    write.start();
  });
}

export function plan<Params, Results, Value>(
  method: Method<Params, Results>,
  effect: Effect,
  convert: Plan<Params, Results, Value>["convert"],
  isOneTry = false,
): Plan<Params, Results, Value> {
  return { method, effect, convert, isOneTry };
}

/** Says why a call was not sent by its deadline. */
export function unsentError(dispatcher: Dispatcher, queue: CallQueue): PinionError {
  if (queue.pin?.place?.heldBy) return queue.pin.place.heldBy;
  const unreachable = queue.pin?.connection ? undefined : dispatcher.stores.failure();
  return dispatcher.limit.unsentError() ?? unreachable ?? new TimedOutError(UNSENT);
}

/** The store has refused a capability. The next connection asks for it again. */
export function refusedCapability(connection: Connection, exception: Exception): PinionError {
  connection.retire("it has refused a capability");
  return failures.fromException(connection.name, exception, "read");
}

/** Stands in for a call whose caller has gone. It counts as in flight until its answer comes. */
class Abandoned implements Asker, Occupant {
  readonly keepsQuestion = false;

  constructor(
    private readonly dispatcher: Dispatcher,
    private readonly queue: CallQueue,
    private readonly bytes: number,
    readonly sentAt: number,
    readonly expectedAt: number,
    readonly memoryWaitEnd: number,
    private isAside: boolean,
  ) {}

  get occupant(): Occupant {
    return this;
  }

  setAside(queue?: CallQueue): void {
    if (this.isAside || this.queue.pin || (queue && queue !== this.queue)) return;
    this.isAside = true;
    this.queue.setAside(this.bytes);
  }

  evacuate(): void {
    // Nobody waits for its answer.
  }

  onResults(): void {
    if (this.isAside) this.queue.endAside(undefined);
    else this.dispatcher.vacate(this.queue, this.bytes);
  }

  onException(): void {
    this.onResults();
  }
}

/** Watches: the changes of a range of keys, batch by batch. */

import { type CallOptions, checkAbsent, checkObject, checkUint64 } from "./arguments";
import { type Data, toBuffer } from "./arguments";
import type { Context } from "./context";
import { ClosedError, InvalidArgumentError, PinionError, ProtocolError } from "./errors";
import { TimedOutError, WatchLostError } from "./errors";
import * as codec from "./generated/codec";
import { checkOptions } from "./options";
import { type Bounds, type Range, toBounds } from "./range";
import { Call, plan, type Success } from "./transport/call";
import type { Cluster } from "./transport/cluster";
import { Deadline } from "./transport/deadline";
import type { Init } from "./wire/writer";

/** The store's limit for the wait of one poll. */
const WAIT_MS_MAX = 1000;
/** Polls are repeated without end, so each may as well have time for some pauses. */
const POLL_MS_MIN = 500;
/** A watch is active for so many polls after a change. The first often returns at once, empty. */
const ACTIVE_POLLS = 3;

const NEXT = plan(codec.watchNext, "read", (answer) => answer);
const LOST =
  "the stores no longer have the changes after this position, or the cluster has gone back, " +
  "was restored or was recovered since: begin a new watch, and scan the range again";

/** One key, or a range. */
export type Watched = Range | { readonly key: Data };

/** `signal` ends the whole watch. `timeoutMs` is the time for its beginning. */
export interface WatchOptions extends CallOptions {
  /** Goes on after an earlier watch of the same keys. */
  readonly position?: Uint8Array | undefined;
}

export interface TxnWatchOptions extends CallOptions {
  /** Begins with the commits after this timestamp, such as the `mark` of an earlier watch. */
  readonly after?: bigint | undefined;
}

/**
 * A change of a key. "deleteRange" removes the raw keys from `key` to before `end`. `expiryMs` is
 * when a raw value expires, like `Date.now()`, or null. The timestamps are 0 for raw keys.
 */
export type WatchEvent = {
  readonly key: Buffer;
  readonly startTs: bigint;
  readonly commitTs: bigint;
} & (
  | { readonly type: "put"; readonly value: Buffer; readonly expiryMs: number | null }
  | { readonly type: "delete" }
  | { readonly type: "deleteRange"; readonly end: Buffer }
);

type Request = Init<codec.WatchNextRequest>;
type Batch = Extract<codec.WatchNextAnswer, { which: "batch" }>["batch"];

/** One iteration over a watch. */
interface Loop {
  isLeft: boolean;
  stopPoll?: (error: PinionError) => void;
}

/**
 * @internal A client's watches. If they outnumber its polls in flight, each waits less, and those
 * that are new or have just had changes get slots of their own.
 */
export class Watches {
  private readonly pollCounts = { polls: 0, activePolls: 0 };

  constructor(readonly context: Context) {}

  async raw(watched: Watched, options: WatchOptions): Promise<Watch> {
    const keys = { which: "raw", raw: this.context.family } as const;
    const deadline = this.context.deadline(options);
    checkAbsent(options, "after", "a raw watch resumes from a `position`");
    checkOptions("watch", options);
    const scope = { keys, ...boundsOf(watched) };
    if (options.position === undefined) return this.begin({ ...scope, which: "now" }, deadline);
    return new Watch(this, scope, deadline, toBuffer("position", options.position));
  }

  /** `cluster` is that of the timestamp `after`, if the client has read that itself. */
  async transactional(
    watched: Watched,
    options: TxnWatchOptions,
    cluster?: Cluster,
  ): Promise<Watch> {
    const deadline = this.context.deadline(options).bind(cluster);
    checkAbsent(options, "position", "a transactional watch resumes `after` a mark");
    checkOptions("txnWatch", options);
    const scope = { keys: { which: "transactional" }, ...boundsOf(watched) } as const;
    if (options.after === undefined) return this.begin({ ...scope, which: "now" }, deadline);
    const afterTs = checkUint64("after", options.after);
    return this.begin({ ...scope, which: "afterTs", afterTs }, deadline);
  }

  /** `onStart` gets a function that stops the poll. */
  async poll(
    request: Request,
    deadline: Deadline,
    isActive: boolean,
    onStart?: (stop: (error: PinionError) => void) => void,
  ): Promise<Batch> {
    const { dispatcher } = this.context;
    const passes = isActive && this.isFull("polls") && !this.isFull("activePolls");
    const name = passes ? "activePolls" : "polls";
    const queue = dispatcher.queues[name];
    const share = Math.min(queue.callsInFlightMax / ++this.pollCounts[name], 1);
    const waitMs = Math.ceil(Math.min(deadline.leftMs() / 2, WAIT_MS_MAX) * share);
    try {
      const answer = await new Promise<Success<codec.WatchNextAnswer>>((resolve, reject) => {
        const params = { waitMs: Math.max(waitMs, 1), ...request };
        const call = new Call(dispatcher, queue, NEXT, params, deadline, resolve, reject);
        call.start();
        onStart?.((error) => call.stop(error));
      });
      if (answer.which === "lost") throw new WatchLostError(LOST);
      return answer.batch;
    } catch (error) {
      if (!(error instanceof PinionError)) throw error;
      const isReplaced = error.kind === "clusterNotMatch" && deadline.cluster?.isLeft;
      if (error.kind !== "tooOld" && !isReplaced) throw error;
      throw Object.assign(new WatchLostError(error.message), { kind: error.kind });
    } finally {
      this.pollCounts[name]--;
    }
  }

  private isFull(name: "polls" | "activePolls"): boolean {
    return this.pollCounts[name] >= this.context.dispatcher.queues[name].callsInFlightMax;
  }

  private async begin(request: Request, deadline: Deadline): Promise<Watch> {
    const { keys, start, end } = request;
    const first = await this.poll({ ...request, waitMs: 1 }, deadline, true);
    const mark = request.which === "afterTs" ? request.afterTs : first.mark;
    const unread = request.which === "afterTs" ? first : undefined;
    return new Watch(this, { keys, start, end }, deadline, first.position, mark, unread);
  }
}

/**
 * Iterates over batches of changes, in their order, until it is closed. Transactional batches have
 * whole transactions, and are empty when only `mark` has moved. It outlasts times in which the
 * cluster is away. After a `break` or an error, another loop goes on where the last one was.
 */
export class Watch implements AsyncIterable<WatchEvent[]> {
  readonly #watches: Watches;
  readonly #scope: Pick<Request, "keys" | "start" | "end">;
  readonly #signal: AbortSignal | undefined;
  /** The transactional events above the mark. The store may send them again. */
  readonly #incomplete = new Map<string, WatchEvent>();
  #cluster: Cluster | undefined;
  #position: Buffer;
  #mark: bigint;
  #unread: Batch | undefined;
  /** The loop whose poll is pending. */
  #polling: Loop | undefined;
  /** The polls since its beginning or its latest change. */
  #emptyPollCount = 0;
  #isClosed = false;

  /** @internal */
  constructor(
    watches: Watches,
    scope: Pick<Request, "keys" | "start" | "end">,
    { signal, cluster }: Deadline,
    position: Buffer,
    mark = 0n,
    unread?: Batch,
  ) {
    this.#watches = watches;
    this.#scope = scope;
    this.#signal = signal;
    this.#cluster = cluster;
    this.#position = position;
    this.#mark = mark;
    this.#unread = unread;
  }

  /** Where another watch of the same raw keys can go on, after the latest batch. */
  get position(): Buffer {
    return Buffer.from(this.#position);
  }

  /** All transactions up to this timestamp were delivered. It is 0 for raw keys. */
  get mark(): bigint {
    return this.#mark;
  }

  /** Ends the iteration at once. */
  close(): void {
    this.#isClosed = true;
    if (this.#polling) leave(this.#polling);
  }

  [Symbol.asyncIterator](): AsyncIterator<WatchEvent[], void, undefined> {
    const loop: Loop = { isLeft: false };
    const batches = this.#batches(loop);
    return {
      next: () => batches.next(),
      // A generator alone would first wait for the next batch, and give it to nobody.
      return: () => {
        leave(loop);
        return batches.return();
      },
    };
  }

  async *#batches(loop: Loop): AsyncGenerator<WatchEvent[], void, undefined> {
    while (!this.#isClosed && !loop.isLeft) {
      const mark = this.#mark;
      const events = await this.#next(loop);
      if (events.length > 0 || this.#mark > mark) yield events;
    }
  }

  async #next(loop: Loop): Promise<WatchEvent[]> {
    if (this.#polling) throw new InvalidArgumentError("another loop is reading this watch");
    const unread = this.#unread;
    this.#unread = undefined;
    if (unread) return this.#accept(unread);
    const watches = this.#watches;
    const request = { ...this.#scope, which: "position", position: this.#position } as const;
    const deadline = new Deadline(Math.max(watches.context.timeoutMs, POLL_MS_MIN), this.#signal);
    deadline.bind(this.#cluster);
    this.#polling = loop;
    try {
      const isActive = this.#emptyPollCount++ < ACTIVE_POLLS;
      const batch = await watches.poll(request, deadline, isActive, (it) => (loop.stopPoll = it));
      this.#cluster = deadline.cluster;
      if (batch.events.length > 0) this.#emptyPollCount = 0;
      return loop.isLeft ? [] : this.#accept(batch);
    } catch (error) {
      const mayPass = error instanceof TimedOutError || (error as PinionError).retryable;
      if (mayPass || loop.isLeft) return [];
      throw error;
    } finally {
      this.#polling = undefined;
    }
  }

  /** Returns the events that the batch completes. */
  #accept(batch: Batch): WatchEvent[] {
    const events = batch.events.map(toEvent);
    this.#position = batch.position;
    if (this.#scope.keys?.which === "raw") return events;
    for (const event of events) {
      if (event.commitTs > this.#mark) this.#incomplete.set(nameOf(event), event);
    }
    if (batch.mark <= this.#mark) return [];
    this.#mark = batch.mark;
    const complete = [...this.#incomplete].filter(([, event]) => event.commitTs <= batch.mark);
    for (const [name] of complete) this.#incomplete.delete(name);
    return complete.sort(([left], [right]) => (left < right ? -1 : 1)).map(([, event]) => event);
  }
}

function leave(loop: Loop): void {
  loop.isLeft = true;
  loop.stopPoll?.(new ClosedError("the loop over the watch has ended"));
}

/** Names sort by commit, then by transaction, and then by key. */
function nameOf({ commitTs, startTs, key }: WatchEvent): string {
  return ((commitTs << 64n) | startTs).toString(16).padStart(32, "0") + key.toString("latin1");
}

function boundsOf(watched: Watched): Bounds {
  checkObject("the watched keys", watched);
  if ("key" in watched) {
    const start = toBuffer("key", watched.key);
    if (start.length === 0 || Object.keys(watched).length > 1) {
      throw new InvalidArgumentError("a watch needs a key that is not empty, or else a range");
    }
    return { start, end: Buffer.concat([start, Buffer.of(0)]) };
  }
  const bounds = toBounds(watched);
  if (!bounds) throw new InvalidArgumentError("the range to watch is empty");
  return bounds;
}

function toEvent(event: codec.WatchEvent): WatchEvent {
  const { key, startTs, commitTs } = event;
  switch (event.which) {
    case "put": {
      const expiryMs = Number(event.expiryMs) || null;
      return { type: "put", key, value: event.put, expiryMs, startTs, commitTs };
    }
    case "delete":
      return { type: "delete", key, startTs, commitTs };
    case "deleteRange":
      return { type: "deleteRange", key, end: event.deleteRange, startTs, commitTs };
    case "unknown":
      throw new ProtocolError("the store has sent a change of an unknown type");
  }
}

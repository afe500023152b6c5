/**
 * All that a client waits for, in one binary heap with one timer.
 *
 * The timer is the only handle that keeps the process alive, and it does so only while a caller
 * waits. It is set anew only for an earlier time, so most calls never touch it.
 */

import { AbortError, ClosedError, type PinionError } from "../errors";
import { type Deadline, now } from "./deadline";
import { clearTimeout, setTimeout, type Timer } from "./timers";

/** Node fires a longer timer at once. */
const TIMER_MS_MAX = 2 ** 31 - 1;
/** The event loop gets an iteration after so many expiries. */
const EXPIRIES_AT_ONCE_MAX = 4096;

export interface Waiter {
  readonly deadline: Deadline;
  /** These two belong to the schedule. The index is -1 outside of it. */
  dueAt: number;
  heapIndex: number;
  /** Must move the waiter to a later time, or remove it. */
  onDue(time: number): void;
  /** Its signal is aborted, or the client is closed. Must remove the waiter. */
  stop(error: PinionError): void;
}

export class Schedule {
  private readonly heap: Waiter[] = [];
  private timer: Timer | undefined;
  private timerDueAt = Infinity;
  private foregroundCount = 0;
  private isClosed = false;

  /** Returns false if it has stopped the waiter instead. */
  add(waiter: Waiter, dueAt: number): boolean {
    const { signal, isBackground } = waiter.deadline;
    if (this.isClosed || signal?.aborted) {
      waiter.stop(signal?.aborted ? abortError(signal) : closedError());
      return false;
    }
    if (signal) listen(signal, waiter);
    if (!isBackground && this.foregroundCount++ === 0) this.timer?.ref();
    waiter.heapIndex = this.heap.length;
    this.heap.push(waiter);
    this.move(waiter, dueAt);
    return true;
  }

  move(waiter: Waiter, dueAt: number): void {
    waiter.dueAt = dueAt;
    this.place(waiter, waiter.heapIndex);
    if (dueAt < this.timerDueAt) this.setTimer(dueAt);
  }

  /** Does nothing if the waiter is not in the schedule. */
  remove(waiter: Waiter): void {
    if (waiter.heapIndex < 0) return;
    const last = this.heap.pop();
    if (last && last !== waiter) this.place(last, waiter.heapIndex);
    waiter.heapIndex = -1;
    const { signal, isBackground } = waiter.deadline;
    if (signal) unlisten(signal, waiter);
    if (!isBackground && --this.foregroundCount === 0) this.timer?.unref();
  }

  /** Stops all waiters, and those that come later. */
  close(): void {
    this.isClosed = true;
    const error = closedError();
    while (this.heap.length > 0) this.heap[this.heap.length - 1].stop(error);
    clearTimeout(this.timer);
  }

  /** Puts a waiter into the heap's hole at `index`, and restores the order. */
  private place(waiter: Waiter, index: number): void {
    const { heap } = this;
    while (index > 0 && heap[(index - 1) >> 1].dueAt > waiter.dueAt) {
      index = this.fill(index, (index - 1) >> 1);
    }
    for (let child = 2 * index + 1; child < heap.length; child = 2 * index + 1) {
      if (child + 1 < heap.length && heap[child + 1].dueAt < heap[child].dueAt) child++;
      if (heap[child].dueAt >= waiter.dueAt) break;
      index = this.fill(index, child);
    }
    heap[index] = waiter;
    waiter.heapIndex = index;
  }

  private fill(hole: number, from: number): number {
    const moved = this.heap[from];
    this.heap[hole] = moved;
    moved.heapIndex = hole;
    return from;
  }

  private setTimer(dueAt: number): void {
    clearTimeout(this.timer);
    this.timerDueAt = dueAt;
    const delayMs = Math.min(Math.max(Math.ceil(dueAt - now()), 1), TIMER_MS_MAX);
    this.timer = setTimeout(() => this.expire(), delayMs);
    if (this.foregroundCount === 0) this.timer.unref();
  }

  private expire(): void {
    const { heap } = this;
    const time = now();
    for (let count = 0; count < EXPIRIES_AT_ONCE_MAX; count++) {
      if (heap.length === 0 || heap[0].dueAt > time) break;
      heap[0].onDue(time);
    }
    this.timer = undefined;
    this.timerDueAt = Infinity;
    if (heap.length > 0) this.setTimer(heap[0].dueAt);
  }
}

export function abortError(signal: AbortSignal): AbortError {
  return new AbortError("the call was aborted", { cause: signal.reason });
}

function closedError(): ClosedError {
  return new ClosedError("the client is closed");
}

/** A signal has one listener for the waiters of all clients, and none when no waiter is left. */
class Listener {
  readonly waiters = new Set<Waiter>();

  constructor(private readonly signal: AbortSignal) {}

  readonly onAbort = (): void => {
    const error = abortError(this.signal);
    for (const waiter of this.waiters) waiter.stop(error);
  };
}

const listeners = new WeakMap<AbortSignal, Listener>();

function listen(signal: AbortSignal, waiter: Waiter): void {
  let listener = listeners.get(signal);
  if (!listener) {
    listener = new Listener(signal);
    listeners.set(signal, listener);
  }
  if (listener.waiters.size === 0) signal.addEventListener("abort", listener.onAbort);
  listener.waiters.add(waiter);
}

function unlisten(signal: AbortSignal, waiter: Waiter): void {
  const listener = listeners.get(signal);
  if (listener?.waiters.delete(waiter) && listener.waiters.size === 0) {
    signal.removeEventListener("abort", listener.onAbort);
  }
}

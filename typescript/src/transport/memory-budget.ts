/**
 * A store bounds the bytes that the open transactions of a connection hold together, and refuses
 * writes beyond that. So the queue of a large transaction is paused until its writes have memory.
 *
 * A transaction waits only while those that came before it make progress. They may be waiting for
 * it, because it is nested in one of them or has a lock that they need.
 */

import { now } from "./deadline";
import type { CallQueue } from "./call-queue";
import { clearTimeout, setTimeout, type Timer } from "./timers";

/** The store counts so many bytes for a mutation besides its key and its values. */
export const MUTATION_OVERHEAD_BYTES = 128;
/** Transactions up to this size are not counted. All that a client admits fit the limit. */
export const SMALL_BYTES_MAX = 16 << 10;
/** The store's limit, unless its messages are smaller. */
const HELD_BYTES_MAX = 16 << 20;
/** This share of the limit is left for reads and for small transactions. */
const SPARE_SHARE = 1 / 32;

/** The memory of one try. */
interface Holding {
  readonly queue: CallQueue;
  heldBytes: number;
  wantedBytes: number;
  mayHoldLocks: boolean;
  /** It went on without memory. It does not wait again, and nobody waits for its progress. */
  isOverdue: boolean;
  /** When the wait ends, unless an earlier member makes progress. */
  dueAt: number;
  timer: Timer | undefined;
}

/** The large transactions of a connection, each known by its queue. */
export class MemoryBudget {
  /** A waiter goes on without memory after this time without progress. */
  static stallMsMax = 1000;

  /** Those that hold memory or wait for it, in the order of their arrival. */
  private readonly members = new Map<CallQueue, Holding>();
  private bytes = 0;
  private bytesMax = HELD_BYTES_MAX;
  private progressedAt = 0;

  constructor(private readonly onCapacity: () => void) {}

  limit(messageBytesMax: number): void {
    this.bytesMax = Math.min(this.bytesMax, messageBytesMax);
  }

  /** Pauses a queue until its try may hold so many bytes in all. `leave` must follow. */
  reserve(queue: CallQueue, bytes: number, mayHoldLocks: boolean, isFirstTry: boolean): void {
    const holding = this.members.get(queue) ?? this.join(queue);
    holding.wantedBytes = bytes - holding.heldBytes;
    holding.mayHoldLocks = mayHoldLocks;
    if (!queue.isPaused) {
      // If the store has refused an earlier try, it would probably refuse this one now.
      holding.dueAt = (isFirstTry ? this.progressedAt : now()) + MemoryBudget.stallMsMax;
      queue.isPaused = true;
    }
    this.admit();
    this.checkStall(holding);
  }

  /** Tells the later members that the store has taken a write. */
  noteWrite(queue: CallQueue): void {
    const holding = this.members.get(queue);
    if (holding) this.noteProgress(holding);
  }

  /** Gives back all memory of a try. It may be repeated. */
  leave(queue: CallQueue): void {
    const holding = this.members.get(queue);
    if (!holding) return;
    this.noteProgress(holding);
    this.members.delete(queue);
    this.bytes -= holding.heldBytes;
    this.resume(holding);
    this.admit();
  }

  private join(queue: CallQueue): Holding {
    const holding = {
      queue,
      heldBytes: 0,
      wantedBytes: 0,
      mayHoldLocks: false,
      isOverdue: false,
      dueAt: 0,
      timer: undefined,
    };
    this.members.set(queue, holding);
    return holding;
  }

  /** Lets an overdue waiter go on, or checks again later. */
  private checkStall(holding: Holding): void {
    if (holding.wantedBytes === 0) return;
    const leftMs = holding.dueAt - now();
    if (leftMs > 0 && !holding.isOverdue) {
      clearTimeout(holding.timer);
      // The queue's calls keep the process alive, and end with their deadline or signal.
      holding.timer = setTimeout(() => this.checkStall(holding), leftMs).unref();
      return;
    }
    holding.isOverdue = true;
    this.grant(holding);
    this.admit();
  }

  /** Grants memory to the oldest holder in any case, and then to the waiters in their order. */
  private admit(): void {
    const members = [...this.members.values()];
    const oldest = members.find((holding) => holding.heldBytes > 0);
    if (oldest && oldest.wantedBytes > 0) this.grant(oldest);
    const waiters = members.filter((holding) => holding.wantedBytes > 0);
    // Those with locks come first, because other transactions may be waiting for their keys.
    waiters.sort((a, b) => Number(b.mayHoldLocks) - Number(a.mayHoldLocks));
    for (const waiter of waiters) {
      const fits = this.bytes + waiter.wantedBytes <= this.bytesMax * (1 - SPARE_SHARE);
      // A transaction over the limit goes alone, so that the store says `tooLarge`.
      if (!fits && this.bytes > 0) return;
      this.grant(waiter);
    }
  }

  private grant(holding: Holding): void {
    this.bytes += holding.wantedBytes;
    holding.heldBytes += holding.wantedBytes;
    holding.wantedBytes = 0;
    this.resume(holding);
    this.noteProgress(holding);
  }

  private resume(holding: Holding): void {
    clearTimeout(holding.timer);
    holding.queue.isPaused = false;
    this.onCapacity();
  }

  private noteProgress(holding: Holding): void {
    if (holding.isOverdue || holding.heldBytes === 0) return;
    this.progressedAt = now();
    let isLater = false;
    for (const member of this.members.values()) {
      if (isLater) member.dueAt = this.progressedAt + MemoryBudget.stallMsMax;
      isLater ||= member === holding;
    }
  }
}

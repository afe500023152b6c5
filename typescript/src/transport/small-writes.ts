/**
 * The queue of small raw writes. They wait here for their window, and reads pass them. They then go
 * on to the queue of ordinary calls, in the order of their arrival.
 */

import type { PinionError } from "../errors";
import { CallQueue, type Queued } from "./call-queue";
import { now } from "./deadline";
import { Pace } from "./pace";
import { SmallWindow, type Ticket } from "./small-window";
import { setTimeout } from "./timers";

/** A call that needs the window. */
export interface SmallWrite extends Queued {
  /** Takes the call on to its own queue. */
  admit(ticket: Ticket): void;
}

export class SmallWrites extends CallQueue {
  readonly window: SmallWindow;
  private isWatched = false;

  constructor(
    sizeMax: number,
    private readonly onRoom: () => void,
  ) {
    super(sizeMax, undefined, new Pace());
    this.window = new SmallWindow(sizeMax);
  }

  add(write: SmallWrite): void {
    if (!this.first && this.window.hasRoom) {
      write.admit(this.window.start(now(), write.deadline.timeoutMs));
      return;
    }
    this.push(write);
    if (!this.isWatched) this.tickAfter(this.window.beginTicks());
  }

  end(ticket: Ticket, tookMs: number, isDone: boolean): void {
    this.window.end(ticket, tookMs, isDone);
    if (this.first) this.onRoom();
  }

  /** Admits the waiters that fit. Those that would miss their deadlines fail. */
  release(time: number, lateError: () => PinionError): void {
    const { window } = this;
    while (this.first && window.hasRoom) {
      const write = this.first as SmallWrite;
      this.callsInFlight = window.open;
      const passes = time >= write.deadline.end || this.passes(write, time);
      this.remove(write);
      if (passes) write.admit(window.start(time, write.deadline.timeoutMs));
      else write.stop(lateError());
    }
  }

  private tickAfter(delayMs: number): void {
    this.isWatched = true;
    // The waiting writes keep the process alive.
    setTimeout(() => {
      this.isWatched = false;
      if (!this.first) return;
      this.tickAfter(this.window.tick());
      this.onRoom();
    }, delayMs).unref();
  }
}

/**
 * The package's timers. They run in real time while a test fakes the timers of its process.
 *
 * Node's functions are taken at the import, so a later fake does not reach them. If they are
 * already fake then, timers are built from parts of Node that no library of fake timers replaces.
 */

import { Socket } from "node:net";
import * as timers from "node:timers";
import { scheduler } from "node:timers/promises";
import { MessageChannel } from "node:worker_threads";

export interface Timer {
  ref(): this;
  unref(): this;
  close(): unknown;
}

interface Timers {
  readonly setTimeout: (callback: () => void, delayMs: number) => Timer;
  readonly setInterval: (callback: () => void, periodMs: number) => Timer;
  readonly setImmediate: (callback: () => void) => unknown;
}

const SUBSTITUTES: Timers = {
  setTimeout: (callback, delayMs) => new SocketTimer(callback, delayMs, false),
  setInterval: (callback, periodMs) => new SocketTimer(callback, periodMs, true),
  setImmediate: (callback) => scheduler.yield().then(callback),
};

const chosen: Timers = areNodeTimersReal() ? timers : SUBSTITUTES;

export const { setTimeout, setInterval, setImmediate } = chosen;

/** Ends a timeout or an interval. */
export function clearTimeout(timer: Timer | undefined): void {
  timer?.close();
}

export const clearInterval = clearTimeout;

/** Only a real timer becomes an active resource of the process. */
function areNodeTimersReal(): boolean {
  const countBefore = process.getActiveResourcesInfo().length;
  const nothing = (): void => undefined;
  const timeout = timers.setTimeout(nothing, 1);
  const interval = timers.setInterval(nothing, 1);
  const immediate = timers.setImmediate(nothing);
  const addedCount = process.getActiveResourcesInfo().length - countBefore;
  timers.clearTimeout(timeout);
  timers.clearInterval(interval);
  timers.clearImmediate(immediate);
  return addedCount === 3;
}

/** The idle timeout of a socket that never connects. A message port keeps the process alive. */
class SocketTimer implements Timer {
  private static channel: MessageChannel | undefined;
  private static readonly referenced = new Set<SocketTimer>();
  private isClosed = false;

  constructor(
    private readonly callback: () => void,
    private readonly delayMs: number,
    private readonly isRepeated: boolean,
  ) {
    this.start();
    this.ref();
  }

  ref(): this {
    if (this.isClosed) return this;
    SocketTimer.referenced.add(this);
    SocketTimer.channel ??= new MessageChannel();
    SocketTimer.channel.port1.ref();
    return this;
  }

  unref(): this {
    SocketTimer.referenced.delete(this);
    if (SocketTimer.referenced.size === 0) SocketTimer.channel?.port1.unref();
    return this;
  }

  /** The socket's timeout is left to expire, because the socket may clear it with a fake. */
  close(): void {
    this.isClosed = true;
    this.unref();
  }

  private start(): void {
    // A socket takes 0 for no timeout.
    new Socket().setTimeout(Math.max(this.delayMs, 1), () => this.fire());
  }

  private fire(): void {
    if (this.isClosed) return;
    if (this.isRepeated) this.start();
    else this.close();
    this.callback();
  }
}

/**
 * Calls for a lost range or a busy key wait at the store, and can take all places of their lane.
 * Other calls then pass them on spare places, which avoids head-of-line blocking.
 *
 * The client knows no regions, so it judges by keys. A waiter's level is the length of the longest
 * prefix that its key shares with the key of a stalled call. The keys of a lost range have few
 * levels, and mostly high ones. Each level has a window of calls in flight, as in TCP's slow start:
 * it grows with each prompt answer, and shrinks to one call after a stall.
 */

import type { Connection } from "./connection";
import { now } from "./deadline";
import type { Lane, Occupant, Queued } from "./lane";
import { setTimeout, type Timer } from "./timers";

/** A call is stalled after so long without an answer. The lane is examined as often. */
const STALL_MS = 250;
/** A long line is examined less often, so that this takes at most this share of the time. */
const EXAMINATION_SHARE = 1 / 10;
/**
 * The spare places as a share of the lane's bound, and the calls of the whole connection. A store
 * stops reading from a connection that has 1,024 calls in flight.
 */
const BOUNDS = { spareShare: 1 / 4, callsMax: 1000 };
/** Levels with stalled calls leave some places to the others. */
const BOUNDS_AFTER_STALL = { spareShare: 3 / 16, callsMax: 920 };
const WINDOW_MAX = 8;
const STALLED_OF_LEVEL_MAX = 16;

class Level {
  /** Some may have left the lane. */
  waiters: Queued[] = [];
  nextIndex = 0;
  window = 1;
  inFlight: Occupant[] = [];
  stalled: Occupant[] = [];

  constructor(readonly prefixLength: number) {}

  /** Adapts the window to what has become of the level's calls. */
  update(time: number): void {
    const pending = this.inFlight.filter(isPending);
    const answeredCount = this.inFlight.length - pending.length;
    const stalled = pending.filter((call) => isStalled(call, time));
    this.window = stalled.length > 0 ? 1 : Math.min(this.window + answeredCount, WINDOW_MAX);
    this.inFlight = pending.filter((call) => !isStalled(call, time));
    this.stalled = [...this.stalled.filter(isPending), ...stalled];
  }
}

export class Bypass {
  /** In their order. It is empty unless stalled calls block the lane. */
  private stalledKeys: string[] = [];
  /** The lowest comes first. */
  private levels: Level[] = [];
  private examinationDueAt = 0;
  private timer: Timer | undefined;

  constructor(
    private readonly lane: Lane,
    private readonly listOccupants: () => Occupant[],
    private readonly wake: () => void,
  ) {}

  /** Notes a call that has joined the line. */
  note(call: Queued): void {
    if (this.stalledKeys.length === 0) return;
    const length = sharedLength(this.stalledKeys, toText(call.key));
    if (length !== undefined) this.levelOf(length).waiters.push(call);
  }

  /** Sends the calls that may pass. The lane has waiters, and no room. */
  send(connection: Connection, time: number): void {
    if (time >= this.examinationDueAt) this.examine(time);
    this.timer ??= setTimeout(this.onTimer, STALL_MS).unref();
    for (const level of this.levels) {
      level.update(time);
      while (level.nextIndex < level.waiters.length && this.hasRoom(level, connection)) {
        if (connection.isCongested) return;
        const call = level.waiters[level.nextIndex++];
        if (!this.lane.has(call)) continue;
        this.lane.remove(call);
        level.inFlight.push(call);
        call.send(connection, time);
      }
    }
  }

  private hasRoom({ inFlight, window, stalled }: Level, connection: Connection): boolean {
    if (inFlight.length >= window || stalled.length >= STALLED_OF_LEVEL_MAX) return false;
    const { spareShare, callsMax } = stalled.length > 0 ? BOUNDS_AFTER_STALL : BOUNDS;
    return connection.unansweredCount < callsMax && this.lane.hasSpareRoom(spareShare);
  }

  /** Finds the stalled calls, and sorts the waiters by their keys. */
  private examine(time: number): void {
    const { lane } = this;
    this.forgetWaiters();
    const stalled = this.listOccupants().filter((call) => isStalled(call, time));
    if (stalled.length > 0 && 2 * stalled.length >= lane.callsInFlight) {
      this.stalledKeys = stalled.map((call) => toText(call.key)).sort();
      for (let call = lane.first; call; call = call.next) this.note(call);
    }
    this.examinationDueAt = time + Math.max((now() - time) / EXAMINATION_SHARE, STALL_MS);
  }

  private forgetWaiters(): void {
    this.stalledKeys = [];
    for (const level of this.levels) {
      level.waiters = [];
      level.nextIndex = 0;
    }
  }

  private levelOf(prefixLength: number): Level {
    const known = this.levels.find((level) => level.prefixLength === prefixLength);
    if (known) return known;
    const level = new Level(prefixLength);
    this.levels.push(level);
    this.levels.sort((left, right) => left.prefixLength - right.prefixLength);
    return level;
  }

  /** The timer runs until the bypass refers to no call. */
  private readonly onTimer = (): void => {
    this.timer = undefined;
    if (this.lane.first) {
      this.wake();
    } else {
      this.forgetWaiters();
      this.examinationDueAt = 0;
      this.levels = this.levels.filter((it) => [...it.inFlight, ...it.stalled].some(isPending));
    }
    if (this.levels.length > 0) this.timer = setTimeout(this.onTimer, STALL_MS).unref();
  };
}

function isPending(call: Occupant): boolean {
  return call.pendingSince !== undefined;
}

function isStalled(call: Occupant, time: number): boolean {
  return time - (call.pendingSince ?? time) >= STALL_MS;
}

function toText(key: Occupant["key"]): string {
  if (typeof key === "string") return key;
  if (!key?.length) return "";
  return Buffer.from(key.buffer, key.byteOffset, key.length).toString("latin1");
}

/** Returns the longest prefix that a key shares with one of the sorted keys, unless it is one. */
function sharedLength(sorted: readonly string[], key: string): number | undefined {
  let low = 0;
  let high = sorted.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (sorted[middle] < key) low = middle + 1;
    else high = middle;
  }
  const before = low > 0 ? sorted[low - 1] : "";
  const after = sorted.at(low);
  if (after === key) return undefined;
  return Math.max(commonLength(before, key), commonLength(after ?? "", key));
}

function commonLength(left: string, right: string): number {
  let length = 0;
  while (length < left.length && left.charCodeAt(length) === right.charCodeAt(length)) length++;
  return length;
}

/**
 * Chooses the connection for new calls, and fails over. tests/clients/rules.md has the rules, in
 * "Choosing a store".
 */

import { type PinionError, UnavailableError } from "../errors";
import type { Notices } from "../notices";
import { Cluster, mismatchError, nameCluster } from "./cluster";
import type { Connection } from "./connection";
import type { Credentials } from "./credentials";
import { now } from "./deadline";
import type { Routing } from "./dispatcher";
import { type Address, type Endpoint, isSameEndpoint, parseAddresses, Ranking } from "./endpoints";
import type { RecentLimit } from "./rate-limit";
import { describe, Search, type SearchOwner } from "./search";
import { sleep } from "./waiting";

/** The share of `failoverAfterMs` for which an endpoint is tried alone: 250 ms by default. */
const HEAD_START_SHARE = 1 / 12;
const PAUSE_MS_MIN = 4;
const PAUSE_MS_MAX = 250;
/** How long the client stays with a store after all have answered `notLeader`. */
const STAY_MS_MIN = 125;
const STAY_MS_MAX = 1000;
/** Timeouts make the client leave an endpoint at most once in this time. */
const PATIENT_MS = 10_000;
/** After an election, the probes of all stores succeed within this time of each other. */
const PROBE_LEAD_MS = 20;

export interface StoresOwner {
  readonly limit: RecentLimit;
  readonly notices: Notices;
  wake(): void;
  /** Another attempt to connect would not help the calls that wait. */
  refuse(error: PinionError): void;
  /** New calls go to another connection, because `left` has failed or the cluster has changed. */
  onFailover(left: Connection | undefined): void;
}

export class Stores implements SearchOwner {
  /** All that are open, also the retired ones. */
  readonly connections = new Set<Connection>();
  readonly given: readonly Address[];
  readonly ranking = new Ranking();
  readonly headStartMs: number;
  readonly follows: boolean;
  cluster: Cluster;
  /** The connection for new calls, as long as it is usable. */
  latest: Connection | undefined;
  /** Whether the client has ever reached its cluster. */
  hasConnected = false;
  isClosed = false;
  /** It is called when the client has followed another cluster. */
  onClusterChange: (() => void) | undefined;

  private connecting: Search | undefined;
  /** Why the previous search for a connection has failed. */
  private errors: PinionError[] = [];
  private pauseMs = PAUSE_MS_MIN;
  /** For how long the client has tried in vain to reach its cluster. */
  private unreachedMs = 0;
  private isRescuing = false;
  /** The endpoints that have failed in a row without serving a call. */
  private fruitless: Endpoint[] = [];
  private stayMs = 0;
  private stayUntil = 0;
  /** By the label of a connection, until when timeouts are no reason to leave it. */
  private readonly patientUntil = new Map<string, number>();

  constructor(
    private readonly owner: StoresOwner,
    addresses: string | readonly string[],
    readonly credentials: Credentials,
    readonly failoverAfterMs: number,
    private readonly timeoutMs: number,
    { clusterId, follows = false }: Routing,
  ) {
    this.given = parseAddresses(addresses);
    this.cluster = new Cluster(clusterId);
    this.follows = follows;
    // Even the last address gets more than half of a call's time.
    const shareMs = timeoutMs / (2 * this.given.length + 1);
    this.headStartMs = Math.min(failoverAfterMs * HEAD_START_SHARE, shareMs);
  }

  /** Returns the connection for new calls. Without one, it connects, and wakes the owner later. */
  current(): Connection | undefined {
    if (this.latest?.isUsable) return this.latest;
    if (!this.connecting && !this.isClosed) void this.connect();
    return undefined;
  }

  /** Returns whether new calls should wait for the next iteration of the event loop. */
  needsPoll(time: number): boolean {
    return this.latest?.needsPoll(time) ?? false;
  }

  /** Says why there is no connection, if there is none. */
  failure(): PinionError | undefined {
    if (this.latest?.isUsable) return undefined;
    const errors = [...this.errors, ...(this.connecting?.errors() ?? [])];
    const message = `cannot reach a store: ${describe(errors) || "no answer in time"}`;
    const isMismatch = !this.follows && errors.some((error) => error.kind === "clusterNotMatch");
    if (!isMismatch) return new UnavailableError(message);
    // The own cluster may return at the addresses that have not answered.
    return Object.assign(mismatchError(message), { retryable: true });
  }

  /** Retires a connection after an answer that speaks against it. */
  leave(connection: Connection, why: string): void {
    const mayStay = why === "notLeader" && connection === this.latest && !connection.hasServed;
    if (!mayStay || now() >= this.stayUntil) connection.retire(`it has answered ${why}`);
  }

  /**
   * Retires a connection whose store may be cut off. But the store may also be overloaded, and the
   * new connections of many clients would then take all its time.
   */
  leaveAfterTimeout(connection: Connection): void {
    for (const [label, end] of this.patientUntil) if (now() >= end) this.patientUntil.delete(label);
    if (!connection.isUsable || this.patientUntil.has(connection.label)) return;
    this.patientUntil.set(connection.label, now() + PATIENT_MS);
    connection.retire("a call has timed out");
  }

  /** Sends new calls to another connection. The old one keeps its calls and transactions. */
  moveTo(connection: Connection): void {
    this.hasConnected = true;
    this.latest?.retire("the client has moved on");
    this.latest = connection;
    this.cluster.id ??= connection.clusterId;
    this.errors = [];
    this.pauseMs = PAUSE_MS_MIN;
    this.unreachedMs = 0;
    this.wake();
  }

  close(): void {
    this.isClosed = true;
    for (const connection of this.connections) {
      connection.close({ type: "closed", reason: "the client is closed" });
    }
  }

  wake(): void {
    this.owner.wake();
  }

  onSuspect(connection: Connection): void {
    const { refusal, mayWaitForMemory } = connection.healthCheck;
    // Nothing more can move before that wait has ended.
    if (mayWaitForMemory && connection.hasMovedReads) return;
    if (connection.isSpare) {
      connection.close({ type: "disconnected", reason: refusal ?? "no answer in time" });
    } else if (refusal && connection.isUsable) {
      this.leave(connection, refusal);
    } else if (!this.isRescuing && !this.owner.limit.isRecent()) {
      void this.rescue(connection);
    }
  }

  private async connect(): Promise<void> {
    const startedAt = now();
    const search = new Search(this, { needsProbe: false, isNeeded: () => !this.latest?.isUsable });
    this.connecting = search;
    const winner = await search.after(this.latest);
    const isOverdue = this.unreachedMs + now() - startedAt >= this.timeoutMs;
    const successor = winner ? undefined : this.successorIn(search, isOverdue);
    const refusal = search.isNeeded && !winner && !successor ? search.refusal() : undefined;
    search.end(winner ?? successor);
    if (winner) {
      this.failOver(winner);
    } else if (successor) {
      this.follow(successor);
    } else if (!this.latest?.isUsable) {
      this.errors = search.errors();
      if (refusal) this.owner.refuse(refusal);
      else await sleep(this.nextPauseMs());
      if (!this.latest?.isUsable) this.unreachedMs += now() - startedAt;
    }
    this.connecting = undefined;
    this.wake();
  }

  private nextPauseMs(): number {
    this.pauseMs = Math.min(2 * this.pauseMs, PAUSE_MS_MAX);
    return (this.pauseMs * (1 + Math.random())) / 2;
  }

  /** Moves the calls of a connection that is suspect, if another one passes a probe first. */
  private async rescue(suspect: Connection): Promise<void> {
    this.isRescuing = true;
    const isNeeded = (): boolean => suspect.healthCheck.isSuspect;
    const search = new Search(this, { needsProbe: true, isNeeded });
    const other = this.latest !== suspect && this.latest?.isUsable ? this.latest : undefined;
    const found = await search.after(suspect, other);
    if (found) await sleep(PROBE_LEAD_MS);
    const winner = search.isNeeded && found?.isUsable ? found : undefined;
    const successor = found || other ? undefined : this.successorIn(search, false);
    const isFruitless = search.isNeeded && !winner && !successor;
    search.end(winner ?? successor);
    if (winner) {
      const why = suspect.healthCheck.refusal ?? `no answer for ${this.failoverAfterMs} ms`;
      suspect.retire(why);
      if (winner !== this.latest) this.failOver(winner, suspect);
      const error = new UnavailableError(`${suspect.name}: ${why}`);
      // A transaction that began again would lose its age and its upload.
      if (suspect.healthCheck.mayWaitForMemory) suspect.moveReads(error);
      else suspect.evacuate(error);
    } else if (successor) {
      this.follow(successor);
    } else if (isFruitless) {
      await sleep(this.failoverAfterMs / 2);
    }
    this.isRescuing = false;
  }

  /** Returns a connection to another cluster if the client should follow that. */
  private successorIn(search: Search, isOverdue: boolean): Connection | undefined {
    if (!this.follows || search.hasMetOwn || !search.isNeeded) return undefined;
    return isOverdue || search.isReplaced() ? search.stranger() : undefined;
  }

  private failOver(connection: Connection, left = this.latest): void {
    const isSame = left && isSameEndpoint(left.endpoint, connection.endpoint);
    // Stores close idle connections.
    if (left && !(isSame && left.wasIdleAtEnd)) {
      const message = `failed over from ${left.label} to ${connection.label}: ${left.whyLeft}`;
      this.owner.notices.send({ kind: "failover", message, address: connection.name });
    }
    if (left) this.pace(left, connection);
    this.moveTo(connection);
    this.owner.onFailover(left);
  }

  /** Slows the failovers down once they have come round to an endpoint that has served nothing. */
  private pace(left: Connection, next: Connection): void {
    const hasFailed = ({ endpoint }: Connection): boolean =>
      this.fruitless.some((it) => isSameEndpoint(it, endpoint));
    if (left.hasServed) this.fruitless = [];
    else if (!hasFailed(left)) this.fruitless.push(left.endpoint);
    const longerMs = Math.min(Math.max(2 * this.stayMs, STAY_MS_MIN), STAY_MS_MAX);
    this.stayMs = hasFailed(next) ? longerMs : 0;
    this.stayUntil = now() + this.stayMs;
  }

  private follow(connection: Connection): void {
    const left = this.cluster;
    this.cluster = left.leaveFor(connection.clusterId);
    const reason = `${nameCluster(this.cluster.id)} has replaced ${nameCluster(left.id)}`;
    for (const other of this.connections) {
      if (other !== connection) other.close({ type: "disconnected", reason });
    }
    this.fruitless = [];
    this.moveTo(connection);
    this.owner.notices.send({ kind: "clusterChanged", message: reason, address: connection.name });
    this.owner.onFailover(undefined);
    this.onClusterChange?.();
  }
}

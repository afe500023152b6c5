/** Uses one store until it fails, and then the first of the others that answers (RFC 8305). */

import { lookup } from "node:dns/promises";
import { isIP } from "node:net";

import { InvalidArgumentError, PermissionDeniedError, PinionError } from "../errors";
import { TlsError, UnavailableError } from "../errors";
import type { Exception } from "../wire/rpc";
import { Connection, type ConnectionOwner } from "./connection";
import type { Credentials, Identity } from "./credentials";
import { shakeHands } from "./handshake";
import { type Endpoint, mayBePlain } from "./socket";
import { clearTimeout, setTimeout, type Timer } from "./timers";

/** The share of `failoverAfterMs` for which an address is tried alone: 250 ms by default. */
const HEAD_START_SHARE = 1 / 12;
const PAUSE_MS_MIN = 4;
const PAUSE_MS_MAX = 250;

const UNNEEDED: Exception = { type: "disconnected", reason: "the connection is not needed" };

interface Address {
  readonly host: string;
  readonly port: number;
  /** Why the latest attempt to connect has failed. */
  failure?: PinionError;
}

/** One attempt at each address. */
interface Round {
  readonly identity: Identity | undefined;
  readonly connections: Connection[];
  isOver: boolean;
}

export interface StoresOwner {
  wake(): void;
  /** Another attempt to connect would not help the calls that wait. */
  refuse(error: PinionError): void;
}

export class Stores implements ConnectionOwner {
  /** All that are open, also the retired ones. */
  readonly connections = new Set<Connection>();
  private addresses: Address[];
  private readonly headStartMs: number;
  private latest: Connection | undefined;
  private isConnecting = false;
  private pauseMs = PAUSE_MS_MIN;
  private isClosed = false;

  constructor(
    private readonly owner: StoresOwner,
    addresses: string | readonly string[],
    private readonly credentials: Credentials,
    readonly failoverAfterMs: number,
    timeoutMs: number,
  ) {
    const listed: unknown = typeof addresses === "string" ? addresses.split(",") : addresses;
    if (!Array.isArray(listed) || listed.length === 0) {
      throw new InvalidArgumentError("a client needs the address of at least one store");
    }
    this.addresses = listed.map(parseAddress);
    // Even the last address gets more than half of a call's time.
    const shareMs = timeoutMs / (2 * listed.length + 1);
    this.headStartMs = Math.min(failoverAfterMs * HEAD_START_SHARE, shareMs);
  }

  /** Returns the connection for new calls. Without one, it connects, and wakes the owner later. */
  current(): Connection | undefined {
    if (this.latest?.isUsable) return this.latest;
    if (!this.isConnecting && !this.isClosed) void this.connect();
    return undefined;
  }

  /** Returns whether new calls should wait for the next turn of the event loop. */
  needsPoll(time: number): boolean {
    return this.latest?.needsPoll(time) ?? false;
  }

  /** Says why there is no connection, if there is none. */
  failure(): UnavailableError | undefined {
    if (this.latest?.isUsable) return undefined;
    const reasons = describe(this.addresses.map((address) => address.failure));
    return new UnavailableError(`cannot reach a store: ${reasons || "no answer in time"}`);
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

  async probe(endpoint: Endpoint): Promise<boolean> {
    const round = this.beginRound();
    if (round instanceof PinionError) return false;
    const opened = await this.open(endpoint, round);
    endRound(round, undefined);
    return opened instanceof Connection;
  }

  private async connect(): Promise<void> {
    this.isConnecting = true;
    const round = this.beginRound();
    const refusal = round instanceof PinionError ? round : await this.tryAll(round);
    if (refusal) {
      this.owner.refuse(refusal);
    } else if (!this.latest?.isUsable) {
      await new Promise<void>((resolve) => setTimeout(resolve, this.nextPauseMs()).unref());
    }
    this.isConnecting = false;
    this.wake();
  }

  private nextPauseMs(): number {
    this.pauseMs = Math.min(2 * this.pauseMs, PAUSE_MS_MAX);
    return (this.pauseMs * (1 + Math.random())) / 2;
  }

  private beginRound(): Round | PinionError {
    try {
      return { identity: this.credentials.reload(), connections: [], isOver: false };
    } catch (error) {
      return error instanceof PinionError ? error : new TlsError(String(error));
    }
  }

  /** Sets `latest` if a store answers. Returns an error if another round would not help. */
  private async tryAll(round: Round): Promise<PinionError | undefined> {
    const won = await race(this.addresses, this.headStartMs, async (address) => {
      const opened = await this.openFirst(address, round);
      if (opened instanceof Connection) return { address, connection: opened };
      if (!round.isOver) address.failure = opened;
      return undefined;
    });
    endRound(round, won?.connection);
    if (won) {
      const next = this.addresses.indexOf(won.address) + 1;
      const rotated = [...this.addresses.slice(next), ...this.addresses.slice(0, next)];
      this.addresses = rotated.map(({ host, port }) => ({ host, port }));
      this.latest = won.connection;
      this.pauseMs = PAUSE_MS_MIN;
      return undefined;
    }
    const failures = this.addresses.map((address) => address.failure);
    if (failures.every((it) => it instanceof TlsError)) return new TlsError(describe(failures));
    return failures.find((it) => it instanceof PermissionDeniedError);
  }

  /** Tries all IP addresses of a host. */
  private async openFirst(address: Address, round: Round): Promise<Connection | PinionError> {
    const { host, port } = address;
    const ips = await resolve(host, this.failoverAfterMs);
    if (ips instanceof Error) return new UnavailableError(`${host}:${port}: ${ips.message}`);
    const failures: PinionError[] = [];
    const won = await race(ips, this.headStartMs, async (ip) => {
      const opened = await this.open({ host, port, ip }, round);
      if (opened instanceof Connection) return opened;
      failures.push(opened);
      return undefined;
    });
    // What a store has said matters more than an address at which there is none.
    return won ?? failures.find((it) => !it.retryable) ?? new UnavailableError(describe(failures));
  }

  private async open(endpoint: Endpoint, round: Round): Promise<Connection | PinionError> {
    for (let { identity } = round; ; identity = undefined) {
      if (round.isOver || this.isClosed) return new UnavailableError(UNNEEDED.reason);
      const connection = new Connection(this, endpoint, identity);
      this.connections.add(connection);
      round.connections.push(connection);
      const failure = await shakeHands(connection, identity, this.credentials.description);
      if (!failure) return connection;
      // The store may have changed to TLS since the client fell back to a plain connection.
      if (identity !== round.identity) return new UnavailableError(failure.message);
      const { socketError, isReady } = connection;
      if (!(identity?.allowsPlain && !isReady && socketError && mayBePlain(socketError))) {
        return failure;
      }
    }
  }
}

function endRound(round: Round, winner: Connection | undefined): void {
  round.isOver = true;
  for (const connection of round.connections) {
    if (connection !== winner) connection.close(UNNEEDED);
  }
}

/** Tries the next candidate after each failure or head start, and returns the first result. */
function race<Candidate, Result>(
  candidates: readonly Candidate[],
  headStartMs: number,
  attempt: (candidate: Candidate) => Promise<Result | undefined>,
): Promise<Result | undefined> {
  return new Promise((resolve, reject) => {
    let started = 0;
    let failed = 0;
    let timer: Timer | undefined;
    const onEnd = (result: Result | undefined): void => {
      if (result !== undefined || ++failed === candidates.length) {
        started = candidates.length;
        resolve(result);
      }
      startNext();
    };
    const startNext = (): void => {
      clearTimeout(timer);
      if (started === candidates.length) return;
      attempt(candidates[started++]).then(onEnd, reject);
      timer = setTimeout(startNext, headStartMs).unref();
    };
    startNext();
  });
}

/** Returns at least one IP address, in the order that the system prefers. */
async function resolve(host: string, patienceMs: number): Promise<string[] | Error> {
  if (isIP(host)) return [host];
  let timer: Timer | undefined;
  const late = new Promise<[]>((resolve) => {
    timer = setTimeout(() => resolve([]), patienceMs).unref();
  });
  try {
    const found = await Promise.race([lookup(host, { all: true }), late]);
    if (found.length === 0) return new Error("no answer from the resolver");
    return [...new Set(found.map((it) => it.address))];
  } catch (error) {
    return error instanceof Error ? error : new Error(String(error));
  } finally {
    clearTimeout(timer);
  }
}

function describe(failures: (PinionError | undefined)[]): string {
  return [...new Set(failures.flatMap((failure) => failure?.message ?? []))].join("; ");
}

function parseAddress(address: unknown): Address {
  const parts = /^(?:\[([^\]/\s]+)\]|([^[\]/\s]+)):(\d{1,5})$/.exec(String(address).trim());
  const port = Number(parts?.[3]);
  if (!parts || port < 1 || port > 65_535) {
    throw new InvalidArgumentError(`"${String(address)}" is not an address of the form HOST:PORT`);
  }
  return { host: parts[1] || parts[2], port };
}

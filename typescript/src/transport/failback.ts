/**
 * Brings a client back to the first endpoint that serves.
 *
 * It has no timer. The dispatcher starts it when it sends calls, so an idle client does nothing.
 */

import type { Notices } from "../notices";
import type { Connection } from "./connection";
import { now } from "./deadline";
import { type Address, type Endpoint, isSameEndpoint } from "./endpoints";
import { leadsTo, Search } from "./search";
import type { Stores } from "./failover";
import { jittered } from "./waiting";

const RETURN_PERIOD_MS_MIN = 5000;
const RETURN_PERIOD_MS_MAX = 60_000;
/** A return has failed if the client must leave again within this time. */
const SETTLED_MS = 60_000;

export class Failback {
  /** When `run` has work. */
  dueAt = Infinity;
  private returnAt = Infinity;
  private returnPeriodMs = RETURN_PERIOD_MS_MIN;
  private returnedAt = -Infinity;
  /** The endpoint of the latest return, until the client leaves it. */
  private returnedTo: Endpoint | undefined;
  /** An earlier endpoint that leads to the store which the client uses. */
  private alias: Endpoint | undefined;
  private isRunning = false;

  constructor(
    private readonly stores: Stores,
    private readonly notices: Notices,
  ) {}

  /** `left` is undefined for the first connection to a cluster. */
  onFailover(left: Connection | undefined): void {
    const time = now();
    if (!left || time - this.returnedAt >= SETTLED_MS) {
      this.returnPeriodMs = RETURN_PERIOD_MS_MIN;
    } else if (this.returnedTo && isSameEndpoint(this.returnedTo, left.endpoint)) {
      this.returnPeriodMs = Math.min(2 * this.returnPeriodMs, RETURN_PERIOD_MS_MAX);
    }
    this.returnedTo = undefined;
    this.alias = undefined;
    this.returnAt = time + jittered(this.returnPeriodMs);
    this.schedule();
  }

  onLearned(): void {
    this.returnAt = now();
    this.schedule();
  }

  async run(): Promise<void> {
    const { latest } = this.stores;
    if (!latest?.isUsable) return;
    this.isRunning = true;
    this.schedule();
    const { learned } = this.stores.cluster;
    await this.tryToReturn(latest);
    if (this.stores.cluster.learned !== learned) this.returnAt = now();
    this.isRunning = false;
    this.schedule();
  }

  private schedule(): void {
    this.dueAt = this.isRunning ? Infinity : this.returnAt;
  }

  private async tryToReturn(current: Connection): Promise<void> {
    const { stores } = this;
    const isNeeded = (): boolean => stores.latest === current && current.isUsable;
    const search = new Search(stores, { needsProbe: true, isBackground: true, isNeeded });
    const earlier = await this.endpointsBefore(current, search);
    const found = await search.among(earlier);
    if (!search.isNeeded) {
      search.end();
      return;
    }
    const isFirst = earlier.length === 0 && search.errors().length === 0;
    this.returnAt = isFirst ? Infinity : now() + jittered(this.returnPeriodMs);
    if (!found || (found.storeId !== undefined && found.storeId === current.storeId)) {
      this.alias = found?.endpoint ?? this.alias;
      search.end();
      return;
    }
    search.end(found);
    stores.moveTo(found);
    this.alias = undefined;
    this.returnedAt = now();
    this.returnedTo = found.endpoint;
    const message = `moved from ${current.label} to ${found.label}, which this client prefers`;
    this.notices.send({ kind: "move", message, address: found.name });
  }

  private async endpointsBefore(current: Connection, search: Search): Promise<Endpoint[]> {
    const { cluster, given } = this.stores;
    const used = this.alias ?? current.endpoint;
    const [learned, own] = await endpointsUntil(cluster.learned, search, (endpoint) => {
      return leadsTo(endpoint, current) || isSameEndpoint(endpoint, used);
    });
    if (own && (used.address.storeId !== undefined || isSameEndpoint(own, used))) return learned;
    const [earlier] = await endpointsUntil(given, search, (endpoint) => {
      return isSameEndpoint(endpoint, current.endpoint) || isSameEndpoint(endpoint, used);
    });
    // The client stays with its store if the learned address of that can be reached.
    return own && earlier.length > 0 ? [...learned, own, ...earlier] : [...learned, ...earlier];
  }
}

/** Returns the endpoints before the first that fits, and that one. */
async function endpointsUntil(
  addresses: readonly Address[],
  search: Search,
  fits: (endpoint: Endpoint) => boolean,
): Promise<[Endpoint[], Endpoint?]> {
  const earlier: Endpoint[] = [];
  for (const address of addresses) {
    if (!search.isNeeded) break;
    for (const endpoint of await search.resolve(address)) {
      if (fits(endpoint)) return [earlier, endpoint];
      earlier.push(endpoint);
    }
  }
  return [earlier];
}

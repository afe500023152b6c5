/**
 * Learns of each change of a cluster's stores, also while the client is idle. One call always waits
 * at a store for a change of the list (long polling).
 */

import { PermissionDeniedError } from "../errors";
import { type AdminStoreRecord, adminStores } from "../generated/codec";
import type { Cluster } from "./cluster";
import type { Connection } from "./connection";
import { now } from "./deadline";
import type { Address } from "./endpoints";
import type { Stores } from "./failover";
import { fromException } from "./retry";
import { Search } from "./search";
import { jittered, sleep, within } from "./waiting";

/** How long a store holds the call. A store that falls silent is noticed after this time. */
const WAIT_MS = 5000;
/** The pause between two calls. It doubles, up to `WAIT_MS`, while no store serves for long. */
const PAUSE_MS_MIN = 50;
/** How often a store is asked that denies the call. */
const POLL_PERIOD_MS = 20_000;

export class Discovery {
  constructor(
    private readonly stores: Stores,
    private readonly onLearned: () => void,
  ) {}

  /** Runs until the client is closed, or leaves its present cluster. */
  async run(): Promise<void> {
    const { stores } = this;
    const { cluster } = stores;
    let pauseMs = PAUSE_MS_MIN;
    while (this.isNeeded(cluster)) {
      const startedAt = now();
      const own = this.ownConnection();
      const hasServed = await (own ? this.learnOn(own, cluster) : this.learnElsewhere(cluster));
      if (hasServed && now() - startedAt >= WAIT_MS) pauseMs = PAUSE_MS_MIN;
      await sleep(jittered(pauseMs));
      pauseMs = Math.min(2 * pauseMs, WAIT_MS);
    }
  }

  private isNeeded(cluster: Cluster): boolean {
    return !this.stores.isClosed && !cluster.isLeft;
  }

  private ownConnection(): Connection | undefined {
    const { latest } = this.stores;
    return latest?.isUsable ? latest : undefined;
  }

  /** An idle client does not fail over, so this opens a connection of its own. */
  private async learnElsewhere(cluster: Cluster): Promise<boolean> {
    const { stores } = this;
    const purpose = { needsProbe: true, isBackground: true, isNeeded: () => true };
    const search = new Search(stores, purpose);
    const found = await search.after(stores.latest);
    search.end(found);
    if (!found) return false;
    const hasServed = await this.learnOn(found, cluster);
    found.close({ type: "disconnected", reason: "the connection is not needed" });
    return hasServed;
  }

  /** Ends when the store fails, or another connection is better. Returns whether it has served. */
  private async learnOn(connection: Connection, cluster: Cluster): Promise<boolean> {
    let version: bigint | undefined = 0n;
    let hasServed = false;
    do {
      version = await this.ask(connection, version, cluster);
      if (version === undefined) break;
      hasServed = true;
      await sleep(jittered(version === 0n ? POLL_PERIOD_MS : PAUSE_MS_MIN));
    } while (this.isNeeded(cluster) && (this.ownConnection() ?? connection) === connection);
    return hasServed;
  }

  /** Returns the list's version, 0 if the store denies the call, or undefined after a failure. */
  private async ask(
    connection: Connection,
    knownVersion: bigint,
    cluster: Cluster,
  ): Promise<bigint | undefined> {
    const asked = connection.request(adminStores, { knownVersion, waitMs: WAIT_MS });
    // A blocked event loop uses up only one of these two times.
    const answer =
      (await within(WAIT_MS, asked)) ?? (await within(this.stores.failoverAfterMs, asked));
    if (answer && "reason" in answer) {
      const error = fromException(connection.name, answer, "read");
      return error instanceof PermissionDeniedError && !connection.end ? 0n : undefined;
    }
    if (answer?.which === "stores") {
      if (answer.stores.length > 0) this.learn(answer.stores, cluster);
      return answer.version;
    }
    // An idle client has no other call that would take it away from this store.
    const ownCount = answer ? 0 : 1;
    if (connection.unansweredCount <= ownCount) connection.retire("it does not name the stores");
    return undefined;
  }

  private learn(records: readonly AdminStoreRecord[], cluster: Cluster): void {
    const learned = this.stores.ranking.rankStores(records);
    if (cluster.isLeft || toText(learned) === toText(cluster.learned)) return;
    cluster.learned = learned;
    this.onLearned();
  }
}

function toText(addresses: readonly Address[]): string {
  return addresses.map(({ storeId, host, port }) => `${storeId} ${host} ${port}`).join();
}

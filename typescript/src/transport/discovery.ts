/** Learns the stores of a client's cluster, also while the client is idle. */

import { type AdminStoreRecord, adminStores } from "../generated/codec";
import type { Connection } from "./connection";
import type { Address } from "./endpoints";
import { Search } from "./search";
import type { Stores } from "./failover";
import { clearTimeout, setTimeout, type Timer } from "./timers";
import { jittered, within } from "./waiting";

export class Discovery {
  static periodMs = 20_000;
  private timer: Timer | undefined;

  constructor(
    private readonly stores: Stores,
    private readonly onLearned: () => void,
  ) {}

  /** Asks at once, and then in each period. */
  start(): void {
    this.stop();
    this.timer = setTimeout(() => this.start(), jittered(Discovery.periodMs)).unref();
    void this.learn();
  }

  stop(): void {
    clearTimeout(this.timer);
  }

  private async learn(): Promise<void> {
    const { cluster, ranking, latest } = this.stores;
    const records = (latest?.isUsable && (await this.ask(latest))) || (await this.askElsewhere());
    if (!records?.length || cluster.isLeft) return;
    const learned = ranking.rankStores(records);
    if (toText(learned) === toText(cluster.learned)) return;
    cluster.learned = learned;
    this.onLearned();
  }

  /** Returns no records after a refusal, and undefined if the store does not answer. */
  private async ask(connection: Connection): Promise<readonly AdminStoreRecord[] | undefined> {
    const answer = await within(this.stores.failoverAfterMs, connection.request(adminStores, {}));
    if (!answer || connection.end) return undefined;
    return "reason" in answer || answer.which !== "stores" ? [] : answer.stores;
  }

  /** An idle client does not fail over, so this opens a connection for the one question. */
  private async askElsewhere(): Promise<readonly AdminStoreRecord[] | undefined> {
    const { stores } = this;
    const purpose = { needsProbe: true, isBackground: true, isNeeded: () => true };
    const search = new Search(stores, purpose);
    const found = await search.after(stores.latest);
    const records = found && (await this.ask(found));
    search.end();
    return records;
  }
}

function toText(addresses: readonly Address[]): string {
  return addresses.map(({ storeId, host, port }) => `${storeId} ${host} ${port}`).join();
}

/**
 * The spare connection, on which slow keep-alives are sent again. It leads to another endpoint if
 * there is one, and has no other calls, so it also passes the client's own uploads.
 */

import type { Connection } from "./connection";
import { now } from "./deadline";
import { Search } from "./search";
import type { Stores } from "./failover";
import { sleep } from "./waiting";

const PAUSE_MS = 500;
const IDLE_MS_MAX = 30_000;

export class Spare {
  private connection: Connection | undefined;
  private isConnecting = false;
  private usedAt = 0;

  constructor(private readonly stores: Stores) {}

  /** Without a connection, it connects, and wakes the dispatcher later. */
  current(): Connection | undefined {
    this.usedAt = now();
    if (this.connection?.isUsable) return this.connection;
    if (!this.isConnecting && !this.stores.isClosed) void this.connect();
    return undefined;
  }

  /** Closes the connection if no keep-alive has needed it lately. */
  trim(): void {
    if (now() - this.usedAt > IDLE_MS_MAX) this.connection?.retire("it is idle");
  }

  private async connect(): Promise<void> {
    const { stores } = this;
    this.isConnecting = true;
    const purpose = { needsProbe: true, isBackground: true, isNeeded: () => true };
    const search = new Search(stores, purpose);
    const connection = await search.after(stores.latest);
    search.end(connection);
    this.connection = connection;
    if (connection) connection.isSpare = true;
    else await sleep(PAUSE_MS);
    this.isConnecting = false;
    stores.wake();
  }
}

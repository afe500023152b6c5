/** What a client knows of its cluster. A client that follows another cluster gets a new object. */

import { InvalidArgumentError, StoreError } from "../errors";
import type { Address } from "./endpoints";

/** The client remembers so many ended leases and named transactions. */
const REMEMBERED_MAX = 8192;
const MISMATCH = "clusterNotMatch";

export class Cluster {
  /** Whether the client has gone on to another cluster. */
  isLeft = false;
  /** The client's latest commit. */
  commitTs = 0n;
  /** The stores that the client has learned, in the order of their ranks. */
  learned: readonly Address[] = [];
  private readonly ownIds = new Set<bigint>();

  /**
   * `id` is undefined until a store has told it. `foreignIds` has the leases and the start
   * timestamps of earlier clusters, which no call may name.
   */
  constructor(
    public id: bigint | undefined,
    readonly foreignIds = new Set<bigint>(),
  ) {}

  noteCommit(commitTs: bigint): void {
    if (commitTs > this.commitTs) this.commitTs = commitTs;
  }

  /** Keeps a lease's id or a start timestamp of this cluster away from later clusters. */
  remember(id: bigint): void {
    const ids = this.isLeft ? this.foreignIds : this.ownIds;
    ids.add(id);
    for (const oldest of this.ownIds) {
      if (this.ownIds.size <= REMEMBERED_MAX) break;
      this.ownIds.delete(oldest);
    }
  }

  /** Returns the cluster that takes the place of this one. */
  leaveFor(id: bigint | undefined): Cluster {
    this.isLeft = true;
    for (const own of this.ownIds) this.foreignIds.add(own);
    this.ownIds.clear();
    return new Cluster(id, this.foreignIds);
  }
}

export function parseClusterId(text: string): bigint {
  const id = typeof text === "string" && /^[0-9a-f]{16}$/i.test(text) ? BigInt(`0x${text}`) : 0n;
  if (id !== 0n) return id;
  throw new InvalidArgumentError("clusterId must be the 16 hexadecimal digits of `pinion init`");
}

export function nameCluster(id: bigint | undefined): string {
  return id === undefined ? "an unknown cluster" : `cluster ${id.toString(16).padStart(16, "0")}`;
}

export function mismatchError(message: string): StoreError {
  return Object.assign(new StoreError(message), { kind: MISMATCH, code: MISMATCH });
}

/** The error of work that has begun in a cluster which the client has left. */
export function leftError({ id }: Cluster): StoreError {
  return mismatchError(`the call belongs to ${nameCluster(id)}, which another has replaced`);
}

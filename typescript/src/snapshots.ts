/** The calls of transactional keys that need no transaction. */

import { type CallOptions, checkDuration, checkUint64 } from "./arguments";
import { InvalidArgumentError, ProtocolError } from "./errors";
import * as codec from "./generated/codec";
import { refuseForeignChanges } from "./lease-calls";
import { plan } from "./transport/call";

const AGE_MS_MAX = 2 ** 32 - 1;

export interface SnapshotOptions extends CallOptions {
  /** Reads the snapshot of this timestamp, such as that of a commit. The default is now. */
  readonly at?: bigint | undefined;
  /** The snapshot may be so old, which can save the store a request for a timestamp. */
  readonly ageMaxMs?: number | undefined;
  /** Followers may answer. The result is the same as the leader's. */
  readonly fromReplicas?: boolean | undefined;
}

/** A transactional key's value, or null, with its version. */
export interface VersionedValue {
  readonly value: Buffer | null;
  /**
   * The timestamp of the key's last change, for the condition `unchangedSince`. It is 0 for a
   * transaction's own write, and may be 0 for an absent key.
   */
  readonly version: bigint;
}

/** @internal */
export const plans = {
  get: plan(codec.txnGet, "read", ({ results }, { keys }) =>
    checkFound(results, keys).map(toValue),
  ),
  getVersioned: plan(codec.txnGet, "read", ({ results, readTs }, { keys }) => ({
    found: checkFound(results, keys).map(toVersionedValue),
    readTs,
  })),
  scan: plan(codec.txnScan, "read", (answer) => answer),
  atomicWrite: {
    ...plan(codec.txnAtomicWrite, "commit", (answer) => answer.committedTs),
    isTransaction: true,
    refuseForeign: refuseForeignChanges,
  },
};

/** @internal */
export function toSnapshot({ at, ageMaxMs, fromReplicas = false }: SnapshotOptions): {
  readTs: bigint;
  ageMaxMs: number;
  fromReplica: boolean;
} {
  if (at === 0n || (at !== undefined && ageMaxMs !== undefined)) {
    throw new InvalidArgumentError("`at` must be a timestamp above 0, and excludes `ageMaxMs`");
  }
  const ageMs = ageMaxMs === undefined ? 0 : Math.floor(checkDuration("ageMaxMs", ageMaxMs));
  const readTs = checkUint64("at", at ?? 0n);
  return { readTs, ageMaxMs: Math.min(ageMs, AGE_MS_MAX), fromReplica: fromReplicas };
}

/** @internal */
export function checkFound(
  results: codec.TxnFound[],
  keys: readonly unknown[] = [],
): codec.TxnFound[] {
  if (results.length !== keys.length) throw new ProtocolError("a get lacks results");
  for (const found of results) {
    if (found.which === "unknown") throw new ProtocolError("the result of a get is unknown");
  }
  return results;
}

/** @internal */
export function toValue(found: codec.TxnFound): Buffer | null {
  return found.which === "value" ? found.value : null;
}

/** @internal */
export function toVersionedValue(found: codec.TxnFound): VersionedValue {
  return { value: toValue(found), version: found.commitTs };
}

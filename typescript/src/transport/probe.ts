/** A probe is a call of `Txn.reserve`, which succeeds only if the store reaches its cluster. */

import { type PinionError, PermissionDeniedError } from "../errors";
import { txnReserve } from "../generated/codec";
import type { Connection } from "./connection";
import { fromError, fromException } from "./retry";

/** In units of `failoverAfterMs`. An answer at the store's timeout would hide a silence. */
const TIMEOUT_FACTOR = 4;
const TIMEOUT_MS_MIN = 10_000;
const TIMEOUT_MS_MAX = 60_000;

/** Returns why the store does not serve, or nothing. It waits as long as the connection lives. */
export async function probe(
  connection: Connection,
  failoverAfterMs: number,
): Promise<PinionError | undefined> {
  const wantedMs = Math.max(Math.ceil(TIMEOUT_FACTOR * failoverAfterMs), TIMEOUT_MS_MIN);
  const header = { timeoutMs: Math.min(wantedMs, TIMEOUT_MS_MAX) };
  const answer = await connection.request(txnReserve, { header });
  if ("reason" in answer) {
    const error = fromException(connection.name, answer, "read");
    return error instanceof PermissionDeniedError && !connection.end ? undefined : error;
  }
  return answer.which === "error" ? fromError(answer.error, "read") : undefined;
}

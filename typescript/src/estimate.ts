/** Estimates of how much a range holds. */

import type { Context } from "./context";
import { ProtocolError } from "./errors";
import { adminUsage } from "./generated/codec";
import { type Range, toBounds } from "./range";
import { plan } from "./transport/call";
import type { Deadline } from "./transport/deadline";

/** What one replica of a range holds, in raw and transactional keys together. */
export interface Estimate {
  /** Past versions and deleted values count until they are compacted. */
  readonly bytes: number;
  /** The number of keys. It can be wrong several times over. */
  readonly keys: number;
  /** The part of `bytes` that belongs to transactional keys. */
  readonly transactionalBytes: number;
  /** False if no replica has answered for a part of the range. That part counts as empty. */
  readonly isComplete: boolean;
}

const USAGE = plan(adminUsage, "read", ({ estimate: { ranges } }): Estimate => {
  if (ranges.length !== 1) throw new ProtocolError("an estimate lacks its range");
  const [{ bytes, keys, transactionalBytes, isComplete }] = ranges;
  return {
    bytes: Number(bytes),
    keys: Number(keys),
    transactionalBytes: Number(transactionalBytes),
    isComplete,
  };
});

/** @internal */
export async function estimate(
  context: Context,
  range: Range,
  deadline: Deadline,
): Promise<Estimate> {
  const bounds = toBounds(range);
  if (!bounds) return { bytes: 0, keys: 0, transactionalBytes: 0, isComplete: true };
  return context.call(USAGE, { ranges: [bounds] }, deadline);
}

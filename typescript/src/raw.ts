/** The calls of raw keys, and batches that repeat only their refused operations. */

import { checkAbsent, checkData, checkObject, type Data } from "./arguments";
import type { Context } from "./context";
import { InvalidArgumentError, PinionError, ProtocolError, UndeterminedError } from "./errors";
import * as codec from "./generated/codec";
import { warnOfOperation } from "./options";
import { type Origin, plan, type Success } from "./transport/call";
import type { Deadline } from "./transport/deadline";
import { fromError, fromUnknown } from "./transport/failures";
import type { Init } from "./wire/writer";

/** An operation of `Client.batch`. */
export type Operation =
  | { readonly type: "get"; readonly key: Data }
  | { readonly type: "put"; readonly key: Data; readonly value: Data }
  | { readonly type: "delete"; readonly key: Data };

/** The value of a get, or null for an absent key and for a write that is done, or an error. */
export type OperationResult = Buffer | null | PinionError;

type Encoded = Init<codec.RawOperation>;

const done = (): undefined => undefined;

/** @internal */
export const plans = {
  get: plan(codec.rawGet, "read", (answer) => (answer.which === "value" ? answer.value : null)),
  put: plan(codec.rawPut, "write", done),
  delete: plan(codec.rawDelete, "write", done),
  batchPut: plan(codec.rawBatchPut, "write", done),
  batchDelete: plan(codec.rawBatchDelete, "write", done),
  deleteRange: plan(codec.rawDeleteRange, "range", done),
  scan: plan(codec.rawScan, "read", (answer) => answer.page),
  compareAndSwap: plan(codec.rawCompareAndSwap, "write", (answer) => answer.outcome.swapped),
  ttl: plan(codec.rawGetTtl, "read", (answer) => {
    if (answer.which === "remainingMs") return Number(answer.remainingMs);
    return answer.which === "forever" ? Infinity : null;
  }),
};

const READING_BATCH = plan(codec.rawBatch, "read", toResults);
const WRITING_BATCH = plan(codec.rawBatch, "batch", toResults);

/** @internal Throws only if nothing was done, or if the outcome of the whole is unknown. */
export async function runBatch(
  context: Context,
  operations: readonly Operation[],
  ttlMs: bigint,
  deadline: Deadline,
): Promise<OperationResult[]> {
  const encoded = operations.map((operation) => encode(operation, context.family, ttlMs));
  operations.forEach(warnOfOperation);
  const results: OperationResult[] = [];
  let pending = encoded.map((_, index) => index);
  while (pending.length > 0) {
    const sent = pending.map((index) => encoded[index]);
    const batch = sent.every((it) => it.which === "get") ? READING_BATCH : WRITING_BATCH;
    try {
      if (results.length > 0 && !(await context.dispatcher.backOff(deadline))) break;
      const answers = await context.call(batch, { operations: sent }, deadline);
      pending.forEach((index, place) => (results[index] = answers[place]));
    } catch (error) {
      if (results.length === 0 || !(error instanceof PinionError)) throw error;
      for (const index of pending) results[index] = error;
      break;
    }
    pending = pending.filter((index) => isError(results[index]) && results[index].retryable);
  }
  context.dispatcher.notices.noteFailure(results.find((it) => it instanceof UndeterminedError));
  return results;
}

/** @internal Returns a batch's values, or throws one of its errors: an unknown outcome first. */
export function valuesOf(results: OperationResult[], isWrite: boolean): (Buffer | null)[] {
  const errors = results.filter(isError);
  const error = errors.find((it) => it instanceof UndeterminedError) ?? errors.at(0);
  if (!error) return results as (Buffer | null)[];
  if (isWrite && errors.length < results.length) error.retryable = false;
  throw error;
}

/** @internal Takes an operation, or the options of a write. */
export function checkUnconditional(fields: object | undefined): void {
  if (fields === undefined) return;
  checkAbsent(fields, "if", "raw keys have no conditions, so use compareAndSwap or atomicWrite");
  checkAbsent(fields, "lease", "raw keys have no leases, so use ttlMs or atomicWrite");
}

function isError(result: OperationResult): result is PinionError {
  return result instanceof PinionError;
}

function encode(operation: Operation, family: number, ttlMs: bigint): Encoded {
  const key = checkData("a key", checkObject("an operation", operation).key);
  checkUnconditional(operation);
  if ("ttlMs" in operation) throw new InvalidArgumentError("`ttlMs` is an option of a whole batch");
  switch (operation.type) {
    case "get":
    case "delete":
      return { which: operation.type, key, family };
    case "put":
      return { which: "put", key, family, put: checkData("a value", operation.value), ttlMs };
    default:
      throw new InvalidArgumentError('the type of an operation must be "get", "put" or "delete"');
  }
}

function toResults(
  { results }: Success<codec.RawBatchAnswer>,
  { operations = [] }: Init<codec.RawBatchRequest>,
  origin: Origin,
): OperationResult[] {
  if (results.length !== operations.length) throw new ProtocolError("a batch lacks results");
  return results.map((result, index) => {
    if (result.which === "value") return result.value;
    if (result.which === "done" || result.which === "notFound") return null;
    const effect = operations[index].which === "get" ? "read" : "write";
    const error = result.which === "error" ? fromError(result.error, effect) : fromUnknown(effect);
    origin.judge(error);
    return error;
  });
}

/** The arguments that many calls share, and their checks. */

import { isUint8Array } from "node:util/types";

import { InvalidArgumentError } from "./errors";
import { Deadline } from "./transport/deadline";

/** A key or a value. Text is stored as UTF-8. Do not change bytes while a call has them. */
export type Data = string | Uint8Array;

/** A lease's id, or what `Client.lease` has returned. */
export type LeaseRef = bigint | { readonly id: bigint };

export interface CallOptions {
  /** Cancels the call. A write that was sent then fails with `UndeterminedError`. */
  readonly signal?: AbortSignal | undefined;
  /** The time for the call with all its retries. The default is the client's. */
  readonly timeoutMs?: number | undefined;
}

const UINT64_MAX = 2n ** 64n - 1n;

/** @internal */
export function deadlineOf(options: CallOptions | undefined, defaultMs: number): Deadline {
  if (options === undefined) return new Deadline(defaultMs);
  const { signal, timeoutMs = defaultMs } = checkObject("the options", options);
  if (signal !== undefined && typeof (signal as AbortSignal | null)?.aborted !== "boolean") {
    throw wrong("signal", "an AbortSignal", signal);
  }
  return new Deadline(checkDuration("timeoutMs", timeoutMs), signal);
}

/** @internal */
export function checkData(name: string, data: Data): Data {
  if (typeof data === "string" || data instanceof Uint8Array || isUint8Array(data)) return data;
  throw wrong(name, "a string or a Uint8Array", data);
}

/** @internal Returns a copy. */
export function toBuffer(name: string, data: Data): Buffer {
  return typeof data === "string" ? Buffer.from(data) : Buffer.from(checkData(name, data));
}

/** @internal */
export function toKeys(keys: Iterable<Data>): Data[] {
  return toArray("keys", keys).map((key) => checkData("a key", key));
}

/** @internal */
export function toArray<T>(name: string, items: Iterable<T>): T[] {
  const isIterable = typeof items === "object" && Symbol.iterator in Object(items);
  if (!isIterable || isUint8Array(items)) throw wrong(name, "a list", items);
  return Array.from(items);
}

/** @internal */
export function checkObject<T extends object>(name: string, value: T): T {
  if (typeof value === "object" && (value as T | null) !== null) return value;
  throw wrong(name, "an object", value);
}

/** @internal Refuses a field that belongs to the other kind of keys, and would have no effect. */
export function checkAbsent(fields: object | undefined, name: string, advice: string): void {
  if ((fields as Record<string, unknown> | undefined)?.[name] === undefined) return;
  throw new InvalidArgumentError(`\`${name}\` does not apply here: ${advice}`);
}

/** @internal */
export function checkDuration(name: string, ms: number): number {
  if (typeof ms === "number" && ms > 0 && ms <= Number.MAX_SAFE_INTEGER) return ms;
  throw wrong(name, "a positive number of milliseconds", ms);
}

/** @internal The store takes 0 for no expiry. */
export function toTtl(ttlMs: number | undefined): bigint {
  if (ttlMs === undefined) return 0n;
  if (!(ttlMs >= 1)) throw wrong("ttlMs", "at least 1, or left out for a permanent key", ttlMs);
  return BigInt(Math.ceil(checkDuration("ttlMs", ttlMs)));
}

/** @internal */
export function checkUint64(name: string, value: bigint): bigint {
  if (typeof value === "bigint" && value >= 0n && value <= UINT64_MAX) return value;
  throw wrong(name, "a bigint of 64 bits without a sign", value);
}

/** @internal */
export function checkInt64(name: string, value: bigint): bigint {
  if (typeof value === "bigint" && BigInt.asIntN(64, value) === value) return value;
  throw wrong(name, "a bigint of 64 bits with a sign", value);
}

/** @internal */
export function toLeaseId(lease: LeaseRef): bigint {
  const id = typeof lease === "object" ? checkObject("a lease", lease).id : lease;
  return checkUint64("a lease's id", id);
}

/** @internal It shows no text or bytes, which may be secret. */
export function wrong(name: string, expected: string, value: unknown): InvalidArgumentError {
  const isPlain = typeof value === "number" || typeof value === "bigint" || value === null;
  const got = isPlain ? `${String(value)}${typeof value === "bigint" ? "n" : ""}` : typeof value;
  return new InvalidArgumentError(`${name} must be ${expected}, not ${got}`);
}

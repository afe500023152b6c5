/** Ranges of keys, and their reading page by page, for raw and transactional keys alike. */

import { checkObject, type Data, toBuffer, wrong } from "./arguments";
import { InvalidArgumentError, ProtocolError } from "./errors";
import type { TxnPair } from "./generated/codec";

/** Pages double, so a caller who stops early fetches little in vain. */
const FIRST_PAGE_PAIRS = 1024;
const PAGE_PAIRS_MAX = 8192;
const DELETING_ALL = "deleteAll and txnDeleteAll remove all keys";

/** The keys from `start` to before `end` that begin with `prefix`. An empty `end` is no end. */
export interface Range {
  readonly start?: Data | undefined;
  readonly end?: Data | undefined;
  readonly prefix?: Data | undefined;
}

export interface ScanOptions {
  /** The number of pairs at most. */
  readonly limit?: number | undefined;
  /** Begins with the last key of the range. */
  readonly reverse?: boolean | undefined;
  /** Leaves the values empty. */
  readonly keysOnly?: boolean | undefined;
}

export interface Pair {
  readonly key: Buffer;
  readonly value: Buffer;
}

export interface VersionedPair extends Pair {
  /** The timestamp of the key's last change, for the condition `unchangedSince`. */
  readonly version: bigint;
}

/** @internal */
export interface Bounds {
  start: Buffer;
  end: Buffer;
}

/** @internal */
export type PageRequest = Bounds & { limit: number; reverse: boolean; keysOnly: boolean };

/** @internal */
export interface Page<Stored extends Pair = Pair> {
  readonly pairs: readonly Stored[];
  readonly resumeKey: Buffer;
}

/** @internal Returns undefined if the range has no keys. */
export function toBounds(range: Range): Bounds | undefined {
  // A misspelt name, or a key in place of a range, must not mean all keys.
  const names = ["start", "end", "prefix"];
  const isRange = !ArrayBuffer.isView(checkObject("a range", range));
  if (!isRange || Object.keys(range).some((name) => !names.includes(name))) {
    throw new InvalidArgumentError("a range has only the fields `start`, `end` and `prefix`");
  }
  let start = toBuffer("start", range.start ?? "");
  let end = toBuffer("end", range.end ?? "");
  const prefix = toBuffer("prefix", range.prefix ?? "");
  if (end.length > 0 && start.compare(end) > 0) {
    throw new InvalidArgumentError("start must not be after end, also in a reverse scan");
  }
  if (prefix.compare(start) > 0) start = prefix;
  const after = endOfPrefix(prefix);
  if (after.length > 0 && (end.length === 0 || after.compare(end) < 0)) end = after;
  return end.length > 0 && start.compare(end) >= 0 ? undefined : { start, end };
}

/** @internal A bound that is missing or a prefix that is empty must not mean all keys. */
export function toBoundsToDelete(range: Range): Bounds | undefined {
  const bounds = toBounds(range);
  const given = Object.values(range);
  if (given.length === 0 || given.some((bound) => bound === undefined || bound === null)) {
    throw new InvalidArgumentError(`a bound of the range to delete is missing; ${DELETING_ALL}`);
  }
  if (range.prefix?.length === 0) {
    throw new InvalidArgumentError(`the prefix to delete is empty; ${DELETING_ALL}`);
  }
  return bounds;
}

/** @internal */
export function toPair({ key, value }: Pair): Pair {
  return { key, value };
}

/** @internal */
export function toVersionedPair({ key, value, commitTs }: TxnPair): VersionedPair {
  return { key, value, version: commitTs };
}

/**
 * @internal Yields the pairs of a range, and reads a page only when it is needed. `onEnd` is called
 * at least once when no further page will be read.
 */
export async function* scanPages<Stored extends Pair, Yielded>(
  range: Range,
  options: ScanOptions,
  convert: (pair: Stored) => Yielded,
  readPage: (request: PageRequest) => Promise<Page<Stored>>,
  onEnd?: () => void,
): AsyncGenerator<Yielded, void, undefined> {
  try {
    for await (const { pairs, isLast } of pages(range, options, readPage)) {
      if (isLast) onEnd?.();
      for (const pair of pairs) yield convert(pair);
    }
  } finally {
    onEnd?.();
  }
}

async function* pages<Stored extends Pair>(
  range: Range,
  options: ScanOptions,
  readPage: (request: PageRequest) => Promise<Page<Stored>>,
): AsyncGenerator<{ pairs: readonly Stored[]; isLast: boolean }, void, undefined> {
  const bounds = toBounds(range);
  let left = checkObject("the options", options).limit ?? Infinity;
  if (left !== Infinity && !(Number.isInteger(left) && left >= 0)) {
    throw wrong("limit", "a whole number that is not negative", left);
  }
  const reverse = options.reverse ?? false;
  const keysOnly = options.keysOnly ?? false;
  let pagePairs = FIRST_PAGE_PAIRS;
  while (bounds && left > 0) {
    const limit = Math.min(left, pagePairs);
    const { pairs, resumeKey } = await readPage({ ...bounds, limit, reverse, keysOnly });
    if (pairs.length > limit) throw new ProtocolError("a page has more pairs than its limit");
    left -= pairs.length;
    yield { pairs, isLast: left === 0 || resumeKey.length === 0 };
    if (resumeKey.length === 0) return;
    const side = reverse ? "end" : "start";
    const progress = resumeKey.compare(bounds[side]) * (reverse ? -1 : 1);
    if (progress <= 0 && bounds[side].length > 0) {
      throw new ProtocolError("a scan does not advance");
    }
    bounds[side] = resumeKey;
    pagePairs = Math.min(2 * pagePairs, PAGE_PAIRS_MAX);
  }
}

/** Returns the first key after all keys with this prefix. It is empty if there is none. */
function endOfPrefix(prefix: Buffer): Buffer {
  let size = prefix.length;
  while (size > 0 && prefix[size - 1] === 0xff) size--;
  const end = Buffer.from(prefix.subarray(0, size));
  if (size > 0) end[size - 1]++;
  return end;
}

/** Refuses the options that a call does not know. */

import { wrong } from "./arguments";
import { InvalidArgumentError } from "./errors";

const CONNECTION = ["failoverAfterMs", "certs", "token", "name", "lowPriority"];
const ROUTING = ["discover", "clusterId", "followReplacedCluster"];
const CALL = ["signal", "timeoutMs"];
const PUT = [...CALL, "ttlMs"];
const SCAN = ["limit", "reverse", "keysOnly"];
const SNAPSHOT = [...CALL, "at", "ageMaxMs", "fromReplicas"];
const TRANSACTION = [...CALL, "serializable", "pessimistic", "strict", "fromReplicas"];
const LOCK = ["ttlMs", "lease", "waitMs", "signal"];
const CHANGE = ["type", "key", "if"];
const SWITCHES = new Set([
  ...["discover", "followReplacedCluster", "lowPriority", "perRegion", "returnErrors", "reverse"],
  ...["keysOnly", "serializable", "pessimistic", "strict", "fromReplicas"],
]);

type Known = Record<string, readonly string[]>;

const METHODS = {
  "new Client": ["timeoutMs", "family", "onNotice", ...CONNECTION, ...ROUTING],
  get: CALL,
  put: PUT,
  delete: CALL,
  compareAndSwap: PUT,
  ttl: CALL,
  deleteRange: CALL,
  deleteAll: CALL,
  batch: [...PUT, "returnErrors"],
  batchGet: CALL,
  batchPut: [...PUT, "perRegion"],
  batchDelete: [...CALL, "perRegion"],
  scan: [...CALL, ...SCAN],
  watch: [...CALL, "position"],
  transact: TRANSACTION,
  begin: TRANSACTION,
  snapshot: SNAPSHOT,
  holdSnapshot: [...CALL, "at", "fromReplicas"],
  timestamp: CALL,
  outcome: CALL,
  atomicWrite: CALL,
  txnGet: SNAPSHOT,
  txnGetVersioned: SNAPSHOT,
  txnScan: [...SNAPSHOT, ...SCAN],
  txnScanVersioned: [...SNAPSHOT, ...SCAN],
  txnDeleteRange: CALL,
  txnDeleteAll: CALL,
  txnWatch: [...CALL, "after"],
  estimate: CALL,
  lease: CALL,
  describeLease: CALL,
  revokeLease: CALL,
  lock: LOCK,
  election: [],
  "Election.campaign": LOCK,
  "Election.leader": CALL,
  "Election.observe": CALL,
  "Lease.revoke": CALL,
  "Lock.proclaim": CALL,
  "Lock.release": CALL,
  "Snapshot.get": CALL,
  "Snapshot.batchGet": CALL,
  "Snapshot.batchGetVersioned": CALL,
  "Snapshot.scan": [...CALL, ...SCAN],
  "Snapshot.scanVersioned": [...CALL, ...SCAN],
  "Snapshot.release": CALL,
  "Transaction.get": [],
  "Transaction.batchGet": [],
  "Transaction.batchGetVersioned": [],
  "Transaction.lock": ["waitMs"],
  "Transaction.lockFree": ["limit"],
  "Transaction.demandLock": [],
  "Transaction.put": ["if", "lease"],
  "Transaction.delete": ["if"],
  "Transaction.commit": [],
  "Transaction.scan": SCAN,
  "Transaction.scanVersioned": SCAN,
  "Transaction.write": [],
} satisfies Known;

const OPERATIONS: Known = {
  get: ["type", "key"],
  put: ["type", "key", "value"],
  delete: ["type", "key"],
};

const CHANGES: Known = {
  put: [...CHANGE, "value", "lease"],
  delete: CHANGE,
  check: CHANGE,
  append: [...CHANGE, "value"],
  max: [...CHANGE, "number"],
  min: [...CHANGE, "number"],
  add: [...CHANGE, "amount", "min", "max"],
  demandLease: ["type", "lease"],
};

/** The longest part of an unknown name that an error shows. A program may have passed its data. */
const SHOWN_CHARACTERS_MAX = 32;

/** @internal */
export function checkOptions(method: keyof typeof METHODS, options: unknown): void {
  if (options === undefined) return;
  // The entries of a map, or a bare signal, would have no effect.
  if (Object.prototype.toString.call(options) !== "[object Object]") {
    throw new InvalidArgumentError(`the options of ${method} must be a plain object`);
  }
  check("", method, METHODS[method], options as object);
}

/** @internal For a call without options. `map` and `forEach` pass it an index, which is none. */
export function refuseOptions(method: keyof typeof METHODS, argument: unknown): void {
  if (typeof argument !== "number") checkOptions(method, argument);
}

/** @internal The operation's type must be a known one. */
export function checkOperation(operation: { readonly type: string }): void {
  check("a raw ", operation.type, OPERATIONS[operation.type], operation);
}

/** @internal The change's type must be a known one. */
export function checkChange(change: { readonly type: string }): void {
  check("a transactional ", change.type, CHANGES[change.type], change);
}

function check(kind: string, taker: string, known: readonly string[], options: object): void {
  for (const name in options) {
    const value = (options as Record<string, unknown>)[name];
    if (value === undefined) continue;
    // The text "false" would count as true.
    if (typeof value !== "boolean" && SWITCHES.has(name)) throw wrong(name, "a boolean", value);
    if (known.includes(name) || !Object.hasOwn(options, name)) continue;
    const shown = JSON.stringify(name.slice(0, SHOWN_CHARACTERS_MAX));
    const advice = known.length > 0 ? `it takes ${known.join(", ")}` : "it takes none";
    throw new InvalidArgumentError(`${kind}${taker} has no option ${shown}: ${advice}`);
  }
}

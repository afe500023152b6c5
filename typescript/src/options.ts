/** Warns of options that a call does not know. They have no effect, which their caller may miss. */

const CONNECTION = ["failoverAfterMs", "certs", "token", "discover", "clusterId"];
const CALL = ["signal", "timeoutMs"];
const PUT = [...CALL, "ttlMs"];
const SCAN = ["limit", "reverse", "keysOnly"];
const SNAPSHOT = [...CALL, "at", "ageMaxMs", "fromReplicas"];
const TRANSACTION = [...CALL, "serializable", "pessimistic", "strict", "fromReplicas"];
const LOCK = ["ttlMs", "waitMs", "signal"];
const CHANGE = ["type", "key", "if"];

type Known = Record<string, readonly string[]>;

const METHODS = {
  "new Client": ["timeoutMs", ...CONNECTION, "family", "name", "lowPriority", "onNotice"],
  get: CALL,
  put: PUT,
  delete: CALL,
  compareAndSwap: PUT,
  ttl: CALL,
  deleteRange: CALL,
  batch: PUT,
  batchGet: CALL,
  batchPut: [...PUT, "perRegion"],
  batchDelete: [...CALL, "perRegion"],
  scan: [...CALL, ...SCAN],
  watch: [...CALL, "position"],
  transact: TRANSACTION,
  begin: TRANSACTION,
  timestamp: CALL,
  outcome: CALL,
  atomicWrite: CALL,
  txnGet: SNAPSHOT,
  txnGetVersioned: SNAPSHOT,
  txnScan: [...SNAPSHOT, ...SCAN],
  txnScanVersioned: [...SNAPSHOT, ...SCAN],
  txnDeleteRange: CALL,
  txnWatch: [...CALL, "after"],
  estimate: CALL,
  lease: CALL,
  describeLease: CALL,
  revokeLease: CALL,
  lock: LOCK,
  "Election.campaign": LOCK,
  "Election.leader": CALL,
  "Election.observe": CALL,
  "Lease.revoke": CALL,
  "Lock.proclaim": CALL,
  "Lock.release": CALL,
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

/** A program that passes its data as options must not fill the memory or the log. */
const WARNINGS_MAX = 64;

const warnings = new Set<string>();

/** @internal Other checks refuse options that are no object. */
export function warnOfUnknown(method: keyof typeof METHODS, options: object | undefined): void {
  if (typeof options !== "object" || ArrayBuffer.isView(options)) return;
  warn("", method, METHODS[method], options);
}

/** @internal The operation's type must be a known one. */
export function warnOfOperation(operation: { readonly type: string }): void {
  warn("a raw ", operation.type, OPERATIONS[operation.type], operation);
}

/** @internal The change's type must be a known one. */
export function warnOfChange(change: { readonly type: string }): void {
  warn("a transactional ", change.type, CHANGES[change.type], change);
}

/** Each warning comes once in a process. */
function warn(kind: string, taker: string, known: readonly string[], options: object): void {
  for (const name in options) {
    if (known.includes(name) || !Object.hasOwn(options, name)) continue;
    if ((options as Record<string, unknown>)[name] === undefined) continue;
    const warning = `${kind}${taker} ignores the unknown option \`${name}\``;
    if (warnings.has(warning) || warnings.size >= WARNINGS_MAX) continue;
    warnings.add(warning);
    const advice = known.length > 0 ? `it knows ${known.join(", ")}` : "it has no options";
    process.emitWarning(`${warning}: ${advice}`, "PinionWarning", "PINION_UNKNOWN_OPTION");
  }
}

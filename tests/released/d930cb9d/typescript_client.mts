// A program for the package of `d930cb9d`: node client.mjs ADDRESS ADMIN_CERTS APP_CERTS
//
// Options are literals, because only then does the compiler refuse a field that was removed.
import assert from "node:assert/strict";
import * as kv from "pinion-kv";

const HOUR_MS = 3_600_000;
const PATIENT: kv.ClientOptions = { timeoutMs: 60_000, failoverAfterMs: 60_000 };

async function pairs(scan: AsyncGenerator<kv.Pair, void, undefined>): Promise<string> {
  const found = [];
  for await (const { key, value } of scan) found.push(`${key.toString()}=${value.toString()}`);
  return found.join(" ");
}

async function first(watch: kv.Watch): Promise<kv.WatchEvent> {
  for await (const events of watch) if (events.length > 0) return events[0];
  throw new Error("the watch has ended");
}

function texts(values: (Buffer | null)[]): (string | null)[] {
  return values.map((value) => value && value.toString());
}

async function useRawKeys(client: kv.Client): Promise<void> {
  await client.put("raw/a", new Uint8Array([49]), { ttlMs: HOUR_MS });
  const leftMs: number | null = await client.ttl("raw/a");
  assert.ok(leftMs && leftMs <= HOUR_MS);
  assert.equal(await client.compareAndSwap("raw/a", null, "2"), false);
  assert.equal(await client.compareAndSwap("raw/a", "1", "2", { ttlMs: HOUR_MS }), true);
  await client.batchPut(new Map([["raw/b", ""]]), { perRegion: true, ttlMs: HOUR_MS });
  assert.deepEqual(texts(await client.batchGet(["raw/b", "absent"])), ["", null]);
  const operations: kv.Operation[] = [
    { type: "get", key: "raw/a" },
    { type: "put", key: "raw/c", value: "3" },
    { type: "delete", key: "absent" },
  ];
  const results: kv.OperationResult[] = await client.batch(operations);
  assert.deepEqual(results, [Buffer.from("2"), null, null]);
  const last = client.scan({ prefix: "raw/" }, { reverse: true, limit: 2 });
  assert.equal(await pairs(last), "raw/c=3 raw/b=");
  await client.batchDelete(["raw/a"], { perRegion: true });
  assert.deepEqual(texts([await client.get("raw/a", { timeoutMs: 60_000 })]), [null]);
  await client.deleteRange({ start: "raw/b", end: "raw/c" });
  assert.equal(await pairs(client.scan({ prefix: "raw/" }, { keysOnly: true })), "raw/c=");
}

async function watchRawKeys(client: kv.Client): Promise<void> {
  const watched: kv.Watched = { key: "seen" };
  const watch = await client.watch(watched);
  const position: Buffer = watch.position;
  await client.put("seen", "1");
  const event = await first(watch);
  assert.ok(event.type === "put");
  assert.deepEqual(texts([event.key, event.value]), ["seen", "1"]);
  assert.equal(event.expiryMs, null);
  watch.close();
  await client.delete("seen");
  assert.deepEqual(await first(await client.watch(watched, { position })), event);
}

async function transact(client: kv.Client): Promise<void> {
  const create: kv.Change = { type: "put", key: "txn/a", value: "1", if: "absent" };
  const at: bigint = await client.atomicWrite([create]);
  const change = async (transaction: kv.Transaction): Promise<string> => {
    assert.deepEqual(texts(await transaction.lock(["txn/a"])), ["1"]);
    assert.equal(await pairs(transaction.scan({ prefix: "txn/" }, { limit: 9 })), "txn/a=1");
    transaction.put("txn/b", "2", { if: "absent" });
    transaction.delete("txn/c");
    assert.deepEqual(texts([await transaction.get("txn/b")]), ["2"]);
    assert.deepEqual(texts(await transaction.batchGet(["txn/c"])), [null]);
    transaction.write([{ type: "add", key: "txn/a", amount: 4n, min: 0n, max: 9n }]);
    return transaction.name();
  };
  const committed = await client.outcome(await client.transact(change, { pessimistic: true }));
  assert.equal(await pairs(client.txnScan({ prefix: "txn/" })), "txn/a=5 txn/b=2");
  assert.deepEqual(texts(await client.txnGet(["txn/a", "txn/b"], { at })), ["1", null]);
  const event = await first(await client.txnWatch({ prefix: "txn/" }, { after: at }));
  assert.equal(event.commitTs, committed);
  await assert.rejects(client.atomicWrite([create]), kv.ConditionFailedError);
}

async function holdLease(client: kv.Client): Promise<void> {
  const lease: kv.Lease = await client.lease(HOUR_MS);
  await client.transact((transaction) => transaction.put("app/held", "1", { lease }));
  const info: kv.LeaseInfo = await client.describeLease(lease.id);
  assert.deepEqual([info.id, info.ttlMs, info.owner], [lease.id, HOUR_MS, "app"]);
  assert.deepEqual(texts(info.keys), ["app/held"]);
  assert.ok(info.leftMs > 0 && !lease.isLost() && !lease.signal.aborted);
  await lease.revoke();
  await assert.rejects(client.describeLease(lease), kv.LeaseError);
  await client.revokeLease(await client.lease(HOUR_MS));
}

function useTuples(): void {
  const { Float32, Float64, Uuid, pack, range, unpack } = kv.tuple;
  const elements: kv.tuple.Element[] = ["a", 1];
  assert.equal(pack(elements).toString("hex"), "0261001501");
  assert.equal(range(["a"]).start.toString("hex"), "02610000");
  assert.equal(range(["a"]).end.toString("hex"), "026100ff");
  const id = new Uuid("00000000-0000-0000-0000-000000000001");
  const every: kv.tuple.Unpacked[] = [null, -1n, true, new Float32(1), new Float64(2), id, ["b"]];
  assert.deepEqual(unpack(pack(every)), every);
}

async function beRefused(client: kv.Client): Promise<void> {
  const large = { name: "TooLargeError", code: "keyTooLarge" };
  await assert.rejects(client.put("k".repeat(5000), ""), large);
  const full = { name: "StoreError", kind: "diskFull", code: "quotaExceeded", quota: "full" };
  await assert.rejects(client.put("full/more", "1"), full);
  await assert.rejects(client.get("key", { signal: AbortSignal.abort() }), kv.AbortError);
  assert.ok(kv.TooLargeError.prototype instanceof kv.InvalidArgumentError);
  assert.ok(kv.ProtocolError.prototype instanceof kv.StoreError);
  for (const type of [
    kv.ComputationError,
    kv.ConflictError,
    kv.TimedOutError,
    kv.TlsError,
    kv.UnavailableError,
    kv.UndeterminedError,
    kv.WatchLostError,
  ]) {
    assert.ok(type.prototype instanceof kv.PinionError);
  }
}

declare function is<T>(...values: T[]): void;

/** The declarations that the calls above leave out. This function is only compiled. */
export function declarations(error: kv.PinionError, watch: kv.Watch, event: kv.WatchEvent): void {
  is<kv.Data>("", new Uint8Array());
  is<kv.LeaseRef>(1n, { id: 1n });
  is<kv.Range>({});
  is<kv.CallOptions & kv.PutOptions & kv.BatchOptions & kv.ScanOptions>({});
  is<kv.WatchOptions & kv.TxnWatchOptions>({});
  is<kv.ClientOptions>({ token: "", family: "lock" }, { family: "write" });
  is<kv.SnapshotOptions>({ ageMaxMs: 1, fromReplicas: true, timeoutMs: 1 });
  is<kv.TransactionOptions>({ serializable: true, strict: true, fromReplicas: true, timeoutMs: 1 });
  is<kv.Condition>("exists", { equals: "" }, { unchangedSince: 1n });
  is<kv.Change>(
    { type: "put", key: "", value: "", lease: 1n },
    { type: "delete", key: "" },
    { type: "check", key: "" },
    { type: "append", key: "", value: "" },
    { type: "max", key: "", number: 1n },
    { type: "min", key: "", number: 1n },
    { type: "demandLease", lease: 1n },
  );
  is<bigint>(watch.mark, event.startTs, event.commitTs);
  is<"put" | "delete" | "deleteRange">(event.type);
  if (event.type === "deleteRange") is<Buffer>(event.end);
  is<string | undefined>(error.kind, error.code, error.quota);
  is<Buffer | undefined>(error.key);
  is<boolean>(error.retryable);
  is<number | undefined>(error.retryAfterMs);
  if (error instanceof kv.UndeterminedError) is<string | undefined>(error.transactionName);
  if (error instanceof kv.LeaseError) is<bigint | undefined>(error.lease);
}

const [address, adminCerts, appCerts] = process.argv.slice(2);
const admin = new kv.Client(address, { ...PATIENT, certs: adminCerts, family: "default" });
await useRawKeys(admin);
await watchRawKeys(admin);
await transact(admin);
useTuples();
await beRefused(admin);
admin.close();
await assert.rejects(admin.get("key"), kv.ClosedError);

const app = new kv.Client([address], { ...PATIENT, certs: appCerts, name: "a", lowPriority: true });
await holdLease(app);
await assert.rejects(app.put("other", "1"), kv.PermissionDeniedError);
app.close();
console.log("done");

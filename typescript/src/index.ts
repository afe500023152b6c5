/** The client of Pinion. Begin with `Client`. */

export type { CallOptions, Data, LeaseRef } from "./arguments";
export type { Change, Condition } from "./changes";
export type { BatchOptions, ClientOptions, MixedBatchOptions, PutOptions } from "./client";
export { Client } from "./client";
export * from "./errors";
export type { Estimate } from "./estimate";
export type { ExplicitTransaction } from "./explicit";
export type { Lease } from "./lease";
export type { LeaseInfo } from "./lease-calls";
export type { Election, Leader } from "./locks/election";
export type { Lock, LockOptions } from "./locks/lock";
export type { Notice } from "./notices";
export type { Pair, Range, ScanOptions, VersionedPair } from "./range";
export type { Operation } from "./raw";
export type { Reader, Snapshot } from "./snapshot";
export type { SnapshotOptions, VersionedValue } from "./snapshots";
export type { Transaction, TransactionOptions } from "./transaction";
export * as tuple from "./tuple";
export type { TxnWatchOptions, Watch, Watched, WatchEvent, WatchOptions } from "./watch";

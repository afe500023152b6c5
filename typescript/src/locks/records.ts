/** The records of leases that locks read; see docs/formats.md. */

import type { VersionedValue } from "../snapshots";

const MEMBERS = Buffer.from("\xff\xff\xffpinion/lease/k", "latin1");
const FENCE_RECORD_BYTES = 9;
const FENCE_FORMAT = 1;

/** Returns the key of the record which says that a key was put with a lease. */
export function memberKey(lease: bigint, key: Buffer): Buffer {
  const id = Buffer.alloc(8);
  id.writeBigUInt64BE(lease);
  return Buffer.concat([MEMBERS, id, key]);
}

/** Returns the key of a lock's fence record, whose value is the format 1 and the number. */
export function fenceKey(name: Buffer): Buffer {
  return memberKey(0n, name);
}

/** Returns the fencing number of a lock whose key has this version, and this fence record. */
export function fenceOf(version: bigint, record: VersionedValue | undefined): bigint {
  const bytes = record && record.version >= version ? record.value : null;
  const hasFence = bytes?.length === FENCE_RECORD_BYTES && bytes[0] === FENCE_FORMAT;
  return hasFence ? bytes.readBigUInt64LE(1) : version;
}

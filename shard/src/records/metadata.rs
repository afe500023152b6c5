//! The cluster metadata: the stores, their addresses, and the next free id. They are kept in the
//! system region like any other data, so they are as durable and as consistent. Every store has a
//! copy of the addresses, which may be out of date.
//!
//! | stored key | value, little-endian |
//! | --- | --- |
//! | `\0i` | the next id for regions and peers: 8 |
//! | `\0s`, store id (8, big-endian) | the store's entry |
//! | `\0d`, store id (8, big-endian) | what an administrator has set of it: `system.capnp` |
//! | `\0b` | the timestamp of the last complete backup: 8 |
//! | `\0c` | settings of the scheduler: `system.capnp` |
//! | `\0e`, lease id (8, big-endian) | a [checkpoint](pinion_txn::lease::checkpoints) |
//! | `\0f` | 1, if the cluster has known splits by load from its first start on; 2, zstd too: 1 |
//! | `\0k` | the clock of those checkpoints |
//! | `\0l` | 1, if the cluster has ever had a lease: 1; since which timestamp: 8 |
//! | `\0m`, region id (8, big-endian) | a store has split it off by size (1) or by load (2): 1 |
//! | `\0p` | the scheduler's rules for ranges of keys: `system.capnp` |
//! | `\0r` | the records of unfinished restores: lines of text |
//! | `\0t` | the upper bound of the issued timestamps: `system.capnp` |
//! | `\0g` | the safe points: `system.capnp` |
//! | `\0u` | users, roles, tokens and revoked certificates: `AccessTable` of `admin.capnp` |
//! | `\0v` | the [formats](crate::records::formats) that were adopted after the first start: 8 |
//! | `\0h`, owner | a GC barrier: `system.capnp` |
//!
//! An entry is: format 1 (1), token 8, version 8, number of addresses 4, and for each address
//! length 4 and text. Stores are numbered from 1, in the order in which they join. A store without
//! an address has left the cluster; its number is not used again.

use bytes::{Buf, BufMut, Bytes, BytesMut, TryGetError};
use pinion_scheduler::merge::SplitCause;
use pinion_txn::lease::LeaseId;
use pinion_types::key::Zone;
use pinion_types::{Refusal, RegionId, StoreId, StoreRecord};

const FORMAT: u8 = 1;
/// The most stores that a cluster may have, and the most addresses that a store may have.
pub(crate) const STORES_MAX: usize = 1000;
/// The most stores that a cluster may have had. Those that have left keep their entries.
pub(crate) const ENTRIES_MAX: usize = 65_536;
pub(crate) const ADDRESSES_MAX: usize = 256;
/// The greatest length of an address, in bytes.
const ADDRESS_BYTES_MAX: usize = 256;

/// The metadata of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoreEntry {
    /// The token with which it joined.
    pub token: u64,
    /// Grows with each change of the entry.
    pub version: u64,
    /// The addresses of its cores, in their order. Empty if the store has left the cluster.
    pub addresses: Vec<String>,
}

/// Bytes that are not an entry of the cluster metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an entry of the cluster metadata is damaged or of an unknown version: {0}")]
pub(crate) struct MalformedMetadata(&'static str);

impl From<TryGetError> for MalformedMetadata {
    fn from(_: TryGetError) -> Self {
        Self("too short")
    }
}

/// The key of the next id.
pub(crate) fn ids_key() -> Bytes {
    Zone::System.stored(b"i").into()
}

/// The key of the upper bound of the issued timestamps.
pub(crate) fn timestamp_bound_key() -> Bytes {
    Zone::System.stored(b"t").into()
}

/// The key of users, roles and tokens.
pub(crate) fn access_key() -> Bytes {
    Zone::System.stored(b"u").into()
}

/// The key of the records of unfinished restores.
pub(crate) fn restores_key() -> Bytes {
    Zone::System.stored(b"r").into()
}

/// The key of the last complete backup's timestamp.
pub(crate) fn last_backup_key() -> Bytes {
    Zone::System.stored(b"b").into()
}

/// The key that a cluster lacks until its first lease.
pub(crate) fn leases_key() -> Bytes {
    Zone::System.stored(b"l").into()
}

/// The key of the time that the lease keepers have counted.
pub(crate) fn lease_clock_key() -> Bytes {
    Zone::System.stored(b"k").into()
}

/// The key of a lease's checkpoint.
pub(crate) fn checkpoint_key(lease: LeaseId) -> Vec<u8> {
    Zone::System.stored(&[b"e".as_slice(), &u64::from(lease).to_be_bytes()].concat())
}

/// The range of all checkpoints.
pub(crate) fn checkpoints_range() -> (Vec<u8>, Vec<u8>) {
    (Zone::System.stored(b"e"), Zone::System.stored(b"f"))
}

/// The lease whose checkpoint has this key.
pub(crate) fn lease_of_checkpoint(key: &[u8]) -> Option<LeaseId> {
    id_after(b"e", key).map(|id| id.0.into())
}

/// The key of the adopted formats.
pub(crate) fn formats_key() -> Bytes {
    Zone::System.stored(b"v").into()
}

/// The key of the safe points.
pub(crate) fn safe_points_key() -> Bytes {
    Zone::System.stored(b"g").into()
}

/// The key of an owner's GC barrier.
pub(crate) fn barrier_key(owner: &str) -> Bytes {
    Zone::System.stored(&[b"h", owner.as_bytes()].concat()).into()
}

/// The range of all GC barriers.
pub(crate) fn barriers_range() -> (Vec<u8>, Vec<u8>) {
    (Zone::System.stored(b"h"), Zone::System.stored(b"i"))
}

/// The owner whose GC barrier has this key.
pub(crate) fn owner_of_barrier(key: &[u8]) -> Option<String> {
    String::from_utf8(Zone::System.caller_key(key)?.strip_prefix(b"h")?.to_vec()).ok()
}

/// The key of the border at which a region begins. Only borders that may go have a record.
pub(crate) fn border_key(region: RegionId) -> Vec<u8> {
    Zone::System.stored(&[b"m".as_slice(), &region.0.to_be_bytes()].concat())
}

/// The range of all borders.
pub(crate) fn borders_range() -> (Vec<u8>, Vec<u8>) {
    (Zone::System.stored(b"m"), Zone::System.stored(b"n"))
}

pub(crate) fn encode_cause(cause: SplitCause) -> [u8; 1] {
    [if cause == SplitCause::Load { 2 } else { 1 }]
}

/// The border of a record. `None` for a cause of a later version: that border stays.
pub(crate) fn border(key: &[u8], value: &[u8]) -> Option<(RegionId, SplitCause)> {
    let mut causes = [SplitCause::Size, SplitCause::Load].into_iter();
    Some((RegionId(id_after(b"m", key)?.0), causes.find(|cause| encode_cause(*cause) == value)?))
}

/// The answer to a split at a border that has no record.
pub(crate) fn begins_there_already(region: RegionId) -> Refusal {
    Refusal::invalid(format!("region {region} begins at this key already"))
}

/// The key of a store's entry.
pub(crate) fn store_key(store: StoreId) -> Bytes {
    Zone::System.stored(&[b"s".as_slice(), &store.0.to_be_bytes()].concat()).into()
}

/// The range of all stores' entries.
pub(crate) fn stores_range() -> (Vec<u8>, Vec<u8>) {
    (Zone::System.stored(b"s"), Zone::System.stored(b"t"))
}

/// The store whose entry has this key.
pub(crate) fn store_of(key: &[u8]) -> Option<StoreId> {
    id_after(b"s", key)
}

/// The store whose settings have this key.
pub(crate) fn store_of_settings(key: &[u8]) -> Option<StoreId> {
    id_after(b"d", key)
}

fn id_after(prefix: &[u8], key: &[u8]) -> Option<StoreId> {
    let id = Zone::System.caller_key(key)?.strip_prefix(prefix)?;
    Some(StoreId(u64::from_be_bytes(id.try_into().ok()?)))
}

/// The key of the scheduler's settings.
pub(crate) fn settings_key() -> Bytes {
    Zone::System.stored(b"c").into()
}

/// The key that a cluster lacks if it is older than splits by load.
pub(crate) fn founding_key() -> Bytes {
    Zone::System.stored(b"f").into()
}

/// The key of the scheduler's rules.
pub(crate) fn rules_key() -> Bytes {
    Zone::System.stored(b"p").into()
}

/// The key of what an administrator has set of a store.
pub(crate) fn store_settings_key(store: StoreId) -> Bytes {
    Zone::System.stored(&[b"d".as_slice(), &store.0.to_be_bytes()].concat()).into()
}

/// The range of all such keys.
pub(crate) fn store_settings_range() -> (Vec<u8>, Vec<u8>) {
    (Zone::System.stored(b"d"), Zone::System.stored(b"e"))
}

/// The next id as bytes.
pub(crate) fn encode_id(id: u64) -> Bytes {
    Bytes::copy_from_slice(&id.to_le_bytes())
}

/// Reads the next id back.
pub(crate) fn decode_id(bytes: &[u8]) -> Result<u64, MalformedMetadata> {
    Ok(u64::from_le_bytes(bytes.try_into().map_err(|_| MalformedMetadata("an id has 8 bytes"))?))
}

impl StoreEntry {
    /// The part of the entry that every store may know.
    pub(crate) fn into_record(self, id: StoreId) -> StoreRecord {
        StoreRecord { id, addresses: self.addresses, version: self.version, is_removed: false }
    }

    /// Whether a store may have these addresses.
    pub(crate) fn is_sound(addresses: &[String]) -> bool {
        !addresses.is_empty()
            && addresses.len() <= ADDRESSES_MAX
            && addresses.iter().all(|address| address.len() <= ADDRESS_BYTES_MAX)
    }

    /// The entry as bytes.
    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::new();
        bytes.put_u8(FORMAT);
        bytes.put_u64_le(self.token);
        bytes.put_u64_le(self.version);
        bytes.put_u32_le(u32::try_from(self.addresses.len()).expect("addresses are bounded"));
        for address in &self.addresses {
            bytes.put_u32_le(u32::try_from(address.len()).expect("an address is short"));
            bytes.put_slice(address.as_bytes());
        }
        bytes.freeze()
    }

    /// Decodes an entry.
    pub(crate) fn decode(mut bytes: &[u8]) -> Result<Self, MalformedMetadata> {
        if bytes.try_get_u8()? != FORMAT {
            return Err(MalformedMetadata("unknown format"));
        }
        let (token, version) = (bytes.try_get_u64_le()?, bytes.try_get_u64_le()?);
        let mut addresses = Vec::new();
        for _ in 0..bytes.try_get_u32_le()? {
            let len = usize::try_from(bytes.try_get_u32_le()?).unwrap_or(usize::MAX);
            let text = bytes.split_off(..len).ok_or(MalformedMetadata("a length past the end"))?;
            let text = std::str::from_utf8(text)
                .map_err(|_| MalformedMetadata("an address is no text"))?;
            addresses.push(text.to_owned());
        }
        match bytes.has_remaining() {
            true => Err(MalformedMetadata("bytes after the end")),
            false => Ok(Self { token, version, addresses }),
        }
    }
}

/// Ids up to this one belong to the first regions and their peers.
pub(crate) const FIRST_IDS_END: u64 = 6;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_reads_back_and_a_cut_one_does_not() {
        let addresses = vec!["127.0.0.1:20160".to_owned(), "[::1]:7".to_owned()];
        let entry = StoreEntry { token: 7, version: 3, addresses };
        let whole = entry.encode();
        assert_eq!(StoreEntry::decode(&whole).unwrap(), entry);
        for len in 0..whole.len() {
            assert!(StoreEntry::decode(&whole[..len]).is_err(), "{len} bytes");
        }
    }

    #[test]
    fn keys_name_their_store_and_lie_in_the_range() {
        let (start, end) = stores_range();
        for id in [1, 255, 256, u64::MAX] {
            let key = store_key(StoreId(id));
            assert_eq!(store_of(&key), Some(StoreId(id)));
            assert!(start.as_slice() < &key[..] && &key[..] < end.as_slice());
        }
        assert_eq!(store_of(&ids_key()), None);
    }
}

//! Records that a store keeps forever. They are structure records of the log. Each begins with its
//! kind:
//!
//! | offset | bytes | what |
//! | --- | --- | --- |
//! | 0 | 4 | kind: 1 the store's [identity](crate::records::identity), 2 a tombstone, 3 formats |
//! | 4 | rest | depends on the kind |
//!
//! A tombstone is `region: u64, peer: u64, generation: u64`. The store has removed this peer and
//! must never have it again. A later peer of the region starts at a higher generation. So a core
//! whose log does not know of the removal does not take the region for its own. Integers are
//! little-endian.

use crate::records::formats::FormatSet;
use crate::records::identity::Identity;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use pinion_types::{PeerId, RegionId};

const TOMBSTONE: u32 = 2;
/// The peer in the tombstone of a region that was merged: none may ever come back.
pub(crate) const ALL_PEERS: PeerId = PeerId(u64::MAX);

/// A removed peer of this store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tombstone {
    /// The region.
    pub region: RegionId,
    /// The peer. Neither it nor an earlier peer of the region may come back.
    pub peer: PeerId,
    /// The number of times that the region had moved to another core.
    pub generation: u64,
}

impl Tombstone {
    /// The tombstone as bytes.
    pub fn encode(self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(28);
        bytes.put_u32_le(TOMBSTONE);
        bytes.put_u64_le(self.region.0);
        bytes.put_u64_le(self.peer.0);
        bytes.put_u64_le(self.generation);
        bytes.freeze()
    }

    /// The later one of two tombstones of the same region.
    #[must_use]
    pub(crate) fn later(self, other: Self) -> Self {
        if other.peer > self.peer { other } else { self }
    }

    fn decode(mut body: Bytes) -> Result<Self, MalformedStructure> {
        if body.remaining() != 24 {
            return Err(MalformedStructure(format!(
                "a tombstone has {} bytes, not 28",
                body.len() + 4
            )));
        }
        Ok(Self {
            region: RegionId(body.get_u64_le()),
            peer: PeerId(body.get_u64_le()),
            generation: body.get_u64_le(),
        })
    }
}

/// A record that is damaged, or of a kind that this version does not know. The text says which.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct MalformedStructure(pub String);

/// The structure records of a core's log.
#[derive(Clone, Debug, Default)]
pub struct Structures {
    /// The store's identity, from core 0's log. The last record counts.
    pub identity: Option<Identity>,
    /// Peers that must not come back.
    pub tombstones: Vec<Tombstone>,
}

impl Structures {
    /// Decodes the records of a log, oldest first.
    ///
    /// # Errors
    /// If a record is damaged or its kind is unknown to this version.
    pub fn decode(records: &[Bytes]) -> Result<Self, MalformedStructure> {
        let mut structures = Self::default();
        for record in records {
            let mut body = record.clone();
            let kind = body.try_get_u32_le().unwrap_or_default();
            match kind {
                Identity::KIND => structures.identity = Some(Identity::decode(record.clone())?),
                TOMBSTONE => structures.tombstones.push(Tombstone::decode(body)?),
                FormatSet::KIND => FormatSet::decode(&body).map(drop)?,
                _ => {
                    return Err(MalformedStructure(format!(
                        "a record of kind {kind}, which this program does not know"
                    )));
                }
            }
        }
        Ok(structures)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_types::StoreId;

    #[test]
    fn the_newest_identity_and_all_tombstones_are_read() {
        let identity = |store| Identity { cluster: 7, store: StoreId(store), token: 9 };
        let tombstone = Tombstone { region: RegionId(3), peer: PeerId(4), generation: 2 };
        let records = [identity(0).encode(), tombstone.encode(), identity(5).encode()];
        let read = Structures::decode(&records).unwrap();
        assert_eq!((read.identity, read.tombstones), (Some(identity(5)), vec![tombstone]));
        assert!(Structures::decode(&[tombstone.encode().slice(..27)]).is_err());
        assert!(Structures::decode(&[Bytes::from_static(b"\x09\0\0\0")]).is_err());
        assert!(Structures::decode(&[Bytes::new()]).is_err());
    }
}

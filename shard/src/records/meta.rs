//! The metadata of a region. The engine keeps it with the manifest of the region's tree.
//!
//! | offset | bytes | what |
//! | --- | --- | --- |
//! | 0 | 4 | format: 2, or 3 if the state of [merges](super::merge) follows the peers |
//! | 4 | 8 | region id |
//! | 12 | 8 + 8 | epoch: conf_ver, version |
//! | 28 | 8 | stamp in milliseconds since the Unix epoch |
//! | 36 | 8 | index of the last entry that changed the epoch |
//! | 44 | 8 | id of this store's peer |
//! | 52 | 4 + n | start: length, bytes |
//! | | 4 + n | end: length, bytes |
//! | | 4 | number of peers, for each: id (8), store (8), role (1) |
//!
//! Roles: 0 voter, 1 learner, 2 incoming voter, 3 demoting voter, 4 leaving voter. Integers are
//! little-endian.

use super::merge::MergeState;
use bytes::{Buf, BufMut, Bytes, BytesMut, TryGetError};
use pinion_types::{
    Epoch, LogIndex, Peer, PeerId, PeerRole, Region, RegionId, RegionStamp, StoreId,
};
use thiserror::Error;

const FORMAT: u32 = 2;
const FORMAT_WITH_MERGES: u32 = 3;

/// The metadata of a region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Meta {
    /// Range, epoch and peers.
    pub region: Region,
    /// The region's stamp.
    pub stamp: RegionStamp,
    /// The last entry whose change of members or range is contained in `region`. The metadata may
    /// be newer than the tree. When entries are applied again after a crash, changes up to this
    /// entry are skipped.
    pub changed_at: LogIndex,
    /// This store's peer. An uninitialized peer is not in the region's list of peers yet.
    pub own: PeerId,
}

/// Bytes that are not the metadata of a region.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("the description of a region is damaged or of an unknown version: {0}")]
pub struct MalformedMeta(&'static str);

impl From<TryGetError> for MalformedMeta {
    fn from(_: TryGetError) -> Self {
        Self("too short")
    }
}

impl Meta {
    /// Encodes the metadata.
    pub fn encode(&self) -> Bytes {
        self.encode_with(MergeState::default())
    }

    pub(crate) fn encode_with(&self, merges: MergeState) -> Bytes {
        let has_merges = merges != MergeState::default();
        let mut bytes = BytesMut::new();
        bytes.put_u32_le(if has_merges { FORMAT_WITH_MERGES } else { FORMAT });
        bytes.put_u64_le(self.region.id.0);
        bytes.put_u64_le(self.region.epoch.conf_ver);
        bytes.put_u64_le(self.region.epoch.version);
        bytes.put_u64_le(self.stamp.ms());
        bytes.put_u64_le(self.changed_at.0);
        bytes.put_u64_le(self.own.0);
        for bound in [&self.region.start, &self.region.end] {
            bytes.put_u32_le(u32::try_from(bound.len()).expect("keys are bounded"));
            bytes.put_slice(bound);
        }
        bytes.put_u32_le(u32::try_from(self.region.peers.len()).expect("a region has few peers"));
        for peer in &self.region.peers {
            bytes.put_u64_le(peer.id.0);
            bytes.put_u64_le(peer.store.0);
            bytes.put_u8(role_byte(peer.role));
        }
        if has_merges {
            merges.put(&mut bytes);
        }
        bytes.freeze()
    }

    /// Decodes the metadata.
    pub fn decode(bytes: Bytes) -> Result<Self, MalformedMeta> {
        Self::decode_with(bytes).map(|(meta, _)| meta)
    }

    pub(crate) fn decode_with(mut bytes: Bytes) -> Result<(Self, MergeState), MalformedMeta> {
        let format = bytes.try_get_u32_le()?;
        if format != FORMAT && format != FORMAT_WITH_MERGES {
            return Err(MalformedMeta("unknown format"));
        }
        let id = RegionId(bytes.try_get_u64_le()?);
        let epoch = Epoch { conf_ver: bytes.try_get_u64_le()?, version: bytes.try_get_u64_le()? };
        let stamp = RegionStamp::from_ms(bytes.try_get_u64_le()?);
        let changed_at = LogIndex(bytes.try_get_u64_le()?);
        let own = PeerId(bytes.try_get_u64_le()?);
        let (start, end) = (bound(&mut bytes)?, bound(&mut bytes)?);
        let mut peers = Vec::new();
        for _ in 0..bytes.try_get_u32_le()? {
            let (id, store) = (PeerId(bytes.try_get_u64_le()?), StoreId(bytes.try_get_u64_le()?));
            let role = role_of(bytes.try_get_u8()?).ok_or(MalformedMeta("unknown role"))?;
            peers.push(Peer { id, store, role });
        }
        let merges =
            if format == FORMAT { MergeState::default() } else { MergeState::get(&mut bytes)? };
        let region = Region { id, start, end, epoch, peers };
        match bytes.has_remaining() {
            true => Err(MalformedMeta("bytes after the end")),
            false => Ok((Self { region, stamp, changed_at, own }, merges)),
        }
    }
}

fn role_byte(role: PeerRole) -> u8 {
    match role {
        PeerRole::Voter => 0,
        PeerRole::Learner => 1,
        PeerRole::IncomingVoter => 2,
        PeerRole::DemotingVoter => 3,
        PeerRole::LeavingVoter => 4,
    }
}

fn role_of(byte: u8) -> Option<PeerRole> {
    match byte {
        0 => Some(PeerRole::Voter),
        1 => Some(PeerRole::Learner),
        2 => Some(PeerRole::IncomingVoter),
        3 => Some(PeerRole::DemotingVoter),
        4 => Some(PeerRole::LeavingVoter),
        _ => None,
    }
}

fn bound(bytes: &mut Bytes) -> Result<Vec<u8>, MalformedMeta> {
    let len = usize::try_from(bytes.try_get_u32_le()?)
        .map_err(|_| MalformedMeta("a length past memory"))?;
    if len > bytes.remaining() {
        return Err(MalformedMeta("a length past the end"));
    }
    Ok(bytes.split_to(len).to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meta() -> Meta {
        let peer = |id, role| Peer { id: PeerId(id), store: StoreId(1), role };
        let region = Region {
            id: RegionId(7),
            start: b"ra".to_vec(),
            end: Vec::new(),
            epoch: Epoch { conf_ver: 3, version: 4 },
            peers: (0..5).map(|byte| peer(u64::from(byte), role_of(byte).unwrap())).collect(),
        };
        Meta { region, stamp: RegionStamp::from_ms(99), changed_at: LogIndex(12), own: PeerId(8) }
    }

    #[test]
    fn a_description_reads_back() {
        assert_eq!(Meta::decode(meta().encode()).unwrap(), meta());
    }

    #[test]
    fn a_cut_description_is_refused() {
        let whole = meta().encode();
        for len in 0..whole.len() {
            assert!(Meta::decode(whole.slice(..len)).is_err(), "{len} bytes");
        }
    }
}

//! What a store records of the positions of logs, its own and those of the other stores: see
//! [`pinion_types::incarnation`].
//!
//! The file `positions`, little-endian:
//!
//! | offset | bytes | what |
//! | --- | --- | --- |
//! | 0 | 8 | magic `PINIPOSI` |
//! | 8 | 4 | version, 1 |
//! | 12 | 8 | peers with lower ids may be forgotten; 0: none |
//! | 20 | 8 | number of the first incarnation of the list |
//! | 28 | 4 | number of incarnations; for each: id 8, positions |
//! | .. | 4 | number of other stores; for each: store id 8, incarnation number 8, id 8, positions |
//! | .. | 4 | number of doubted peers; for each: region 8, peer 8 |
//! | last 4 | 4 | crc32 of everything before |
//!
//! Positions are the number of cores (2), and for each core the last durable group of its log (8).

use bytes::{Buf, BufMut};
use pinion_types::incarnation::{Incarnation, Incarnations, ReportedPosition};
use pinion_types::{PeerId, RegionId, StoreId};

const MAGIC: &[u8; 8] = b"PINIPOSI";
const VERSION: u32 = 1;
const CRC_BYTES: usize = 4;

/// The peers of a store that may have forgotten what they promised, because part of the store's
/// logs was lost.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Doubts {
    /// The peers that are there. If the store had the only voter of a region, also the members on
    /// other stores: they may have entries that this store has forgotten.
    pub(crate) peers: Vec<(RegionId, PeerId)>,
    /// A peer with a lower id that is not there may have been forgotten as a whole, and must not be
    /// created again. 0 if no log was lost, and the greatest id until the store knows better.
    pub(crate) forgotten_below: PeerId,
}

/// The content of the file `positions`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogPositions {
    /// The incarnations of this store.
    pub(crate) incarnations: Incarnations,
    /// What the other stores have reported, in the order of their ids.
    pub(crate) others: Vec<(StoreId, ReportedPosition)>,
    /// What this store may have forgotten.
    pub(crate) doubts: Doubts,
}

impl LogPositions {
    /// What another store has reported last.
    pub(crate) fn of(&self, store: StoreId) -> Option<&ReportedPosition> {
        self.others.iter().find(|(other, _)| *other == store).map(|(_, remembered)| remembered)
    }

    /// Records a report of another store. Returns `false` if it is not new.
    pub(crate) fn remember(&mut self, store: StoreId, told: ReportedPosition) -> bool {
        match self.others.binary_search_by_key(&store, |(other, _)| *other) {
            Ok(index) if self.others[index].1 == told => return false,
            Ok(index) => self.others[index].1 = told,
            Err(index) => self.others.insert(index, (store, told)),
        }
        true
    }

    /// Encodes the file.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        bytes.put_u32_le(VERSION);
        bytes.put_u64_le(self.doubts.forgotten_below.0);
        bytes.put_u64_le(self.incarnations.first);
        put_count(&mut bytes, self.incarnations.list.len());
        for incarnation in &self.incarnations.list {
            put_incarnation(&mut bytes, incarnation);
        }
        put_count(&mut bytes, self.others.len());
        for (store, remembered) in &self.others {
            bytes.put_u64_le(store.0);
            bytes.put_u64_le(remembered.number);
            put_incarnation(&mut bytes, &remembered.incarnation);
        }
        put_count(&mut bytes, self.doubts.peers.len());
        for (region, peer) in &self.doubts.peers {
            bytes.put_u64_le(region.0);
            bytes.put_u64_le(peer.0);
        }
        bytes.put_u32_le(crc32fast::hash(&bytes));
        bytes
    }

    /// Decodes the file. `None` if it is damaged or of another version.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (body, mut crc) = bytes.split_at_checked(bytes.len().checked_sub(CRC_BYTES)?)?;
        let mut rest = body.strip_prefix(MAGIC)?;
        if crc.get_u32_le() != crc32fast::hash(body) || rest.try_get_u32_le().ok()? != VERSION {
            return None;
        }
        let mut read = Self::default();
        read.doubts.forgotten_below = PeerId(rest.try_get_u64_le().ok()?);
        read.incarnations.first = rest.try_get_u64_le().ok()?;
        for _ in 0..rest.try_get_u32_le().ok()? {
            read.incarnations.list.push(get_incarnation(&mut rest)?);
        }
        for _ in 0..rest.try_get_u32_le().ok()? {
            let store = StoreId(rest.try_get_u64_le().ok()?);
            let number = rest.try_get_u64_le().ok()?;
            read.others.push((
                store,
                ReportedPosition { number, incarnation: get_incarnation(&mut rest)? },
            ));
        }
        for _ in 0..rest.try_get_u32_le().ok()? {
            let region = RegionId(rest.try_get_u64_le().ok()?);
            read.doubts.peers.push((region, PeerId(rest.try_get_u64_le().ok()?)));
        }
        rest.is_empty().then_some(read)
    }
}

fn put_count(bytes: &mut Vec<u8>, count: usize) {
    bytes.put_u32_le(u32::try_from(count).expect("a store has fewer regions and incarnations"));
}

fn put_incarnation(bytes: &mut Vec<u8>, incarnation: &Incarnation) {
    bytes.put_u64_le(incarnation.id);
    bytes.put_u16_le(u16::try_from(incarnation.positions.len()).expect("cores are counted in u16"));
    for position in &incarnation.positions {
        bytes.put_u64_le(*position);
    }
}

fn get_incarnation(bytes: &mut &[u8]) -> Option<Incarnation> {
    let id = bytes.try_get_u64_le().ok()?;
    let cores = bytes.try_get_u16_le().ok()?;
    let positions = (0..cores).map(|_| bytes.try_get_u64_le().ok()).collect::<Option<_>>()?;
    Some(Incarnation { id, positions })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn incarnations(positions: [u64; 2]) -> Incarnations {
        let mut incarnations = Incarnations::default();
        incarnations.begin(70, vec![0, 0], 2);
        incarnations.begin(71, positions.to_vec(), 2);
        incarnations
    }

    #[test]
    fn the_file_reads_back_and_a_damaged_one_does_not() {
        let mut kept =
            LogPositions { incarnations: incarnations([3, 4]), ..LogPositions::default() };
        kept.doubts.peers.push((RegionId(5), PeerId(6)));
        kept.doubts.forgotten_below = PeerId(99);
        assert!(kept.remember(StoreId(9), incarnations([1, 2]).present().unwrap()));
        assert!(kept.remember(StoreId(2), ReportedPosition::default()));
        assert!(!kept.remember(StoreId(2), ReportedPosition::default()));
        assert_eq!(kept.of(StoreId(9)), incarnations([1, 2]).present().as_ref());
        let bytes = kept.encode();
        assert_eq!(LogPositions::decode(&bytes), Some(kept));
        for len in 0..bytes.len() {
            assert_eq!(LogPositions::decode(&bytes[..len]), None, "{len} bytes");
        }
    }
}

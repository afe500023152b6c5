//! How far a reader has come: its range in pieces, each with a position in a region's log.

use crate::convert::region::{read_family, write_family};
use crate::convert::{DecodeError, check_length, list_length, too_large};
use crate::generated::watch_capnp as schema;
use crate::limits::BOUND_BYTES_MAX;
use capnp::message::ReaderOptions;
use capnp::{serialize_packed, struct_list};
use pinion_types::key::Zone;
use pinion_types::{ColumnFamily, LogIndex, Oversized, Refusal, RegionId, Term, Timestamp};

/// Bytes of a stored key at most. The form of transactional keys adds an eighth.
const STORED_BYTES_MAX: usize = BOUND_BYTES_MAX + BOUND_BYTES_MAX / 8 + 16;
/// Pieces of a position at most.
const POSITION_PIECES_MAX: u32 = 1 << 18;
/// Words of a position besides its pieces, at most.
const HEAD_WORDS: usize = 16;
/// Words that a position may unpack to, for each of its bytes, and at least.
const UNPACKED_WORDS_A_BYTE: usize = 2;
const UNPACKED_WORDS_MIN: usize = 16 << 10;

/// Which keys are watched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keys {
    /// The raw keys of a family.
    Raw(ColumnFamily),
    /// The transactional keys.
    Transactional,
}

/// A part of a watched range that lies in one region, and how far it was read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Piece {
    /// Its first stored key.
    pub start: Vec<u8>,
    /// The stored key after it.
    pub end: Vec<u8>,
    /// `None` before the first read, and when transactional changes must come from the versions.
    pub log: Option<LogPosition>,
    /// All its commits up to this timestamp were delivered. 0 until the watch has begun.
    pub mark: Timestamp,
    /// Present while the versions after `mark` are read. The log follows them.
    pub catch_up: Option<CatchUp>,
}

/// The last entry of a region's log that was read.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogPosition {
    /// The region.
    pub region: RegionId,
    /// Its first stored key. After a merge, this key leads to the region that has taken it over.
    pub region_start: Vec<u8>,
    /// The version of the region's epoch after the entry, or an earlier one.
    pub version: u64,
    /// The entry's index and term.
    pub entry: (LogIndex, Term),
    /// So many operations of the next entry were read too.
    pub operations: u64,
    /// A timestamp that was issued after the entry's term had begun, or 0.
    pub witness: Timestamp,
}

/// How far the versions of a piece were read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CatchUp {
    /// The stored key whose versions are next.
    pub key: Vec<u8>,
    /// Its versions up to this timestamp were read.
    pub after_ts: Timestamp,
    /// The piece's mark when all versions are read.
    pub mark: Timestamp,
}

/// All that a watch needs to go on.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Position {
    /// The cluster's id.
    pub cluster: u64,
    /// Which keys are watched.
    pub keys: Keys,
    /// The range, in order and without gaps.
    pub pieces: Vec<Piece>,
    /// The latest commit that was delivered.
    pub newest_ts: Timestamp,
    /// Whether the next read need not wait.
    pub is_busy: bool,
}

impl Keys {
    /// The zone of the keys.
    pub fn zone(self) -> Zone {
        match self {
            Self::Raw(_) => Zone::Raw,
            Self::Transactional => Zone::Transactional,
        }
    }

    pub(super) fn write(self, mut builder: schema::keys::Builder<'_>) {
        match self {
            Self::Raw(family) => builder.set_raw(write_family(family)),
            Self::Transactional => builder.set_transactional(()),
        }
    }

    pub(super) fn read(reader: schema::keys::Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match reader.which()? {
            schema::keys::Raw(family) => Self::Raw(read_family(family)?),
            schema::keys::Transactional(()) => Self::Transactional,
        })
    }
}

impl LogPosition {
    /// The position after an entry of a region that begins at a stored key.
    pub fn after(entry: (LogIndex, Term), region: RegionId, region_start: &[u8]) -> Self {
        let region_start = region_start.to_vec();
        Self { region, region_start, version: 0, entry, operations: 0, witness: Timestamp::ZERO }
    }
}

impl Piece {
    /// A range of stored keys that is complete up to `mark`, and has no position in a log.
    pub fn new(start: &[u8], end: &[u8], mark: Timestamp) -> Self {
        Self { start: start.to_vec(), end: end.to_vec(), mark, ..Self::default() }
    }

    /// The stored key by which a call finds the piece's region.
    pub fn routing_key(&self) -> &[u8] {
        self.log.as_ref().map_or(&self.start, |log| &log.region_start)
    }

    /// Bytes that it takes in a message, roughly.
    pub fn byte_len(&self) -> usize {
        let scanned = self.catch_up.as_ref().map_or(0, |catch_up| catch_up.key.len());
        160 + self.start.len() + self.end.len() + self.routing_key().len() + scanned
    }

    /// Refuses a piece that has keys outside of a zone, or that no store can have made.
    pub(super) fn check(&self, keys: Keys) -> Result<(), Refusal> {
        let zone = keys.zone();
        let may_catch_up = keys == Keys::Transactional && self.log.is_some();
        let is_valid = zone.caller_key(self.routing_key()).is_some()
            && self.routing_key() <= &self.start[..]
            && self.start < self.end
            && self.end[..] <= zone.end()[..]
            && self.log.as_ref().is_none_or(|log| log.entry.0.0 < u64::MAX / 2)
            && self.catch_up.as_ref().is_none_or(|it| may_catch_up && it.key >= self.start);
        if is_valid { Ok(()) } else { Err(Refusal::invalid("a piece of the watch is malformed")) }
    }

    fn write(&self, mut builder: schema::piece::Builder<'_>) {
        builder.set_start(&self.start);
        builder.set_end(&self.end);
        builder.set_mark(self.mark.0);
        if let Some(log) = &self.log {
            let mut builder = builder.reborrow().init_log();
            builder.set_region(log.region.0);
            builder.set_region_start(&log.region_start);
            builder.set_version(log.version);
            builder.set_index(log.entry.0.0);
            builder.set_term(log.entry.1.0);
            builder.set_operations(log.operations);
            builder.set_witness_ts(log.witness.0);
        }
        if let Some(catch_up) = &self.catch_up {
            let mut builder = builder.init_catch_up();
            builder.set_key(&catch_up.key);
            builder.set_after_ts(catch_up.after_ts.0);
            builder.set_mark(catch_up.mark.0);
        }
    }

    fn read(reader: schema::piece::Reader<'_>) -> Result<Self, DecodeError> {
        let (start, end) = (stored(reader.get_start()?)?, stored(reader.get_end()?)?);
        let mut piece = Self::new(start, end, Timestamp(reader.get_mark()));
        if reader.has_log() {
            let log = reader.get_log()?;
            let entry = (LogIndex(log.get_index()), Term(log.get_term()));
            let start = stored(log.get_region_start()?)?;
            piece.log = Some(LogPosition {
                version: log.get_version(),
                operations: log.get_operations(),
                witness: Timestamp(log.get_witness_ts()),
                ..LogPosition::after(entry, RegionId(log.get_region()), start)
            });
        }
        if reader.has_catch_up() {
            let catch_up = reader.get_catch_up()?;
            piece.catch_up = Some(CatchUp {
                key: stored(catch_up.get_key()?)?.to_vec(),
                after_ts: Timestamp(catch_up.get_after_ts()),
                mark: Timestamp(catch_up.get_mark()),
            });
        }
        Ok(piece)
    }
}

fn stored(key: &[u8]) -> Result<&[u8], Refusal> {
    match key.len() > STORED_BYTES_MAX {
        true => {
            Err(too_large(Oversized::other("a stored key's bytes"), STORED_BYTES_MAX, key.len()))
        }
        false => Ok(key),
    }
}

pub(super) fn write_pieces<'a>(
    mut list: struct_list::Builder<'_, schema::piece::Owned>,
    pieces: impl IntoIterator<Item = &'a Piece>,
) {
    for (index, piece) in (0..).zip(pieces) {
        piece.write(list.reborrow().get(index));
    }
}

pub(super) fn read_pieces(
    list: struct_list::Reader<'_, schema::piece::Owned>,
    count_max: u32,
) -> Result<Vec<Piece>, DecodeError> {
    check_length("the number of a watch's pieces", list.len(), count_max)?;
    list.iter().map(Piece::read).collect()
}

impl Position {
    /// The position of a watch that has read nothing but what the piece's mark says.
    pub fn new(cluster: u64, keys: Keys, piece: Piece) -> Self {
        Self { cluster, keys, pieces: vec![piece], newest_ts: Timestamp::ZERO, is_busy: true }
    }

    /// The timestamp up to which the whole range is complete.
    pub fn mark(&self) -> Timestamp {
        self.pieces.iter().map(|piece| piece.mark).min().unwrap_or_default()
    }

    /// The bytes that a reader keeps.
    pub fn encode(&self) -> Vec<u8> {
        let words = HEAD_WORDS + self.pieces.iter().map(Piece::byte_len).sum::<usize>() / 8;
        let mut message = crate::rpc::message(words);
        let mut builder: schema::position::Builder<'_> = message.init_root();
        builder.set_cluster(self.cluster);
        builder.set_newest_ts(self.newest_ts.0);
        builder.set_is_busy(self.is_busy);
        self.keys.write(builder.reborrow().init_keys());
        write_pieces(builder.init_pieces(list_length(self.pieces.len())), &self.pieces);
        let mut bytes = Vec::new();
        serialize_packed::write_message(&mut bytes, &message).expect("a vector takes all");
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        bytes
    }

    /// Reads what [`Self::encode`] has made.
    pub fn decode(bytes: &[u8]) -> Result<Self, Refusal> {
        let (message, _) = bytes
            .split_last_chunk()
            .filter(|(message, sum)| crc32fast::hash(message) == u32::from_le_bytes(**sum))
            .ok_or_else(damaged)?;
        let position = Self::unpack(message).map_err(|_| damaged())?;
        position.pieces.iter().try_for_each(|piece| piece.check(position.keys))?;
        let has_gap = position.pieces.windows(2).any(|pair| pair[0].end != pair[1].start);
        if has_gap || position.pieces.is_empty() { Err(damaged()) } else { Ok(position) }
    }

    fn unpack(bytes: &[u8]) -> Result<Self, DecodeError> {
        let words_max = UNPACKED_WORDS_MIN.max(UNPACKED_WORDS_A_BYTE * bytes.len());
        let options = *ReaderOptions::new().traversal_limit_in_words(Some(words_max));
        let message = serialize_packed::read_message(bytes, options)?;
        let reader: schema::position::Reader<'_> = message.get_root()?;
        Ok(Self {
            cluster: reader.get_cluster(),
            keys: Keys::read(reader.get_keys()?)?,
            pieces: read_pieces(reader.get_pieces()?, POSITION_PIECES_MAX)?,
            newest_ts: Timestamp(reader.get_newest_ts()),
            is_busy: reader.get_is_busy(),
        })
    }
}

fn damaged() -> Refusal {
    Refusal::invalid("the position of the watch is damaged")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(random: &mut fastrand::Rng) -> Position {
        let border = |number: u8| [b'x', number];
        let mut position = Position::new(7, Keys::Transactional, Piece::default());
        position.pieces = (0..random.u8(1..20))
            .map(|number| {
                let mut piece =
                    Piece::new(&border(number), &border(number + 1), Timestamp(random.u64(..)));
                let entry = (LogIndex(random.u64(..1 << 40)), Term(random.u64(..)));
                piece.log = Some(LogPosition::after(entry, RegionId(random.u64(..)), b"x"));
                let key = piece.start.clone();
                piece.catch_up = random.bool().then(|| CatchUp { key, ..CatchUp::default() });
                piece
            })
            .collect();
        position
    }

    #[test]
    fn a_position_comes_back_whole_or_is_refused() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..2000 {
            let position = position(&mut random);
            let mut bytes = position.encode();
            assert_eq!(Position::decode(&bytes), Ok(position));
            let offset = random.usize(..bytes.len());
            assert!(Position::decode(&bytes[..offset]).is_err());
            bytes[offset] ^= random.u8(1..);
            assert!(Position::decode(&bytes).is_err());
            // A caller can make up any bytes with a right checksum.
            bytes.truncate(bytes.len() - 4);
            bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
            if let Ok(other) = Position::decode(&bytes) {
                assert!(other.pieces.is_sorted_by_key(|piece| piece.start.clone()));
            }
        }
    }

    #[test]
    fn pieces_outside_of_their_zone_and_gaps_are_refused() {
        let decodes = |ranges: &[(&[u8], &[u8])]| {
            let mut position = Position::new(7, Keys::Raw(ColumnFamily::Default), Piece::default());
            let piece = |(start, end): &(&[u8], &[u8])| Piece::new(start, end, Timestamp::ZERO);
            position.pieces = ranges.iter().map(piece).collect();
            Position::decode(&position.encode()).is_ok()
        };
        assert!(decodes(&[(b"r", b"rm"), (b"rm", b"s")]));
        assert!(!decodes(&[(b"r", b"rl"), (b"rm", b"s")]));
        assert!(!decodes(&[(b"\0", b"r")]) && !decodes(&[(b"r", b"y")]) && !decodes(&[]));
    }
}

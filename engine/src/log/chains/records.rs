//! Finds the borders of the records in a damaged group.
//!
//! The first record follows the group's header. Each later one is known to be a record only if all
//! lengths before it are right, because a wrong length may lead into a value.
#![deny(clippy::indexing_slicing, clippy::expect_used)]

use crate::log::format::{
    BLOCK, ENTRY_HEADER, GROUP_HEADER, GroupHeader, RECORD_HEADER, ReadBody, decode_records,
    entry_crc,
};
use bytes::Buf as _;
use pinion_types::{LogIndex, RegionId, Term};
use std::ops::{Range, RangeInclusive};

/// The kinds of records. The first one is an entry.
const KINDS: RangeInclusive<u8> = 1..=7;
/// No id, sequence, index or term is this high. So few other bytes are worth a checksum.
const NUMBER_END: u64 = 1 << 56;

/// The plausible records that follow a group's header.
pub(in crate::log) struct RecordWalk {
    records: Vec<Range<usize>>,
    /// How many of the first records have a length that is known to be right.
    proven: usize,
}

/// The record of an entry.
pub(in crate::log) struct EntryRecord {
    pub(in crate::log) stream: RegionId,
    pub(in crate::log) index: LogIndex,
    pub(in crate::log) term: Term,
    /// Whether its checksum matches.
    pub(in crate::log) is_sound: bool,
}

impl RecordWalk {
    /// Follows the lengths of the records in the group at the start of `bytes`.
    pub(in crate::log) fn new(bytes: &[u8]) -> Self {
        let header = GroupHeader::decode_unchecked(bytes);
        let claim = header.map(|it| (it.records as usize, GROUP_HEADER + it.body_len as usize));
        let mut walk = Self { records: Vec::new(), proven: 0 };
        let mut offset = GROUP_HEADER;
        while let Some(record) = bytes.get(offset..).and_then(record_at) {
            walk.proven += usize::from(walk.is_proven() && proves_its_length(record));
            walk.records.push(offset..offset + record.len());
            offset += record.len();
            // The header's count and length together confirm all lengths.
            if claim == Some((walk.count(), offset)) {
                walk.proven = walk.count();
                break;
            }
        }
        walk
    }

    pub(super) fn count(&self) -> usize {
        self.records.len()
    }

    pub(super) fn is_proven(&self) -> bool {
        self.proven == self.count()
    }

    /// Where the last record ends, or 0.
    pub(super) fn end(&self) -> usize {
        self.records.last().map_or(0, |last| last.end)
    }

    /// Where the last record with a proven length ends, or 0.
    pub(in crate::log) fn proven_end(&self) -> usize {
        self.records.iter().take(self.proven).next_back().map_or(0, |last| last.end)
    }

    /// Whether there are records, and only zeros follow them in their last block.
    pub(super) fn is_padded(&self, bytes: &[u8]) -> bool {
        let padding = bytes.get(self.end()..self.end().next_multiple_of(BLOCK));
        self.count() > 0 && padding.is_some_and(|padding| padding.iter().all(|byte| *byte == 0))
    }

    /// Whether the length in the group's header is plausible. If the fields around it are damaged,
    /// it may be too.
    pub(super) fn fits_header(&self, bytes: &[u8]) -> bool {
        let Some(header) = GroupHeader::decode_unchecked(bytes) else { return false };
        let len_at = |offset| bytes.get(offset..).and_then(record_len);
        let body_len = header.body_len as usize;
        let is_cut = len_at(self.end().max(GROUP_HEADER)).is_some();
        (1..=header.segment).contains(&header.oldest)
            && (1..=body_len / RECORD_HEADER).contains(&(header.records as usize))
            && len_at(GROUP_HEADER).is_some_and(|first| first <= body_len)
            && (GROUP_HEADER + body_len <= bytes.len() || is_cut)
    }

    /// The records that are known to be no part of a value.
    pub(in crate::log) fn own_records(&self) -> impl Iterator<Item = Range<usize>> {
        self.records.iter().take(self.proven + 1).cloned()
    }
}

impl EntryRecord {
    /// `None` if the record is no entry.
    pub(in crate::log) fn decode(record: &[u8]) -> Option<Self> {
        let (mut header, payload) = record.split_at_checked(RECORD_HEADER + ENTRY_HEADER)?;
        if header.get_u8() != *KINDS.start() {
            return None;
        }
        let _len = header.get_u32_le();
        let stream = RegionId(header.get_u64_le());
        let _sequence = header.get_u64_le();
        let index = LogIndex(header.get_u64_le());
        let term = Term(header.get_u64_le());
        let crc = header.get_u32_le();
        let is_sound = crc == entry_crc(stream, index, term, header.get_u8(), payload);
        Some(Self { stream, index, term, is_sound })
    }
}

/// The record at the start of `bytes`, if its header is plausible.
pub(in crate::log) fn record_at(bytes: &[u8]) -> Option<&[u8]> {
    bytes.get(..record_len(bytes)?)
}

fn record_len(bytes: &[u8]) -> Option<usize> {
    bytes.first().filter(|kind| KINDS.contains(kind))?;
    let mut header = bytes.get(1..RECORD_HEADER)?;
    let len = header.get_u32_le() as usize;
    let stream = header.get_u64_le();
    let sequence = header.get_u64_le();
    (stream < NUMBER_END && (1..NUMBER_END).contains(&sequence)).then_some(RECORD_HEADER + len)
}

/// Whether a record is a sound entry, or of a kind that has only this length.
fn proves_its_length(record: &[u8]) -> bool {
    if let Some(entry) = EntryRecord::decode(record) {
        return entry.is_sound;
    }
    let is_fixed = |body: &ReadBody| !matches!(body, ReadBody::Edit(_) | ReadBody::Structure(_));
    decode_records(record).is_ok_and(|records| records.iter().all(|it| is_fixed(&it.body)))
}

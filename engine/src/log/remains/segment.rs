//! Finds what is sound in the file of a segment.
//!
//! A group begins on a block, so every block is tried. A recycled file also has groups of its
//! earlier numbers. Between sound groups, an entry is found by its own checksum.

use crate::log::format::{
    BLOCK, BadHeader, ENTRY_HEADER, GROUP_HEADER, GROUP_MAGIC, GroupHeader, RECORD_HEADER,
    ReadBody, ReadRecord, SegmentHeader, decode_records, entry_crc, group_bytes,
};
use crate::log::mend::{Mended, mend};
use bytes::Buf as _;
use pinion_types::{CoreId, LogIndex, RegionId, Term};
use std::ops::{Range, RangeInclusive};

/// The kinds of records. The first one is an entry.
const KINDS: RangeInclusive<u8> = 1..=7;
/// No id, sequence, index or term is this high. So few other bytes are worth a checksum.
const NUMBER_END: u64 = 1 << 56;
/// How often the bytes of a damaged part are checksummed in vain at most. Values can look like
/// many long records, and the search must not take quadratic time.
const CHECKS_MAX: usize = 16;

/// The sound groups and entries of one file.
pub(super) struct Segment {
    /// The number in the file's name.
    pub(super) number: u64,
    /// The file's position among all files.
    pub(super) file: usize,
    /// `None` if it is damaged, or of an earlier number.
    pub(super) header: Option<SegmentHeader>,
    pub(super) groups: Vec<Group>,
    /// The sound entries of damaged groups.
    pub(super) loose: Vec<(RegionId, EntryCopy)>,
    pub(super) corrections: Vec<(usize, u8)>,
    /// Whether the file is too short, and ends where the segment's groups may have gone on.
    pub(super) is_cut: bool,
}

pub(super) struct Group {
    pub(super) header: GroupHeader,
    pub(super) body_offset: usize,
    pub(super) records: Vec<ReadRecord>,
}

/// Where the payload of an entry is.
#[derive(Clone, Copy)]
pub(super) struct EntryCopy {
    pub(super) index: LogIndex,
    pub(super) term: Term,
    pub(super) origin: Origin,
    pub(super) file: usize,
    pub(super) offset: usize,
    pub(super) len: usize,
}

/// How a copy was found. The most reliable way is first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    Group,
    /// The records of a damaged group lead from its header to the copy.
    DamagedGroup,
    /// The copy may be a part of a value, because an entry's checksum has no salt.
    Search,
}

impl EntryCopy {
    pub(super) fn of(record: &ReadRecord, file: usize, body_offset: usize) -> Option<Self> {
        let ReadBody::Entry { index, term, offset, len, .. } = record.body else { return None };
        Some(Self { index, term, origin: Origin::Group, file, offset: body_offset + offset, len })
    }
}

impl Segment {
    /// Fails with the reason if the file is not for this reader.
    pub(super) fn scan(
        bytes: &[u8],
        number: u64,
        core: CoreId,
        file: usize,
    ) -> Result<Self, String> {
        let header = match SegmentHeader::decode(bytes) {
            Ok(header) if header.core != u32::from(core.0) => {
                return Err("is a segment of another core".to_owned());
            }
            Ok(header) => (header.number == number).then_some(header),
            Err(BadHeader::Version(got)) => return Err(format!("has the unknown version {got}")),
            Err(BadHeader::NotAHeader) => None,
        };
        let mut segment = Self {
            number,
            file,
            header,
            groups: Vec::new(),
            loose: Vec::new(),
            corrections: Vec::new(),
            is_cut: false,
        };
        let mut offset = BLOCK;
        let mut sound_end = BLOCK;
        let mut own_end = BLOCK;
        let mut budget = bytes.len() * CHECKS_MAX;
        while offset < bytes.len() {
            let group = segment.group(&bytes[offset..], &mut budget);
            let Some(Mended { header, records, corrected }) = group else {
                offset += BLOCK;
                continue;
            };
            segment.find_entries(bytes, sound_end..offset);
            segment.corrections.extend(corrected.map(|(at, value)| (offset + at, value)));
            segment.groups.push(Group { header, body_offset: offset + GROUP_HEADER, records });
            offset += group_bytes(body_len(header));
            sound_end = offset;
            if header.segment == number {
                own_end = offset;
            }
        }
        segment.find_entries(bytes, sound_end..bytes.len());
        let rest = bytes.get(own_end..).unwrap_or_default();
        let may_go_on =
            rest.len() < BLOCK || GroupHeader::decode_start(rest).is_some_and(|it| it.1 == number);
        segment.is_cut = may_go_on && header.is_some_and(|it| (bytes.len() as u64) < it.size);
        Ok(segment)
    }

    /// The groups that were written under the file's present number.
    pub(super) fn own_groups(&self) -> impl Iterator<Item = &Group> {
        self.groups.iter().filter(|group| group.header.segment == self.number)
    }

    /// The group at the start of `bytes`, if it is sound or can be mended. `budget` is the bytes
    /// that may still be checksummed in vain. Without any, a group must end before the next magic.
    fn group(&self, bytes: &[u8], budget: &mut usize) -> Option<Mended> {
        let is_due = |group: &GroupHeader| {
            group.segment == self.number && self.header.is_none_or(|it| it.epoch == group.epoch)
        };
        let header = GroupHeader::decode_unchecked(bytes)?;
        if header.segment != self.number && !bytes.starts_with(GROUP_MAGIC) {
            return None;
        }
        let mut later_blocks = (BLOCK..bytes.len()).step_by(BLOCK);
        let next = later_blocks.find(|at| bytes[*at..].starts_with(GROUP_MAGIC));
        let alone = &bytes[..next.unwrap_or(bytes.len())];
        if let Some((header, body)) = GroupHeader::decode(if *budget > 0 { bytes } else { alone }) {
            let records = decode_records(body).ok()?;
            let is_ours = is_due(&header) || header.segment < self.number;
            return is_ours.then_some(Mended { header, records, corrected: None });
        }
        *budget = budget.saturating_sub(body_len(header).min(bytes.len()));
        // Mending tries many lengths, so it gets only the bytes before the next group.
        mend(alone, is_due)
    }

    /// Adds the sound entries in a part of the file that has no sound group.
    fn find_entries(&mut self, bytes: &[u8], part: Range<usize>) {
        let mut budget = part.len() * CHECKS_MAX;
        let mut offset = part.start;
        // Whether a record must begin here. Its body is then not searched if its length is sound,
        // because a value may contain the records of another store.
        let mut is_due = false;
        // The end of the group from whose header the records have led here; 0 after a search.
        let mut group_end = 0;
        while offset < part.end {
            let rest = &bytes[offset..part.end];
            if offset.is_multiple_of(BLOCK) && rest.starts_with(GROUP_MAGIC) {
                offset += GROUP_HEADER;
                group_end = offset + GroupHeader::decode_unchecked(rest).map_or(0, body_len);
                is_due = true;
                continue;
            }
            if !is_due {
                group_end = 0;
            }
            if offset.is_multiple_of(BLOCK) && rest.starts_with(&[0; BLOCK]) {
                offset += BLOCK;
                is_due = false;
                continue;
            }
            let len = record_len(rest).filter(|len| *len <= rest.len());
            let Some(len) = len.filter(|len| is_due || *len <= budget) else {
                offset += 1;
                is_due = false;
                continue;
            };
            let end = offset + len;
            if let Some((stream, index, term)) = sound_entry(&rest[..len]) {
                let header = RECORD_HEADER + ENTRY_HEADER;
                let origin = if end <= group_end { Origin::DamagedGroup } else { Origin::Search };
                let offset = offset + header;
                let len = len - header;
                let copy = EntryCopy { index, term, origin, file: self.file, offset, len };
                self.loose.push((stream, copy));
                is_due = true;
            } else {
                let is_len_sound = end == group_end || record_len(&rest[len..]).is_some();
                is_due &= is_len_sound || len > budget;
                if !is_due && rest[0] == *KINDS.start() {
                    budget -= len;
                }
            }
            offset = if is_due { end } else { offset + 1 };
        }
    }
}

fn body_len(header: GroupHeader) -> usize {
    header.body_len as usize
}

/// The length of the record at the start of `bytes`, if its header is plausible.
fn record_len(bytes: &[u8]) -> Option<usize> {
    bytes.first().filter(|kind| KINDS.contains(kind))?;
    let mut header = bytes.get(1..RECORD_HEADER)?;
    let len = header.get_u32_le() as usize;
    let stream = header.get_u64_le();
    let sequence = header.get_u64_le();
    (stream < NUMBER_END && (1..NUMBER_END).contains(&sequence)).then_some(RECORD_HEADER + len)
}

/// The stream, index and term of a record, if it is an entry whose checksum matches.
fn sound_entry(record: &[u8]) -> Option<(RegionId, LogIndex, Term)> {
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
    (crc == entry_crc(stream, index, term, header.get_u8(), payload))
        .then_some((stream, index, term))
}

//! Finds what is sound in the file of a segment.
//!
//! [`chains`] says where its groups are. A recycled file also has groups of its earlier numbers. Of
//! a damaged group, the sound entries count to which its records lead. Any other entry may be a
//! part of a value, and is only a trace of what is lost.

use crate::log::chains::records::{EntryRecord, RecordWalk, record_at};
use crate::log::chains::{self, CHECKS_MAX, Chain, GroupId, KnownHeaders, Selection};
use crate::log::format::{
    BLOCK, BadHeader, ENTRY_HEADER, GROUP_HEADER, GroupHeader, RECORD_HEADER, ReadBody, ReadRecord,
    SegmentHeader, decode_records, group_bytes,
};
use crate::log::repair::{RepairedGroup, repair};
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::{CoreId, LogIndex, RegionId, Term};
use std::ops::Range;

/// Bytes of an entry's record before its payload.
const BEFORE_PAYLOAD: usize = RECORD_HEADER + ENTRY_HEADER;

/// The sound groups and entries of one file.
#[derive(Default)]
pub(super) struct SegmentRemains {
    /// The number in the file's name.
    pub(super) number: u64,
    /// The file's position among all files.
    pub(super) file: usize,
    /// `None` if it is damaged, or of an earlier number.
    pub(super) header: Option<SegmentHeader>,
    pub(super) groups: Vec<Group>,
    /// The sound entries of damaged groups.
    pub(super) loose: Vec<(RegionId, EntryCopy)>,
    /// The entries that are damaged, or may be parts of values.
    pub(super) traces: Vec<(RegionId, EntryCopy)>,
    /// Whether the file is too short, and ends where the segment's groups may have gone on.
    pub(super) is_cut: bool,
    /// Whether later groups follow its last one, which may be parts of a value.
    pub(super) has_refused_end: bool,
}

/// What the other files of a log say.
#[derive(Default)]
pub(super) struct Neighbours {
    pub(super) core: CoreId,
    /// All sound headers, also those of earlier numbers.
    pub(super) headers: Vec<SegmentHeader>,
    /// The groups at which earlier starts have gone on behind a gap.
    pub(super) resumed: Vec<u64>,
}

pub(super) struct Group {
    pub(super) header: GroupHeader,
    pub(super) body_offset: usize,
    pub(super) records: Vec<ReadRecord>,
    /// The offset of a damaged byte, and the value that the checksum suggests.
    pub(super) correction: Option<(usize, u8)>,
    /// Whether the whole group may be a part of a value.
    pub(super) is_guessed: bool,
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
    /// A byte of it is corrected by a checksum, or its group is a guess.
    Guess,
}

impl Group {
    /// Where one of its records is, if that is an entry.
    pub(super) fn copy_of(&self, record: &ReadRecord, file: usize) -> Option<EntryCopy> {
        let ReadBody::Entry { index, term, offset, len, .. } = record.body else { return None };
        let offset = self.body_offset + offset;
        let bytes = offset - BEFORE_PAYLOAD..offset + len;
        let is_corrected = self.correction.is_some_and(|(at, _)| bytes.contains(&at));
        let origin = if is_corrected || self.is_guessed { Origin::Guess } else { Origin::Group };
        Some(EntryCopy { index, term, origin, file, offset, len })
    }
}

impl SegmentRemains {
    /// Fails with the reason if the file is not for this reader.
    pub(super) fn scan(
        bytes: &[u8],
        number: u64,
        file: usize,
        neighbours: &Neighbours,
    ) -> Result<Self, String> {
        let found = match SegmentHeader::decode(bytes) {
            Ok(header) if header.core != u32::from(neighbours.core.0) => {
                return Err("is a segment of another core".to_owned());
            }
            Ok(header) => Some(header),
            Err(BadHeader::Version(got)) => return Err(format!("has the unknown version {got}")),
            Err(BadHeader::NotAHeader) => None,
        };
        let header = found.filter(|header| header.number == number);
        let body = bytes.get(BLOCK..).unwrap_or_default();
        let all = chains::find(body, header.as_ref().map(GroupId::first_of));
        let Selection { chains: own, is_last_guessed, has_refused_end } =
            chains::select(&all, body.len(), &neighbours.known(number, found));
        let guessed = own.last().filter(|_| is_last_guessed).map(Chain::start);
        let earlier = all.iter().filter(|chain| neighbours.is_earlier(chain, number));
        let mut used: Vec<_> = own.iter().chain(earlier).collect();
        used.cold_sort_by_key(|chain| chain.start());

        let mut segment = Self { number, file, header, has_refused_end, ..Self::default() };
        let mut end = BLOCK;
        for chain in used {
            for (count, offset) in chain.offsets.iter().chain([&chain.end]).enumerate() {
                let offset = BLOCK + offset;
                let id = chain.first.after(count);
                if offset >= end && offset < bytes.len() {
                    segment.find_traces(bytes, end..offset);
                    let is_guessed = guessed == Some(chain.start());
                    let is_linked = count < chain.offsets.len();
                    end = segment.add_group(bytes, offset, id, is_linked, is_guessed);
                }
            }
        }
        segment.find_traces(bytes, end..bytes.len());
        let own_end = segment.own_groups().last().map_or(BLOCK, |last| {
            last.body_offset - GROUP_HEADER + group_bytes(last.header.body_len as usize)
        });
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

    /// Adds what is left of the group that belongs at `offset`. Returns where that ends. Unless
    /// `is_linked`, the group may never have been written.
    fn add_group(
        &mut self,
        file: &[u8],
        offset: usize,
        id: GroupId,
        is_linked: bool,
        is_guessed: bool,
    ) -> usize {
        let bytes = &file[offset..];
        if let Some(RepairedGroup { header, records, corrected }) = read_group(bytes, id) {
            let correction = corrected.map(|(at, value)| (offset + at, value));
            let body_offset = offset + GROUP_HEADER;
            self.groups.push(Group { header, body_offset, records, correction, is_guessed });
            return offset + group_bytes(header.body_len as usize);
        }
        if !is_linked && GroupId::at(bytes) != Some(id) {
            return offset;
        }
        let walk = RecordWalk::new(bytes);
        let origin = if is_guessed { Origin::Guess } else { Origin::DamagedGroup };
        for record in walk.own_records() {
            let Some(entry) = EntryRecord::decode(&bytes[record.clone()]) else { continue };
            let copy = self.copy(&entry, offset + record.start..offset + record.end, origin);
            let list = if entry.is_sound { &mut self.loose } else { &mut self.traces };
            list.push((entry.stream, copy));
        }
        offset + walk.proven_end()
    }

    /// Notes the sound entries in a part of the file whose records are not known.
    fn find_traces(&mut self, bytes: &[u8], part: Range<usize>) {
        let mut budget = part.len() * CHECKS_MAX;
        let mut offset = part.start;
        while offset < part.end {
            let rest = &bytes[offset..part.end];
            if offset.is_multiple_of(BLOCK) && rest.starts_with(&[0; BLOCK]) {
                offset += BLOCK;
                continue;
            }
            let record = record_at(rest).filter(|record| record.len() <= budget);
            match record.and_then(|record| Some((EntryRecord::decode(record)?, record.len()))) {
                Some((entry, len)) if entry.is_sound => {
                    let copy = self.copy(&entry, offset..offset + len, Origin::Guess);
                    self.traces.push((entry.stream, copy));
                    offset += len;
                }
                tried => {
                    budget -= tried.map_or(0, |(_, len)| len);
                    offset += 1;
                }
            }
        }
    }

    fn copy(&self, entry: &EntryRecord, record: Range<usize>, origin: Origin) -> EntryCopy {
        let EntryRecord { index, term, .. } = *entry;
        let offset = record.start + BEFORE_PAYLOAD;
        EntryCopy { index, term, origin, file: self.file, offset, len: record.end - offset }
    }
}

impl Neighbours {
    /// What is known of the segment with this number, whose file has this header.
    fn known(&self, segment: u64, header: Option<SegmentHeader>) -> KnownHeaders<'_> {
        let epochs = if let Some(header) = header {
            (header.number == segment).then_some(header.epoch..=header.epoch)
        } else {
            let earlier = self.headers.iter().filter(|it| it.number < segment).map(|it| it.epoch);
            let later = self.headers.iter().filter(|it| it.number > segment).map(|it| it.epoch);
            Some(earlier.max().unwrap_or(0)..=later.min().unwrap_or(u64::MAX))
        };
        let later = self.headers.iter().find(|it| it.number.checked_sub(1) == Some(segment));
        KnownHeaders {
            segment,
            epochs,
            later: later.map(GroupId::first_of),
            resumed: &self.resumed,
        }
    }

    /// Whether this log has written a chain before the file got this number.
    fn is_earlier(&self, chain: &Chain, number: u64) -> bool {
        let GroupId { epoch, segment, .. } = chain.first;
        let has_salt = chains::is_salted(epoch) && self.headers.iter().any(|it| it.epoch == epoch);
        segment < number && (has_salt || chain.start() == 0)
    }
}

/// The group at the start of `bytes`, if it is sound or can be repaired.
fn read_group(bytes: &[u8], id: GroupId) -> Option<RepairedGroup> {
    if let Some((header, body)) = GroupHeader::decode(bytes) {
        let records = decode_records(body).ok().filter(|_| GroupId::of(&header) == id)?;
        return Some(RepairedGroup { header, records, corrected: None });
    }
    // One damaged byte leaves the number or the epoch as it was.
    let header = GroupHeader::decode_unchecked(bytes)?;
    if header.number != id.number && header.epoch != id.epoch {
        return None;
    }
    // A repair tries many lengths, so it gets only the bytes that the group can have.
    let claimed = Some(group_bytes(header.body_len as usize)).filter(|len| *len <= bytes.len());
    let len = chains::before_next_group(bytes).len().max(claimed.unwrap_or(0));
    repair(&bytes[..len], |header| GroupId::of(header) == id)
}

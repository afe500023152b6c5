//! Reading the groups of a log's files in their order, and telling damage from a torn tail.

use super::chains::{self, GroupId, KnownHeaders};
use super::format::{
    BLOCK, BadHeader, GroupHeader, ReadRecord, SegmentHeader, VERSION, decode_records, group_bytes,
    segment_name, segment_number,
};
use super::gaps::{AtGap, LogGap, is_note};
use super::repair::{is_nearly_header, without_damaged_entries};
use super::replay::Replay;
use super::segments::PROVISIONAL;
use super::window::SegmentWindow;
use crate::Error;
use pinion_runtime::compiled_once;
use pinion_runtime::fs::{self, File, OpenOptions};
use pinion_types::CoreId;
use pinion_types::cold_sort::ColdSort as _;
use std::path::{Path, PathBuf};

/// A segment as its file's header describes it.
pub(super) struct FoundSegment {
    pub(super) path: PathBuf,
    pub(super) header: SegmentHeader,
    /// The header is damaged, and known all the same.
    is_repaired: bool,
    /// The length of the file.
    pub(super) len: u64,
}

impl FoundSegment {
    pub(super) fn is_cut(&self) -> bool {
        self.len < self.header.size
    }
}

/// Is shown each group with its bytes.
pub(super) type Visitor<'a> = dyn FnMut(&FoundGroup, &[u8]) + 'a;

/// A group as it was read.
pub(super) struct FoundGroup {
    pub(super) number: u64,
    pub(super) offset: u64,
    pub(super) end: u64,
    /// Empty once the segment is read.
    pub(super) records: Vec<ReadRecord>,
}

/// Reads all groups that count, and shows each with its bytes. If a damaged group is found
/// that was durable, it begins again, and uses what it can of that group. `resumed` are the groups
/// at which earlier starts have gone on behind a gap.
pub(super) async fn read_all(
    live: &[FoundSegment],
    resumed: &[u64],
    at_gap: AtGap,
    look: &mut Visitor<'_>,
) -> Result<LogReader, Error> {
    let first = live.first().map_or(1, |first| first.header.first_group);
    let mut known_durable = 0;
    loop {
        let mut reading = LogReader::new(first, known_durable, at_gap);
        reading.resumed = resumed.to_vec();
        for segment in live.iter().filter(|segment| segment.is_repaired) {
            let what = "the header is damaged, and follows from what is behind it";
            reading.repaired.push((segment.path.clone(), what.to_owned()));
        }
        match reading.read_segments(live, look).await {
            Err(Error::LogDamaged { durable_through, .. }) if durable_through > known_durable => {
                known_durable = durable_through;
            }
            read => return read.map(|()| reading),
        }
    }
}

/// What is in a log's directory.
pub(super) struct Scanned {
    /// The live segments, oldest first.
    pub(super) live: Vec<FoundSegment>,
    /// Whether the file that comes next is ready.
    pub(super) ready: bool,
    /// Files that are of no use.
    pub(super) useless: Vec<PathBuf>,
    /// The notes of gaps.
    pub(super) notes: Vec<PathBuf>,
    /// The newest segment that is lost before the live ones. Older files count as useless.
    pub(super) missing: Option<u64>,
    /// A segment that is lost after the live ones.
    pub(super) lost_newest: Option<PathBuf>,
}

/// Reads the directory. A file that was made ready is used if it has `segment_bytes`, or if nothing
/// is given.
#[compiled_once(?Send)]
pub(super) async fn scan(
    directory: &Path,
    core: CoreId,
    segment_bytes: Option<u64>,
) -> Result<Scanned, Error> {
    let mut found: Vec<FoundSegment> = Vec::new();
    let (mut free, mut useless, mut notes) = (Vec::new(), Vec::new(), Vec::new());
    for entry in crate::engine::entries(directory).await? {
        let path = directory.join(&entry.name);
        if entry.name == PROVISIONAL || entry.name == super::archive::PROVISIONAL {
            useless.push(path);
            continue;
        }
        notes.extend(is_note(&path).then(|| path.clone()));
        let Some(number) = segment_number(&entry.name) else { continue };
        match read_header(&path, number, core).await? {
            Some((header, is_repaired)) => {
                found.push(FoundSegment { path, header, is_repaired, len: entry.len });
            }
            None => free.push((number, path, entry.len)),
        }
    }
    found.cold_sort_by_key(|segment| segment.header.number);
    let breaks = |pair: &[FoundSegment]| pair[0].header.number + 1 != pair[1].header.number;
    // Files are used again oldest first, so that a hole among the numbers is a file that was lost.
    let mut missing = None;
    if let Some(position) = found.windows(2).rposition(breaks) {
        missing = Some(found[position + 1].header.number - 1);
        useless.extend(found.drain(..=position).map(|segment| segment.path));
    }
    let next = found.last().map_or(1, |last| last.header.number + 1);
    // A file is made ready only when the log has come to the one before it.
    let (newest, mut lost_newest) = (directory.join(segment_name(next)), None);
    if free.iter().any(|(number, ..)| *number > next) {
        if !free.iter().any(|(number, _, len)| *number == next && *len >= BLOCK as u64) {
            lost_newest = Some(newest);
        } else if has_durable_group(&newest, next).await? {
            return Err(Error::SegmentMissing { directory: directory.to_owned(), number: next });
        }
    }
    let mut ready = false;
    // The highest number is removed first, so that a crash leaves no such hole.
    for (number, path, len) in free.into_iter().rev() {
        // A file keeps its header until it gets a higher number: one without a header among the
        // older numbers is damaged.
        if number < next {
            missing = missing.max(Some(number));
        }
        // The file that was made ready and not come to is the next again; any other is of no use.
        if number == next && segment_bytes.is_none_or(|bytes| bytes == len) {
            ready = true;
        } else {
            useless.push(path);
        }
    }
    Ok(Scanned { live: found, ready, useless, notes, missing, lost_newest })
}

/// Whether a file without a header has a group of segment `number` that is known to be durable.
async fn has_durable_group(path: &Path, number: u64) -> Result<bool, Error> {
    let (mut window, mut offset, mut first) = (SegmentWindow::open(path).await?, BLOCK, u64::MAX);
    while let bytes @ [_, ..] = window.group(offset, number).await? {
        if let Some((group, _)) = GroupHeader::decode(bytes).filter(|it| it.0.segment == number) {
            first = first.min(group.number);
            if group.durable_through >= first {
                return Ok(true);
            }
        }
        offset += BLOCK;
    }
    Ok(false)
}

/// The header of a segment, and whether it is damaged and known all the same. `None` of a file that
/// was made ready and not come to, or was given another number and not come to: its content counts
/// for nothing.
async fn read_header(
    path: &Path,
    number: u64,
    core: CoreId,
) -> Result<Option<(SegmentHeader, bool)>, Error> {
    let failed = |source| Error::io(path, source);
    let file = OpenOptions::read().open(path).await.map_err(failed)?;
    let block = file.read_at(0, BLOCK).await.map_err(failed)?;
    match SegmentHeader::decode(&block) {
        Ok(header) if header.number != number => Ok(None),
        Ok(header) if header.core != u32::from(core.0) => {
            Err(Error::corrupt(path, 12, "the segment is another core's"))
        }
        Ok(header) => Ok(Some((header, false))),
        Err(BadHeader::NotAHeader) => {
            let is_due = |header: &SegmentHeader| {
                (header.number, header.core) == (number, u32::from(core.0))
            };
            let was_written = is_nearly_header(&block, is_due);
            let known = header_from_groups(path, &file, number, core, was_written).await;
            let known = known.map_err(failed)?;
            Ok(known.map(|header| (header, true)))
        }
        Err(BadHeader::Version(got)) => {
            Err(Error::UnknownVersion { file: path.to_owned(), offset: 8, got, known: VERSION })
        }
    }
}

/// The header of a segment whose own is damaged, from the groups behind it. `None` if none of them
/// says that the first was durable: then the header may never have been written. If it
/// `was_written`, the first group is enough.
async fn header_from_groups(
    path: &Path,
    file: &File,
    number: u64,
    core: CoreId,
    was_written: bool,
) -> std::io::Result<Option<SegmentHeader>> {
    let first = file.read_at(BLOCK as u64, BLOCK).await?;
    let Some(due) = GroupId::at(&first).filter(|id| id.segment == number) else { return Ok(None) };
    let first = due.number;
    let bytes = fs::read(path).await?;
    let groups = (BLOCK..bytes.len()).step_by(BLOCK).filter_map(|offset| {
        bytes.get(offset..).and_then(GroupHeader::decode).map(|(header, _)| header)
    });
    let of_segment = groups.filter(|group| group.segment == number);
    let is_proof = |group: &GroupHeader| {
        group.durable_through >= first || (was_written && group.number == first)
    };
    // A group of another epoch is a part of a value, unless the first group's epoch is damaged.
    let known = of_segment.filter(is_proof).max_by_key(|group| group.epoch == due.epoch);
    let Some(known) = known else { return Ok(None) };
    Ok(Some(SegmentHeader {
        core: core.0.into(),
        number,
        epoch: known.epoch,
        first_group: first,
        size: bytes.len() as u64,
    }))
}

/// Reading groups in the order of their numbers.
pub(super) struct LogReader {
    pub(super) first: u64,
    /// The number of the next group.
    pub(super) next: u64,
    /// The groups so far, each with its segment's position.
    pub(super) groups: Vec<(usize, FoundGroup)>,
    /// Their records.
    pub(super) replay: Replay,
    /// The oldest segment that the last group says is in use.
    pub(super) oldest: u64,
    /// The same of the last empty group. All that has superseded older segments is before that one.
    pub(super) oldest_when_idle: u64,
    at_gap: AtGap,
    resumed: Vec<u64>,
    pub(super) gaps: Vec<LogGap>,
    /// Groups behind the hole.
    pub(super) cut: u64,
    /// Up to here a group says that groups are durable.
    pub(super) durable: u64,
    /// Groups up to here were durable, and are used in part if they are damaged.
    pub(super) known_durable: u64,
    /// The damage that the reading has passed, with its file.
    pub(super) repaired: Vec<(PathBuf, String)>,
}

impl LogReader {
    fn new(first: u64, known_durable: u64, at_gap: AtGap) -> Self {
        Self {
            first,
            next: first,
            groups: Vec::new(),
            replay: Replay::default(),
            oldest: 0,
            oldest_when_idle: 0,
            at_gap,
            resumed: Vec::new(),
            gaps: Vec::new(),
            cut: 0,
            durable: 0,
            known_durable,
            repaired: Vec::new(),
        }
    }

    async fn read_segments(
        &mut self,
        live: &[FoundSegment],
        look: &mut Visitor<'_>,
    ) -> Result<(), Error> {
        for position in 0..live.len() {
            self.read_segment(live, position, look).await?;
            let void_from = live[position + 1..].iter().map(|later| later.header.first_group).min();
            let from = self.groups.partition_point(|(at, _)| *at < position);
            for (_, group) in &mut self.groups[from..] {
                if void_from.is_none_or(|void| group.number < void) {
                    for record in std::mem::take(&mut group.records) {
                        self.replay.add(record, group.number);
                    }
                }
            }
        }
        Ok(())
    }

    /// Reads a segment, as much of it as counts.
    async fn read_segment(
        &mut self,
        live: &[FoundSegment],
        position: usize,
        look: &mut Visitor<'_>,
    ) -> Result<(), Error> {
        let segment = &live[position];
        let mut window = SegmentWindow::open(&segment.path).await?;
        let first_group = segment.header.first_group;
        let is_later_epoch = position > 0 && segment.header.epoch > live[position - 1].header.epoch;
        if first_group > self.next {
            // The end was found in an older segment. Only a start begins an epoch, and a start
            // begins it where the log ended.
            if is_later_epoch {
                return Err(self.damaged(segment, BLOCK, first_group - 1));
            }
            return self.check_behind(live, position, BLOCK, &mut window).await;
        }
        // A later start cut the log at this segment's first group: what older segments hold from
        // there on is void.
        self.groups.retain(|(_, group)| group.number < first_group);
        self.next = first_group;
        if is_later_epoch {
            self.cut = 0;
        }
        let mut offset = BLOCK;
        loop {
            let bytes = match self.next <= self.known_durable {
                // The length of a damaged group may be wrong.
                true => window.rest(offset).await?,
                false => window.group(offset, segment.header.number).await?,
            };
            let Some(group) = self.group_at(live, position, offset, bytes)? else {
                let Some(bytes) = self.skip_gap(live, position, offset, bytes) else { break };
                offset += bytes;
                continue;
            };
            look(&group, bytes);
            offset = usize::try_from(group.end).unwrap_or(usize::MAX);
            self.next += 1;
            self.groups.push((position, group));
        }
        let cut_by_later = live.get(position + 1..).unwrap_or_default().iter().any(|later| {
            later.header.epoch > segment.header.epoch && later.header.first_group <= self.next
        });
        // What a later start made void need not even be read.
        if cut_by_later {
            return Ok(());
        }
        self.check_behind(live, position, offset, &mut window).await
    }

    /// Passes over the durable groups that should begin at `offset`, from where `rest` has the
    /// bytes. Returns how many bytes later the next group begins, if it is in this segment.
    fn skip_gap(
        &mut self,
        live: &[FoundSegment],
        position: usize,
        offset: usize,
        rest: &[u8],
    ) -> Option<usize> {
        let (segment, offset, next) = (&live[position], offset as u64, self.next);
        let number = segment.header.number;
        let gap = |groups| LogGap { file: segment.path.clone(), offset, groups };
        if self.at_gap == AtGap::Refuse {
            return None;
        }
        let later = live[position + 1..].iter().map(|later| later.header.first_group);
        let limit = later.fold(self.known_durable + 1, u64::min);
        if limit <= next {
            let may_go_on =
                rest.len() < BLOCK || GroupHeader::decode_start(rest) == Some((next, number));
            if may_go_on && segment.is_cut() && position + 1 == live.len() {
                self.gaps.push(gap(0..0));
            }
            return None;
        }
        let behind = self.groups_behind(live, position, rest).into_iter().next();
        let behind = behind.map(|(at, group)| (at, group.number)).filter(|it| it.1 <= limit);
        self.next = behind.map_or(limit, |(_, number)| number);
        self.gaps.push(gap(next..self.next));
        let end = offset + BLOCK as u64;
        let empty = |number| (position, FoundGroup { number, offset, end, records: Vec::new() });
        self.groups.extend((next..self.next).map(empty));
        behind.map(|(at, _)| at)
    }

    /// The group that is due, if it begins at `offset`, from where `rest` has the bytes.
    fn group_at(
        &mut self,
        live: &[FoundSegment],
        position: usize,
        offset: usize,
        rest: &[u8],
    ) -> Result<Option<FoundGroup>, Error> {
        let segment = &live[position];
        let SegmentHeader { epoch, number, .. } = segment.header;
        let next = self.next;
        let is_due = |header: &GroupHeader| {
            (header.epoch, header.segment, header.number) == (epoch, number, next)
        };
        let whole = GroupHeader::decode(rest).filter(|(header, _)| is_due(header));
        let (header, records) = if let Some((header, body)) = whole {
            let corrupt = |what| Error::corrupt(&segment.path, offset as u64, what);
            let mut records = decode_records(body).map_err(corrupt)?;
            records.shrink_to_fit();
            if records.len() != header.records as usize {
                return Err(corrupt("a group has another number of records than it says"));
            }
            (header, records)
        } else if next <= self.known_durable {
            let Some((header, records)) = without_damaged_entries(rest, is_due) else {
                return Ok(None);
            };
            let what = format!("entries are damaged from byte {offset} on");
            self.repaired.push((segment.path.clone(), what));
            (header, records)
        } else {
            return Ok(None);
        };
        self.oldest = header.oldest;
        if records.is_empty() {
            self.oldest_when_idle = header.oldest;
        }
        self.durable = self.durable.max(header.durable_through);
        let end = (offset + group_bytes(header.body_len as usize)) as u64;
        Ok(Some(FoundGroup { number: header.number, offset: offset as u64, end, records }))
    }

    /// The log's own sound groups behind the missing one, from where `rest` has the bytes, each
    /// with its offset in `rest`. Other groups there are parts of values.
    fn groups_behind(
        &self,
        live: &[FoundSegment],
        position: usize,
        rest: &[u8],
    ) -> Vec<(usize, GroupHeader)> {
        let SegmentHeader { epoch, number: segment, first_group, .. } = live[position].header;
        let due = GroupId { epoch, segment, number: self.next.max(first_group) };
        let later = live.get(position + 1).map(|later| GroupId::first_of(&later.header));
        let known =
            KnownHeaders { segment, epochs: Some(epoch..=epoch), later, resumed: &self.resumed };
        let own = chains::select(&chains::find(rest, Some(due)), rest.len(), &known).chains;
        let offsets = own.into_iter().flat_map(|chain| chain.offsets);
        let sound = offsets.filter_map(|at| Some((at, GroupHeader::decode(&rest[at..])?.0)));
        sound.filter(|(_, group)| group.number > self.next).collect()
    }

    /// Looks behind the end for groups that say that what is missing was durable.
    async fn check_behind(
        &mut self,
        live: &[FoundSegment],
        position: usize,
        from: usize,
        window: &mut SegmentWindow<'_>,
    ) -> Result<(), Error> {
        let segment = &live[position];
        let SegmentHeader { epoch, number, .. } = segment.header;
        let is_later =
            |id: GroupId| (id.epoch, id.segment) == (epoch, number) && id.number > self.next;
        // Usually no group follows, and the rest of the file need not be in memory at once.
        let mut offset = from;
        loop {
            match window.group(offset, number).await? {
                [] => return Ok(()),
                bytes if GroupId::at(bytes).is_some_and(is_later) => break,
                _ => offset += BLOCK,
            }
        }
        let mut window = SegmentWindow::open(&segment.path).await?;
        let behind = self.groups_behind(live, position, window.rest(from).await?);
        self.cut += behind.len() as u64;
        let proven = behind.iter().map(|(_, group)| group.durable_through).max().unwrap_or(0);
        match proven >= self.next {
            true => Err(self.damaged(segment, from, proven)),
            false => Ok(()),
        }
    }

    fn damaged(&self, segment: &FoundSegment, offset: usize, durable_through: u64) -> Error {
        let file = segment.path.clone();
        Error::LogDamaged { file, offset: offset as u64, group: self.next, durable_through }
    }

    /// The last group names the oldest segment that was in use: it must be there.
    pub(super) fn check_oldest(
        &self,
        directory: &Path,
        live: &[FoundSegment],
    ) -> Result<(), Error> {
        match live.first() {
            Some(first) if self.oldest > 0 && first.header.number > self.oldest => {
                Err(Error::SegmentMissing { directory: directory.to_owned(), number: self.oldest })
            }
            _ => Ok(()),
        }
    }
}

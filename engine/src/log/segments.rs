//! The log's files: which is written to, which is ready next, which hold something that is needed.
//!
//! Making a segment ready: a new file is written with zeros under a provisional name and synced, or
//! a dead one is taken; then it gets its number by a rename, and the directory is synced before
//! anything of the new number is written. Its header is written when the log comes to it, at the
//! same time as its first group, and the group is not acknowledged before the header is durable.
//!
//! A file that has another name is never begun. It is also a segment of a copy of the data
//! directory (`cp -al`), whose log would be overwritten.

use super::format::{BLOCK, segment_name};
use super::watch::Losses;
use super::{Log, LogConfig};
use crate::Error;
use futures_util::future::select;
use pinion_runtime::fs::{self, Buffer, File, OpenOptions};
use pinion_runtime::{compiled_once, now, sleep};
use std::collections::VecDeque;
use std::io::ErrorKind::NotFound;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

/// Bytes of zeros that are written at a time, in a hurry and otherwise.
const FILL_BYTES: usize = 256 << 10;
const SLOW_FILL_BYTES: usize = 64 << 10;
/// The least pause between two such writes while the present segment has space: each of them delays
/// the group that follows it.
const FILL_PAUSE: Duration = Duration::from_millis(3);
/// A log that has written no group for so long has no callers that the zeros could delay.
const IDLE_AFTER: Duration = Duration::from_millis(20);
/// The name of a file that is being filled, or removed.
pub(super) const PROVISIONAL: &str = "spare.tmp";
/// Dead segments that are kept to be written again, however many are in use.
const DEAD_SEGMENTS_MIN: usize = 2;

/// How long the log waits before it tries again to make a segment ready, after the first failure
/// and at most.
const RETRY_WAIT: Duration = Duration::from_millis(100);
const RETRY_WAIT_MAX: Duration = Duration::from_secs(1);

/// One file of the log.
pub(super) struct Segment {
    pub(super) number: u64,
    pub(super) file: File,
    /// The size of the file, in bytes. The setting may have been another one when it was made.
    pub(super) size: u64,
    /// The first group in it.
    pub(super) first_group: u64,
    /// Where the next group goes.
    pub(super) end: u64,
}

/// The smallest segment that a start on a full disk makes, in bytes.
const SEGMENT_BYTES_MIN: u64 = 256 << 10;

/// The cores whose logs begin with whole segments. A new store has too few regions for the further
/// ones, and 256 cores would write 32 GiB of zeros at their first start.
const CORES_WITH_WHOLE_SEGMENTS: u16 = 8;
/// The first segment of such a further core, in bytes. Each later one is twice as large, up to the
/// setting.
const SMALL_FIRST_BYTES: u64 = 1 << 20;

/// A file that is numbered and next in line.
pub(super) struct Spare {
    pub(super) number: u64,
    pub(super) file: File,
    pub(super) size: u64,
}

/// How fast a new segment is filled with zeros.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FillRate {
    /// With pauses, because groups are being written.
    Slow,
    /// Like any other large write.
    Free,
    /// Even if small writes have to wait: the segment is needed soon.
    Hurried,
}

/// Why there is no next segment.
#[derive(Clone)]
pub(super) enum Shortage {
    /// The disk has no space for one.
    DiskFull,
    /// The system's error, such as too many open files or a missing directory.
    Other(String),
}

/// A segment that is not needed, as far as memory knows.
#[derive(Clone, Copy)]
struct DeadSegment {
    number: u64,
    /// 0 if the file is lost, so that it is removed and not used again.
    size: u64,
    /// The log has begun to rename the file.
    is_leaving: bool,
    /// The last group that had records then. What superseded the segment's records may be in it, on
    /// its way behind groups that say already that the segment is not needed.
    superseded_through: u64,
}

/// What of the log is durable, as far as dead segments depend on it.
#[derive(Clone, Copy)]
pub(super) struct Durable {
    /// The oldest segment in use that a durable group names.
    pub(super) oldest: u64,
    /// Every group up to here is durable.
    pub(super) through: u64,
}

/// All files of the log.
pub(super) struct Segments {
    directory: PathBuf,
    segment_bytes: u64,
    first_segment_bytes: u64,
    data_sync: bool,
    /// Files that are kept, in use or dead.
    kept: usize,
    /// Oldest first; the last one is written to.
    pub(super) live: VecDeque<Segment>,
    pub(super) spare: Option<Spare>,
    /// Bytes that the next segment must have for the group that waits for it, if that is more than
    /// new ones have: an entry of a store with larger segments.
    needed: u64,
    /// Dead segments, whose files still have their old names.
    dead: VecDeque<DeadSegment>,
    /// The highest number that a file has.
    pub(super) last_number: u64,
    pub(super) preparing: bool,
    /// A start, a group or a stop waits until the next segment is prepared.
    pub(super) is_awaited: bool,
    /// Why the last attempt to make a segment ready failed, if it did, and how many have.
    pub(super) shortage: Option<Shortage>,
    failures: u32,
    pub(super) losses: Losses,
    /// Offsets of the groups, in the order of their numbers from `first_group` on: segment number,
    /// offset.
    groups: VecDeque<(u64, u64)>,
    first_group: u64,
}

impl Segments {
    pub(super) fn new(directory: &Path, config: &LogConfig, first_group: u64) -> Self {
        Self {
            directory: directory.to_owned(),
            segment_bytes: config.segment_bytes,
            first_segment_bytes: match config.core.0 < CORES_WITH_WHOLE_SEGMENTS {
                true => config.segment_bytes,
                false => SMALL_FIRST_BYTES,
            },
            data_sync: config.data_sync,
            kept: config.segments_kept,
            live: VecDeque::new(),
            spare: None,
            needed: 0,
            dead: VecDeque::new(),
            last_number: 0,
            preparing: false,
            is_awaited: false,
            shortage: None,
            failures: 0,
            losses: Losses::default(),
            groups: VecDeque::new(),
            first_group,
        }
    }

    pub(super) fn path_of(&self, number: u64) -> PathBuf {
        self.directory.join(segment_name(number))
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.groups.capacity() * size_of::<(u64, u64)>()
    }

    /// Notes where a group is. Groups come in the order of their numbers.
    pub(super) fn note_group(&mut self, number: u64, segment: u64, offset: u64) {
        assert!(
            number == self.first_group + self.groups.len() as u64,
            "groups are numbered without gaps"
        );
        self.groups.push_back((segment, offset));
    }

    /// The segment that holds a group, and the group's offset in it.
    pub(super) fn locate(&self, group: u64) -> Option<(&Segment, u64)> {
        let index = usize::try_from(group.checked_sub(self.first_group)?).ok()?;
        let (number, offset) = *self.groups.get(index)?;
        let segment = self.live.iter().find(|segment| segment.number == number)?;
        Some((segment, offset))
    }

    /// The location for a group of so many bytes in the present segment, if it fits.
    pub(super) fn allocate(&mut self, bytes: usize) -> Option<(u64, File, u64)> {
        let segment = self.live.back_mut()?;
        let offset = segment.end;
        if offset + bytes as u64 > segment.size {
            return None;
        }
        segment.end += bytes as u64;
        Some((segment.number, segment.file.clone(), offset))
    }

    /// Takes the last segment out if no group is in it.
    pub(super) fn take_unused(&mut self) -> Option<Spare> {
        let unused = self.live.pop_back_if(|last| last.end == BLOCK as u64);
        unused.map(|last| Spare { number: last.number, file: last.file, size: last.size })
    }

    /// The size of the next segment, in bytes.
    fn next_bytes(&self) -> u64 {
        let grown = self.first_segment_bytes.saturating_mul(1 << self.last_number.min(32));
        grown.min(self.segment_bytes).max(self.needed.next_multiple_of(BLOCK as u64))
    }

    /// Goes on to the segment that is ready, if one is and a group of so many bytes fits into it.
    /// Returns its number, its size and its file.
    pub(super) fn advance(&mut self, first_group: u64, bytes: usize) -> Option<(u64, u64, File)> {
        self.needed = BLOCK as u64 + bytes as u64;
        let spare = self.spare.take_if(|spare| spare.size >= self.needed)?;
        Some(self.begin(spare, first_group))
    }

    /// Begins an empty segment. Returns its number, its size and its file.
    pub(super) fn begin(&mut self, empty: Spare, first_group: u64) -> (u64, u64, File) {
        let Spare { number, file, size } = empty;
        self.needed = 0;
        self.live.push_back(Segment {
            number,
            file: file.clone(),
            size,
            first_group,
            end: BLOCK as u64,
        });
        (number, size, file)
    }

    /// Whether the next segment is ready for the group that waits for it, or for any.
    fn is_ready(&self) -> bool {
        self.spare.as_ref().is_some_and(|spare| spare.size >= self.needed)
    }

    /// Whether writes from outside should be taken: a segment is ready, or half of the present one
    /// is left.
    pub(super) fn has_space(&self) -> bool {
        self.shortage.is_none()
            || self.spare.is_some()
            || self.live.back().is_some_and(|segment| segment.end <= segment.size / 2)
    }

    /// Whether the next segment will be needed soon, or something waits for it.
    fn is_in_hurry(&self) -> bool {
        self.is_awaited
            || self.shortage.is_some()
            || self.live.back().is_none_or(|segment| segment.end > segment.size / 2)
    }

    /// Whether anything at all can be taken: what is appended now will be written.
    pub(super) fn has_any_space(&self) -> bool {
        self.shortage.is_none()
            || self.spare.is_some()
            || self.live.back().is_some_and(|segment| segment.end <= segment.size / 8 * 7)
    }

    /// The number of the oldest segment in use.
    pub(super) fn oldest(&self) -> u64 {
        self.live.front().map_or(0, |segment| segment.number)
    }

    /// Bytes in use. A segment that is not written to any more counts whole, however little is in
    /// it.
    pub(super) fn live_bytes(&self) -> u64 {
        let written_to = self.live.back().map_or(0, |segment| segment.end);
        let full = self.live.iter().rev().skip(1);
        full.map(|segment| segment.size).sum::<u64>() + written_to
    }

    /// Bytes of the segments that have only groups below this one, without the last segment.
    pub(super) fn bytes_below(&self, group: u64) -> u64 {
        let pairs = self.live.iter().zip(self.live.iter().skip(1));
        pairs.take_while(|(_, next)| next.first_group <= group).map(|(older, _)| older.size).sum()
    }

    /// Bytes in use from a group on.
    pub(super) fn bytes_from(&self, group: u64) -> u64 {
        let from = self.locate(group).map_or(0, |(segment, _)| segment.number);
        self.live.iter().filter(|segment| segment.number >= from).map(|segment| segment.end).sum()
    }

    /// Takes the oldest segment out of use. It must not be the one that is written to. Groups up to
    /// `superseded_through` say why.
    pub(super) fn free_oldest(&mut self, superseded_through: u64) {
        assert!(self.live.len() > 1, "the segment that is written to is in use");
        let Some(segment) = self.live.pop_front() else { return };
        let Segment { number, size, .. } = segment;
        let size = if number <= self.losses.through { 0 } else { size };
        self.dead.push_back(DeadSegment { number, size, is_leaving: false, superseded_through });
        let next = self.live.front().map_or(self.first_group, |segment| segment.first_group);
        while self.first_group < next && self.groups.pop_front().is_some() {
            self.first_group += 1;
        }
    }

    /// How many of the dead segments, the oldest of them, can go or be used again: a durable group
    /// says that they are not needed, and what superseded their records is durable too.
    fn reusable(&self, durable: Durable) -> usize {
        let is_reusable = |dead: &&DeadSegment| {
            dead.number < durable.oldest && dead.superseded_through <= durable.through
        };
        self.dead.iter().take_while(is_reusable).count()
    }

    /// The oldest dead segment, if it is not needed any more.
    fn next_free(&self, durable: Durable) -> Option<DeadSegment> {
        self.dead.front().copied().filter(|_| self.reusable(durable) > 0)
    }

    /// How many of the dead segments can go that are not worth keeping.
    fn surplus(&self, durable: Durable) -> usize {
        let free = self.reusable(durable);
        // The setting has changed since they were made.
        let has_size = |dead: &DeadSegment| dead.size == self.segment_bytes;
        if let Some(last) = self.dead.iter().take(free).rposition(|dead| !has_size(dead)) {
            return last + 1;
        }
        free.saturating_sub(self.kept.saturating_sub(self.live.len()).max(DEAD_SEGMENTS_MIN))
    }

    /// The number and the size of each segment that must have its name, oldest first, and its file
    /// unless it is dead.
    pub(super) fn expected(&self) -> Vec<(u64, u64, Option<File>)> {
        let dead = self.dead.iter().filter(|dead| !dead.is_leaving);
        let mut all: Vec<_> = dead.map(|dead| (dead.number, dead.size, None)).collect();
        all.extend(self.live.iter().map(|it| (it.number, it.size, Some(it.file.clone()))));
        all.extend(self.spare.iter().map(|it| (it.number, it.size, Some(it.file.clone()))));
        all.retain(|(number, ..)| *number > self.losses.through);
        all
    }

    /// Writes nothing more to a segment whose content is lost, nor to an older one. A spare is
    /// only made again.
    pub(super) fn give_up(&mut self, number: u64) {
        if self.spare.take_if(|spare| spare.number == number).is_some() {
            self.last_number = number - 1;
            return;
        }
        self.losses.through = number.max(self.losses.through);
        self.dead.iter_mut().filter(|dead| dead.number <= number).for_each(|dead| dead.size = 0);
        if let Some(present) = self.live.back_mut().filter(|present| present.number == number) {
            present.end = present.size;
        }
    }

    /// Whether a segment that was given up is not removed yet. A start may ask for it until then.
    pub(super) fn has_lost(&self) -> bool {
        self.dead.front().map_or(self.oldest(), |dead| dead.number) <= self.losses.through
    }

    /// Notes that the oldest dead segment is about to be renamed.
    fn let_oldest_leave(&mut self) {
        if let Some(dead) = self.dead.front_mut() {
            dead.is_leaving = true;
        }
    }

    pub(super) fn options(&self) -> OpenOptions {
        match self.data_sync {
            true => OpenOptions::write().data_sync(),
            false => OpenOptions::write(),
        }
    }
}

impl Log {
    /// Makes the next segment ready in the background, unless one is, and removes dead ones, if
    /// there are too many.
    pub(super) fn prepare_spare(&self) {
        let durable = self.0.writer.borrow().durable();
        {
            let mut segments = self.0.segments.borrow_mut();
            let is_in_order = segments.is_ready() && segments.surplus(durable) == 0;
            if is_in_order || segments.preparing || segments.losses.holds_names {
                return;
            }
            segments.preparing = true;
        }
        let log = self.clone();
        pinion_runtime::spawn(async move {
            match log.prepare().await {
                Ok(()) => log.no_longer_short(),
                // Whoever asks meanwhile would find things as they are.
                Err(error) if error.may_pass() => {
                    sleep(log.is_short(&error)).await;
                }
                Err(error) => log.fail(&error),
            }
            log.0.segments.borrow_mut().preparing = false;
            log.write_pending();
            log.announce_write_slot();
        });
    }

    /// Notes why there is no next segment. Returns how long to wait before the next attempt.
    fn is_short(&self, error: &Error) -> Duration {
        let mut segments = self.0.segments.borrow_mut();
        segments.shortage = Some(match error.is_disk_full() {
            true => Shortage::DiskFull,
            false => Shortage::Other(error.to_string()),
        });
        segments.failures = segments.failures.saturating_add(1);
        if segments.failures.is_power_of_two() {
            log::warn!("the log has no next segment yet, and tries again: {error}");
        }
        (RETRY_WAIT * segments.failures).min(RETRY_WAIT_MAX)
    }

    fn no_longer_short(&self) {
        let mut segments = self.0.segments.borrow_mut();
        if segments.shortage.take().is_some() {
            log::warn!("the log has its next segment, after {} attempts", segments.failures);
        }
        segments.failures = 0;
    }

    async fn prepare(&self) -> Result<(), Error> {
        while !self.0.segments.borrow().is_ready() {
            let bytes = self.0.segments.borrow().next_bytes();
            self.make_spare(bytes).await?;
        }
        self.remove_surplus().await
    }

    /// Makes a segment ready for a start. Where there is no space for a whole one, a smaller one
    /// has to do: what is deleted then makes space.
    pub(super) async fn make_first_spare(&self) -> Result<(), Error> {
        let mut bytes = self.0.segments.borrow().next_bytes();
        self.0.segments.borrow_mut().is_awaited = true;
        // Take at most half of the free space: other cores and the first flush need space too.
        let available = fs::available_bytes(&self.0.directory).await.unwrap_or(u64::MAX);
        while bytes > available / 2 && bytes / 2 >= SEGMENT_BYTES_MIN {
            bytes = (bytes / 2).next_multiple_of(BLOCK as u64);
        }
        loop {
            match self.make_spare(bytes).await {
                Err(error) if error.is_disk_full() && bytes / 2 >= SEGMENT_BYTES_MIN => {
                    bytes = (bytes / 2).next_multiple_of(BLOCK as u64);
                }
                made => return made,
            }
        }
    }

    /// Makes the next segment ready. What fails for want of space can be tried again, from whatever
    /// step on: a dead segment is dead until all of it is done.
    #[compiled_once(?Send)]
    async fn make_spare(&self, bytes: u64) -> Result<(), Error> {
        let (directory, number, dead, options) = {
            let segments = self.0.segments.borrow();
            // One that is too small for the group that waits is replaced.
            let too_small = segments.spare.as_ref().map(|spare| spare.number);
            // Oldest first, so that a file that is missing among older ones is known to be lost;
            // and only once a durable group says that it is not needed, so that it is not missed.
            let dead = segments.next_free(self.0.writer.borrow().durable());
            let dead = dead.filter(|dead| dead.size == bytes && too_small.is_none());
            let dead = dead.map(|dead| dead.number);
            (
                segments.directory.clone(),
                too_small.unwrap_or(segments.last_number + 1),
                dead,
                segments.options(),
            )
        };
        let path = directory.join(segment_name(number));
        let failed = |source| Error::io(&path, source);
        if let Some(dead) = dead {
            self.rename_dead(dead, &path).await.map_err(failed)?;
        }
        let is_reused = dead.is_some() && !fs::has_other_names(&path).await.map_err(failed)?;
        if !is_reused {
            let provisional = directory.join(PROVISIONAL);
            self.fill(&provisional, bytes).await?;
            fs::rename(&provisional, &path).await.map_err(failed)?;
        } else if fs::avoid_copy_on_write(&path).await {
            self.renew(&directory, &path, bytes).await;
        }
        fs::sync_dir(&directory).await.map_err(|source| Error::io(&directory, source))?;
        let file = options.open(&path).await.map_err(failed)?;
        let mut segments = self.0.segments.borrow_mut();
        if dead.is_some() {
            segments.dead.pop_front();
        }
        self.0.segments_reused.update(|count| count + u64::from(is_reused));
        segments.is_awaited = false;
        segments.last_number = number;
        segments.spare = Some(Spare { number, file, size: bytes });
        Ok(())
    }

    /// Replaces a dead segment whose overwrites need free space. If that fails, it serves as it is.
    async fn renew(&self, directory: &Path, segment: &Path, bytes: u64) {
        let provisional = directory.join(PROVISIONAL);
        if self.fill(&provisional, bytes).await.is_ok() {
            drop(fs::rename(&provisional, segment).await);
        }
    }

    /// Gives the oldest dead segment another name. If its file is missing, the next attempt makes
    /// a new one.
    async fn rename_dead(&self, number: u64, to: &Path) -> std::io::Result<()> {
        let from = self.0.segments.borrow().path_of(number);
        self.0.segments.borrow_mut().let_oldest_leave();
        match fs::rename(&from, to).await {
            Err(error) if error.kind() == NotFound => {
                // An earlier attempt may have come this far.
                if fs::exists(to).await? {
                    return Ok(());
                }
                self.0.segments.borrow_mut().give_up(number);
                Err(error)
            }
            renamed => renamed,
        }
    }

    fn pace(&self) -> FillRate {
        if self.0.segments.borrow().is_in_hurry() {
            return FillRate::Hurried;
        }
        if self.0.writer.borrow().is_idle_for(IDLE_AFTER) { FillRate::Free } else { FillRate::Slow }
    }

    /// Removes dead segments that are not needed to be written again; one after the other, oldest
    /// first: removals that became durable in another order would look like a file that was lost.
    /// The space is given back in parts, under a name that a start removes whatever is left of the
    /// file.
    async fn remove_surplus(&self) -> Result<(), Error> {
        loop {
            let durable = self.0.writer.borrow().durable();
            let (directory, oldest) = {
                let segments = self.0.segments.borrow();
                // The next segment comes first.
                let is_due = segments.spare.is_some() && segments.surplus(durable) > 0;
                let oldest = segments.next_free(durable).filter(|_| is_due);
                (segments.directory.clone(), oldest.map(|oldest| oldest.number))
            };
            let Some(oldest) = oldest else { return Ok(()) };
            let path = directory.join(segment_name(oldest));
            let provisional = directory.join(PROVISIONAL);
            self.0.segments.borrow_mut().let_oldest_leave();
            match fs::rename(&path, &provisional).await {
                // An earlier attempt came this far.
                Err(error) if error.kind() == NotFound => {}
                renamed => renamed.map_err(|source| Error::io(&path, source))?,
            }
            fs::sync_dir(&directory).await.map_err(|source| Error::io(&directory, source))?;
            self.0.segments.borrow_mut().dead.pop_front();
            match fs::remove_large_file(&provisional).await {
                Err(error) if error.kind() == NotFound => {}
                removed => removed.map_err(|source| Error::io(&provisional, source))?,
            }
        }
    }

    /// Makes a file of zeros, every block of it written and durable.
    async fn fill(&self, path: &Path, bytes: u64) -> Result<(), Error> {
        let filled = self.write_zeros(path, bytes).await;
        if filled.is_err() {
            // A partly filled file takes space that other files need. It may not exist; ignore the
            // error.
            let _ = fs::remove_file(path).await;
        }
        filled.map_err(|source| Error::io(path, source))
    }

    async fn write_zeros(&self, path: &Path, bytes: u64) -> std::io::Result<()> {
        let file = fs::create_provisional(path).await?;
        fs::avoid_copy_on_write(path).await;
        file.allocate(bytes).await?;
        let (mut offset, mut zeros) = (0, None);
        while offset < bytes {
            let len_max = if self.pace() == FillRate::Slow { SLOW_FILL_BYTES } else { FILL_BYTES };
            let len = usize::try_from(bytes - offset).unwrap_or(usize::MAX).min(len_max);
            let same = zeros.filter(|zeros: &Buffer| zeros.len() == len);
            zeros = Some(file.write_at(same.unwrap_or_else(|| Buffer::zeroed(len)), offset).await?);
            offset += len as u64;
            match self.pace() {
                FillRate::Slow => {
                    let gap = self.wait_for_gap(now() + FILL_PAUSE);
                    select(pin!(gap), pin!(sleep(IDLE_AFTER))).await;
                }
                FillRate::Free => {}
                FillRate::Hurried => fs::hurry_large_writes(),
            }
        }
        file.sync_data().await
    }
}

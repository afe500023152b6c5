//! From appended records to durable groups.
//!
//! A slow disk has several groups in flight, or a put would wait for up to two writes. When a group
//! wakes several callers, a small pending group waits until they have run. Otherwise they would
//! split into two parties that take turns, and each would wait for two writes.

use super::format::{BLOCK, GROUP_HEADER, GroupHeader, SegmentHeader, group_bytes};
use super::group::GroupBytes;
use super::segments::Durable;
use super::ticket::{GroupState, Ticket};
use super::{Durability, Log, LogConfig};
use crate::Error;
use crate::disk_times::{DiskTimes, WriteTimer};
use crate::volume::{Volume, WriteMonitor};
use pinion_runtime::Instant;
use pinion_runtime::fs::{self, File};
use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

/// How long the log is idle before a marker says what is durable.
const MARKER_WAIT: Duration = Duration::from_millis(10);
/// Bytes of a group at most, unless one append is larger. Such a group is written in pieces of this
/// size, one after the other, so that its buffer is no larger.
const GROUP_BYTES_MAX: usize = 2 << 20;
/// The next group does not wait for a group of more bytes than this, however fast the disk is.
/// Too small: more writes for few callers. Too large: many callers and the disk work in turns.
const OVERLAP_BYTES: usize = 4 << 10;
/// Bytes from which on a group is no sign of a lightly used log.
const LARGE_GROUP_BYTES: usize = 32 << 10;
/// Each slower write raises the estimate of the fastest one by one part in so many.
const FASTEST_RISE: u32 = 32;
/// A log that was idle for so long before a small group is lightly used. Flushes and compactions
/// have time to spare then, so its writes are favoured for a while.
const LIGHT_USE_GAP: Duration = Duration::from_millis(1);
const FAVOURED_FOR: Duration = Duration::from_millis(50);
/// How long closing waits between two looks.
const CLOSE_WAIT: Duration = Duration::from_millis(1);
/// Bytes of memory that an empty pending group keeps.
const PENDING_BYTES_KEPT: usize = 1 << 20;

/// A group that was given to the disk.
struct InFlight {
    number: u64,
    begun: Instant,
    oldest: u64,
    bytes: usize,
    /// The memory of its own bytes, and of the buffer of one write.
    memory_bytes: usize,
    written: bool,
    group: Rc<GroupState>,
}

/// A group that is being filled.
struct PendingGroup {
    body: GroupBytes,
    records: u32,
    /// Whether somebody waits for it.
    wanted: bool,
    state: Rc<GroupState>,
}

impl PendingGroup {
    fn new(capacity: usize) -> Self {
        let body = GroupBytes::with_capacity(capacity);
        Self { body, records: 0, wanted: false, state: Rc::default() }
    }
}

/// The groups that are being filled or written.
pub(super) struct Writer {
    /// What records are appended to.
    pending: PendingGroup,
    /// Full groups that wait for their turn, oldest first. Admission bounds them.
    full: VecDeque<PendingGroup>,
    /// The number of the group that is written next.
    next_group: u64,
    in_flight: VecDeque<InFlight>,
    /// Headers of segments that are not durable yet: the first group of each.
    headers: VecDeque<(u64, bool)>,
    /// Every group up to here is durable.
    pub(super) durable_through: u64,
    /// The oldest segment in use that a durable group names: older files may be used again.
    durable_oldest: u64,
    /// What the last header on disk says of `durable_through`.
    told: u64,
    /// The time of the fastest of the recent writes: what the disk takes if nothing is in its way.
    fastest: Option<Duration>,
    monitor: WriteMonitor,
    /// When the last write ended.
    last_written: Instant,
    timer: WriteTimer,
    written_bytes: u64,
    /// The task in [`Log::wait_for_gap`], and from when on a gap is of use to it.
    waiting_for_gap: Option<(Instant, Waker)>,
    marker_waits: bool,
    failed: bool,
    closed: bool,
}

impl Writer {
    pub(super) fn new(next_group: u64) -> Self {
        Self {
            pending: PendingGroup::new(0),
            full: VecDeque::new(),
            next_group,
            in_flight: VecDeque::new(),
            headers: VecDeque::new(),
            durable_through: next_group - 1,
            durable_oldest: 0,
            told: next_group - 1,
            fastest: None,
            monitor: WriteMonitor::default(),
            last_written: Instant::default(),
            timer: WriteTimer::default(),
            written_bytes: 0,
            waiting_for_gap: None,
            marker_waits: false,
            failed: false,
            closed: false,
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let waiting = self.full.iter().chain([&self.pending]).map(|it| it.body.memory_bytes());
        waiting.chain(self.in_flight.iter().map(|group| group.memory_bytes)).sum()
    }

    /// Makes space in the pending group for records of so many bytes; gives the group's number.
    pub(super) fn pending_group(&mut self, bytes: usize, group_bytes_max: usize) -> u64 {
        if self.pending.records > 0 && self.pending.body.len() + bytes > group_bytes_max {
            let mut full = std::mem::replace(&mut self.pending, PendingGroup::new(0));
            full.wanted = true;
            self.full.push_back(full);
        }
        self.next_group + self.full.len() as u64
    }

    /// The number of the last group that has records, written or not.
    pub(super) fn last_group(&self) -> u64 {
        let pending = self.next_group + self.full.len() as u64;
        if self.pending.records > 0 { pending } else { pending - 1 }
    }

    /// What is durable, as far as dead segments depend on it.
    pub(super) fn durable(&self) -> Durable {
        Durable { oldest: self.durable_oldest, through: self.durable_through }
    }

    /// Whether no group was on its way to the disk for so long.
    pub(super) fn is_idle_for(&self, time: Duration) -> bool {
        self.in_flight.is_empty() && self.last_written.elapsed() >= time
    }

    /// The pending group's bytes, to be appended to.
    pub(super) fn body(&mut self) -> &mut GroupBytes {
        &mut self.pending.body
    }

    /// Records were appended, to a log that has not failed.
    pub(super) fn appended(&mut self, records: usize, durability: Durability) -> Rc<GroupState> {
        assert!(!self.failed, "a log that has failed takes nothing");
        self.pending.records += u32::try_from(records).expect("a group has few records");
        self.pending.wanted |= durability == Durability::Sync;
        self.pending.state.clone()
    }

    /// What to wait for until everything that was appended is durable; `None` when it is.
    pub(super) fn sync_ticket(&mut self) -> Option<Ticket> {
        if self.pending.records > 0 {
            self.pending.wanted = true;
            return Some(Ticket::waiting(self.pending.state.clone()));
        }
        if let Some(last) = self.full.back() {
            return Some(Ticket::waiting(last.state.clone()));
        }
        self.in_flight.back().map(|last| Ticket::waiting(last.group.clone()))
    }

    /// Nothing will be written any more.
    pub(super) fn fail(&mut self, directory: &Path, cause: &str) {
        self.failed = true;
        for group in self.in_flight.drain(..) {
            group.group.fail(directory, cause);
        }
        for group in self.full.drain(..) {
            group.state.fail(directory, cause);
        }
        std::mem::replace(&mut self.pending, PendingGroup::new(0)).state.fail(directory, cause);
    }

    #[inline]
    pub(super) fn check_invariants(&self) {
        let in_flight = self.in_flight.iter().map(|group| group.number);
        assert!(
            self.failed || in_flight.eq(self.durable_through + 1..self.next_group),
            "each group is durable or in flight, in the order of the numbers"
        );
    }

    /// Whether another group may go to the disk now.
    fn has_write_slot(&self, config: &LogConfig) -> bool {
        let Some(last) = self.in_flight.back() else { return true };
        let is_slow = self.fastest.unwrap_or_default() >= config.overlap_from;
        self.in_flight.len() < config.groups_in_flight_max
            && (is_slow || last.bytes > OVERLAP_BYTES)
    }

    fn is_wanted(&self, buffer_bytes_max: usize) -> bool {
        let pending = &self.pending;
        !self.full.is_empty()
            || (pending.records > 0 && (pending.wanted || pending.body.len() >= buffer_bytes_max))
    }

    /// The group that is written next.
    fn next(&self) -> &PendingGroup {
        self.full.front().unwrap_or(&self.pending)
    }

    /// Takes the group out that is written next.
    fn take(&mut self) -> PendingGroup {
        self.next_group += 1;
        if let Some(full) = self.full.pop_front() {
            return full;
        }
        let capacity = self.pending.body.own_len().min(PENDING_BYTES_KEPT);
        std::mem::replace(&mut self.pending, PendingGroup::new(capacity))
    }

    /// Everything before the first group that is not written is durable.
    fn acknowledge(&mut self) -> Vec<Rc<GroupState>> {
        let mut durable = Vec::new();
        while let Some(first) = self.in_flight.front() {
            let header_missing =
                self.headers.front().is_some_and(|(group, done)| *group <= first.number && !done);
            if !first.written || header_missing {
                break;
            }
            if self.headers.front().is_some_and(|(group, done)| *group <= first.number && *done) {
                self.headers.pop_front();
                continue;
            }
            assert!(first.number == self.durable_through + 1, "groups are acknowledged in order");
            self.durable_through = first.number;
            self.durable_oldest = first.oldest;
            durable.extend(self.in_flight.pop_front().map(|group| group.group));
        }
        durable
    }
}

impl Log {
    /// Bytes of a group at most: a group fits into an empty segment, and a full one fits several
    /// times.
    pub(super) fn group_bytes_max(&self) -> usize {
        let segment = usize::try_from(self.0.config.segment_bytes).unwrap_or(usize::MAX);
        (segment / 8).clamp(BLOCK, GROUP_BYTES_MAX)
    }

    /// Waits until nothing of the log runs in the background and everything is durable.
    pub async fn close(&self) -> Result<(), Error> {
        self.pause_reclaiming(true);
        self.append_commits();
        self.sync().await?;
        self.settle().await;
        // From here on the directory may be another log's: a marker that still waits must not write
        // to it.
        self.0.writer.borrow_mut().closed = true;
        Ok(())
    }

    /// Waits until nothing of the log runs in the background.
    pub(super) async fn settle(&self) {
        while self.0.segments.borrow().preparing
            || self.0.reclaiming.get()
            || self.0.archive.borrow().is_removing
        {
            self.0.segments.borrow_mut().is_awaited = true;
            pinion_runtime::sleep(CLOSE_WAIT).await;
        }
    }

    /// Waits until the next group could go to the disk at once, or the log has failed. Who collects
    /// what to append until then makes one append of it, and no group is later for it. Where there
    /// is no space for a next segment, this waits until there is.
    pub async fn wait_for_write_slot(&self) {
        std::future::poll_fn(|cx| {
            let has_space = self.takes_records();
            let writer = self.0.writer.borrow();
            let has_slot = writer.has_write_slot(&self.0.config);
            if writer.failed || (has_slot && has_space) {
                return Poll::Ready(());
            }
            drop(writer);
            if !has_space {
                self.prepare_spare();
            }
            self.0.waiting_for_write_slot.borrow_mut().push(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Waits until a group becomes durable at `earliest` or later. The disk is free for a moment
    /// then, and the core is awake anyway.
    pub(super) async fn wait_for_gap(&self, earliest: Instant) {
        std::future::poll_fn(|cx| {
            if self.0.writer.borrow().last_written >= earliest {
                return Poll::Ready(());
            }
            self.0.writer.borrow_mut().waiting_for_gap = Some((earliest, cx.waker().clone()));
            Poll::Pending
        })
        .await;
    }

    /// How long the disk has taken for a write of the log, on average since this was last
    /// forgotten. If one takes longer than that and has not ended, its time counts. `None` if there
    /// was no write.
    pub fn write_time(&self) -> Option<Duration> {
        let (count, total) = self.0.write_times.get();
        let writer = self.0.writer.borrow();
        let waits = writer.in_flight.iter().find(|group| !group.written);
        total.checked_div(count).max(waits.map(|group| group.begun.elapsed()))
    }

    /// The writes since the start, and the time in which at least one was in flight.
    pub fn disk_times(&self) -> (DiskTimes, Duration) {
        let writer = self.0.writer.borrow();
        let oldest = writer.in_flight.iter().find(|group| !group.written);
        (writer.timer.times, writer.timer.busy(oldest.map(|group| group.begun)))
    }

    /// Bytes of the groups that were written since the start, with their padding.
    pub fn written_bytes(&self) -> u64 {
        self.0.writer.borrow().written_bytes
    }

    /// Reports the times of further writes to this volume.
    pub(crate) fn report_to(&self, volume: Volume) {
        self.0.writer.borrow_mut().monitor.volume = volume;
    }

    /// How long the fastest of the recent writes took. Zero before the first.
    pub fn fastest_write_time(&self) -> Duration {
        self.0.writer.borrow().fastest.unwrap_or_default()
    }

    /// Begins to count the time of writes anew.
    pub fn forget_write_time(&self) {
        self.0.write_times.set((0, Duration::ZERO));
    }

    /// Wakes the tasks that wait for a write slot.
    pub(super) fn announce_write_slot(&self) {
        self.0.waiting_for_write_slot.borrow_mut().drain(..).for_each(Waker::wake);
    }

    /// Gives the pending group to the disk when the tasks that can run now have had their turn:
    /// they may append to it, and of many that were woken by one group the first would otherwise
    /// write the next alone.
    pub(super) fn write_soon(&self) {
        if self.can_write_pending() && !self.0.writing_soon.replace(true) {
            let log = self.clone();
            pinion_runtime::spawn(async move {
                log.0.writing_soon.set(false);
                // The first group needs no task besides this one.
                if let Some(write) = log.can_write_pending().then(|| log.begin_group()).flatten() {
                    log.write_pending();
                    write.await;
                }
            });
        }
    }

    /// Whether the pending group is wanted and a write slot is free.
    fn can_write_pending(&self) -> bool {
        let writer = self.0.writer.borrow();
        !writer.failed
            && writer.has_write_slot(&self.0.config)
            && writer.is_wanted(self.0.config.buffer_bytes_max)
    }

    /// Gives the pending group to the disk, if it is wanted and a write slot is free.
    pub(super) fn write_pending(&self) {
        while self.can_write_pending() && self.write_group() {}
    }

    /// Writes a group even if it is empty, unless one is on its way. Its header names the oldest
    /// segment in use.
    pub(super) fn write_marker(&self) {
        let writer = self.0.writer.borrow();
        let is_due = writer.in_flight.is_empty() && !writer.failed && !writer.closed;
        drop(writer);
        if is_due {
            self.write_group();
        }
    }

    /// Writes the pending group; false when it must wait for a segment.
    fn write_group(&self) -> bool {
        self.begin_group().map(pinion_runtime::spawn).is_some()
    }

    /// Gives the pending group its location in a segment, if there is one. Returns its write, which
    /// a task must own: it runs to its end whoever gives up waiting.
    fn begin_group(&self) -> Option<impl Future<Output = ()> + use<>> {
        if self.0.segments.borrow().losses.holds_groups {
            return None;
        }
        let body_len = self.0.writer.borrow().next().body.len() - GROUP_HEADER;
        let bytes = group_bytes(body_len);
        let number = self.0.writer.borrow().next_group;
        let mut location = self.0.segments.borrow_mut().allocate(bytes);
        if location.is_none() {
            let next = self.0.segments.borrow_mut().advance(number, bytes);
            let Some((segment, size, file)) = next else {
                self.0.segments.borrow_mut().is_awaited = true;
                self.prepare_spare();
                return None;
            };
            self.write_segment_header(segment, size, file, number);
            location = self.0.segments.borrow_mut().allocate(bytes);
            self.prepare_spare();
            self.reclaim();
        }
        let (segment, file, offset) = location.expect("a group fits into an empty segment");
        let (PendingGroup { body: mut group, records, .. }, durable_through) = {
            let mut writer = self.0.writer.borrow_mut();
            let oldest = self.0.segments.borrow().oldest();
            let pending = writer.take();
            writer.told = writer.durable_through;
            let state = pending.state.clone();
            let begun = pinion_runtime::now();
            writer.in_flight.push_back(InFlight {
                number,
                begun,
                oldest,
                bytes,
                memory_bytes: pending.body.memory_bytes() + bytes.min(GROUP_BYTES_MAX),
                written: false,
                group: state,
            });
            (pending, writer.durable_through)
        };
        let header = GroupHeader {
            epoch: self.0.epoch,
            segment,
            number,
            durable_through,
            oldest: self.0.segments.borrow().oldest(),
            body_len: u32::try_from(body_len).expect("a group is smaller than a segment"),
            records,
        };
        assert!(durable_through < number, "a group does not call itself durable");
        assert!(offset.is_multiple_of(BLOCK as u64), "a group shares no block with a synced one");
        assert!(header.oldest <= segment, "a group does not release its own segment");
        group.seal(&header);
        self.0.segments.borrow_mut().note_group(number, segment, offset);
        self.0.writer.borrow_mut().written_bytes += bytes as u64;
        let log = self.clone();
        Some(async move {
            match log.write_pieces(&file, &group, offset).await {
                Ok(()) => log.written(number),
                Err(source) => {
                    log.fail(&Error::io(&log.0.segments.borrow().path_of(segment), source));
                }
            }
        })
    }

    /// Writes a group with its padding. A crash between two pieces leaves a torn tail, as a crash
    /// within one write does.
    async fn write_pieces(&self, file: &File, group: &GroupBytes, offset: u64) -> io::Result<()> {
        let bytes = group.len().next_multiple_of(BLOCK);
        for start in (0..bytes).step_by(GROUP_BYTES_MAX) {
            // The directory of a log that has failed may soon be another log's.
            if start > 0 {
                self.check_failure().map_err(io::Error::other)?;
            }
            let len = (bytes - start).min(GROUP_BYTES_MAX);
            self.overwrite(file, offset + start as u64, len, |piece| group.copy_to(start, piece))
                .await?;
        }
        Ok(())
    }

    /// Writes the header of a segment that the log has come to.
    fn write_segment_header(&self, number: u64, size: u64, file: File, first_group: u64) {
        let header = self.segment_header(number, size, first_group);
        self.0.writer.borrow_mut().headers.push_back((first_group, false));
        let log = self.clone();
        pinion_runtime::spawn(async move {
            match log.overwrite(&file, 0, BLOCK, |block| header.encode(block)).await {
                Ok(()) => {
                    let mut writer = log.0.writer.borrow_mut();
                    if let Some(header) =
                        writer.headers.iter_mut().find(|(group, _)| *group == first_group)
                    {
                        header.1 = true;
                    }
                    drop(writer);
                    log.acknowledge();
                }
                Err(source) => {
                    log.fail(&Error::io(&log.0.segments.borrow().path_of(number), source));
                }
            }
        });
    }

    pub(super) fn segment_header(&self, number: u64, size: u64, first_group: u64) -> SegmentHeader {
        SegmentHeader {
            core: u32::from(self.0.config.core.0),
            number,
            epoch: self.0.epoch,
            first_group,
            size,
        }
    }

    fn written(&self, number: u64) {
        {
            let mut writer = self.0.writer.borrow_mut();
            if let Some(group) = writer.in_flight.iter_mut().find(|group| group.number == number) {
                group.written = true;
                let (count, total) = self.0.write_times.get();
                let took = group.begun.elapsed();
                self.0.write_times.set((count + 1, total + took));
                let (begun, is_large) = (group.begun, group.bytes >= LARGE_GROUP_BYTES);
                if !is_large && begun.since(writer.last_written) >= LIGHT_USE_GAP {
                    fs::favour_small_io(begun + FAVOURED_FOR);
                }
                writer.last_written = begun + took;
                writer.timer.note(begun, took);
                writer.monitor.note(begun, took);
                let gap = writer.waiting_for_gap.take_if(|(earliest, _)| begun + took >= *earliest);
                if let Some((_, task)) = gap {
                    task.wake();
                }
                let before = writer.fastest.unwrap_or(took);
                writer.fastest = Some(took.min(before + before / FASTEST_RISE));
            }
        }
        self.acknowledge();
    }

    fn acknowledge(&self) {
        if self.0.writer.borrow().failed {
            return;
        }
        let durable = self.0.writer.borrow_mut().acknowledge();
        let woken: usize = durable.iter().map(|group| group.waiting.borrow().len()).sum();
        for group in durable {
            group.end(true);
        }
        // After the tickets: the log's owner answers its callers before it collects the next group.
        self.announce_write_slot();
        // Callers that were woken together usually append again, so a small group waits for them.
        // Otherwise two sets of callers alternate, and each caller waits for two writes.
        let is_small = self.0.writer.borrow().next().body.len() <= OVERLAP_BYTES;
        match woken > 1 && is_small {
            true => self.write_soon(),
            false => self.write_pending(),
        }
        self.write_marker_when_idle();
        self.prepare_spare();
    }

    /// Writes a marker when nothing was written for a while, so that a recovery knows that what is
    /// there was acknowledged.
    fn write_marker_when_idle(&self) {
        let last_group = {
            let mut writer = self.0.writer.borrow_mut();
            let untold = writer.durable_through > writer.told;
            if !untold || writer.marker_waits || !writer.in_flight.is_empty() {
                return;
            }
            writer.marker_waits = true;
            writer.next_group
        };
        let log = self.clone();
        pinion_runtime::spawn(async move {
            pinion_runtime::sleep(MARKER_WAIT).await;
            let idle = {
                let mut writer = log.0.writer.borrow_mut();
                writer.marker_waits = false;
                if writer.closed || writer.failed {
                    return;
                }
                // Between two writes of a lone caller the log is not idle.
                writer.next_group == last_group
                    && writer.in_flight.is_empty()
                    && writer.durable_through > writer.told
            };
            if idle {
                log.append_commits();
            }
            let is_marker = log.0.writer.borrow().next().records == 0;
            if !idle || !log.write_group() {
                log.write_marker_when_idle();
            } else if is_marker {
                let mut writer = log.0.writer.borrow_mut();
                // The marker itself needs no marker.
                writer.told = writer.durable_through + 1;
            }
        });
    }
}

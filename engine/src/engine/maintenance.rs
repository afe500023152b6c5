//! Which tree to flush or to compact next.
//!
//! Three tasks of the throughput queue: one flushes, one compacts, and one removes the tables that
//! nobody reads any more. A tree is flushed when its memtable is full; when all memtables together
//! are over their budget (the largest goes); when the log that a start would replay is over its
//! bound (the tree that holds the oldest log goes). [`Compactions`] chooses the tree to compact.
//!
//! Writes are refused while the disk still has space for what the memtables hold: a flush that
//! finds none would keep the log's segments from being freed, and space that somebody makes might
//! not be enough to go on.
//!
//! Writers feel debt as a delay that grows with it, long before anything would have to stop. What
//! is committed already waits for space in the memtables.

use super::Engine;
use super::compactions::Compactions;
use super::purge_pace::PurgePace;
use super::reclaimer::Reclaimer;
use super::region::OpenRegion;
use super::statistics::count;
use super::throttle::Throttle;
use crate::Error;
use crate::patience::WaitingStep;
use futures_util::future::select;
use pinion_runtime::{Instant, Notify, TaskQueue, compiled_once, fs, now, spawn_in};
use pinion_types::{LogIndex, RegionId};
use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// How long a failed flush or compaction waits before it is tried again. The pause grows with
/// each failure.
const RETRY_WAIT: Duration = Duration::from_millis(250);
const RETRY_WAIT_MAX: Duration = Duration::from_secs(1);
/// How often the disk's free space is looked at.
const SPACE_LOOK_EVERY: Duration = Duration::from_millis(100);
/// The next look waits this much longer, or until a write, if so many bytes are free. The looks
/// would otherwise be most of the work of an idle core.
const IDLE_SPACE_WAIT: Duration = Duration::from_millis(900);
const AMPLE_BYTES: u64 = 1 << 30;
/// How often writes make the tasks look for the holders of a log that should shrink.
const LOG_LOOK_EVERY: Duration = Duration::from_millis(20);
/// How often deletions are flushed while the disk is full.
const TIDY_EVERY: Duration = Duration::from_secs(1);
/// How often a closing engine looks whether its tasks have ended.
const STOP_LOOK_EVERY: Duration = Duration::from_millis(1);
/// Tables that may wait for their removal before compaction waits for it: a gigabyte, of full ones.
const OBSOLETE_FILES_MAX: usize = 16;
/// The delay of a writer at twice the memtables' budget, and at the debt's bound.
const DELAY_MAX: Duration = Duration::from_millis(4);
/// Pressure at which writers are told that the core is busy. 1 is the budget.
pub(super) const PRESSURE_MAX: f64 = 2.0;
/// Pressure of the memtables at which what other stores' writers wrote waits to be applied.
const OTHERS_PRESSURE_MAX: f64 = 1.5;

/// What the tasks share.
#[derive(Default)]
pub(crate) struct Maintenance {
    work: Notify,
    writes: Notify,
    disk_full: Cell<bool>,
    /// The disk has space for little more than what is to be flushed.
    short_of_space: Cell<bool>,
    /// Free bytes on the disk, when the engine last looked.
    available: Cell<u64>,
    /// Tasks that flush, compact or remove and have not ended.
    running: Cell<usize>,
    failures: Cell<u64>,
    /// The last file that was to be removed is still there.
    removal_fails: Cell<bool>,
    /// The last failure, until a step succeeds.
    waiting: RefCell<Option<WaitingStep>>,
    /// How much damage was found at the last look.
    damage_seen: Cell<u64>,
    /// When writes last woke the tasks because of the log.
    log_looked: Cell<Option<Instant>>,
    /// Regions to flush for the log, with the first entry that each had there. The next is last.
    pub(super) log_holders: RefCell<Vec<(RegionId, LogIndex)>>,
    /// The flushing task is at work, and looks for more by itself.
    is_flushing: Cell<bool>,
    /// The file system has no hard links: see [`Engine::expect_copies`].
    pub(super) copies_tables: Cell<bool>,
    pub(super) reclaimer: Reclaimer,
    pub(super) throttle: Throttle,
}

impl Maintenance {
    pub(crate) fn ring(&self) {
        self.work.notify();
    }

    pub(super) async fn next_ring(&self) {
        self.work.notified().await;
    }

    /// A task begins whose end a closing engine waits for.
    pub(crate) fn begin_task(&self) {
        self.running.update(|running| running + 1);
    }

    pub(crate) fn end_task(&self) {
        self.running.update(|running| running - 1);
    }

    /// Whether the last flush found no space on the disk, or the next might find none.
    pub(crate) fn is_disk_full(&self) -> bool {
        self.disk_full.get() || self.short_of_space.get()
    }
}

impl Engine {
    /// Refuses a write of `bytes` that frees space only later, such as the deletion of a key whose
    /// past is kept. It may use the disk's reserve until half a segment of the log is left. A write
    /// of less than a block needs only space in the log, as a plain deletion does.
    pub fn check_writes_from_reserve(&self, bytes: usize) -> Result<(), Error> {
        let maintenance = &self.0.maintenance;
        let kept = || (self.memtable_bytes() + bytes) as u64 + self.0.options.log.segment_bytes / 2;
        let is_short = maintenance.short_of_space.get() && !maintenance.disk_full.get();
        match bytes < fs::ALIGNMENT || (is_short && maintenance.available.get() >= kept()) {
            true => self.0.log.check_space(),
            false => self.check_writes(),
        }
    }

    /// Starts the tasks that flush, compact and remove.
    pub(crate) fn start_maintenance(&self) {
        self.0.maintenance.begin_task();
        self.0.maintenance.begin_task();
        self.0.maintenance.begin_task();
        spawn_in(TaskQueue::Throughput, self.clone().flush_loop());
        spawn_in(TaskQueue::Throughput, Compactions::run(self.clone()));
        spawn_in(TaskQueue::Throughput, self.clone().purge_loop());
        spawn_in(TaskQueue::Throughput, self.clone().space_loop());
    }

    /// Lets the tasks that flush, compact and remove end what they are at, and waits until they
    /// have: from here on nothing touches the trees' files.
    pub(crate) async fn stop_maintenance(&self) {
        self.0.closing.set(true);
        self.0.maintenance.writes.notify();
        self.0.maintenance.ring();
        while self.0.maintenance.running.get() > 0 {
            pinion_runtime::sleep(STOP_LOOK_EVERY).await;
        }
    }

    /// To be called after writes: wakes the tasks when there is something to do for them.
    pub fn after_writes(&self) {
        let Maintenance { is_flushing, log_looked, work, writes, .. } = &self.0.maintenance;
        writes.notify();
        if is_flushing.get() {
            return;
        }
        if self.flush_wanted_by_memory().is_some() {
            work.notify();
        } else if self.should_log_shrink()
            && log_looked.get().is_none_or(|at| at.elapsed() >= LOG_LOOK_EVERY)
        {
            log_looked.set(Some(now()));
            work.notify();
        }
    }

    /// What is free on the disk, in bytes, as of a moment ago.
    pub fn available_bytes(&self) -> u64 {
        self.0.maintenance.available.get()
    }

    /// The bytes of the disk that are kept for flushes. With fewer, writes are refused.
    pub(super) fn reserve_bytes(&self) -> u64 {
        self.memtable_bytes() as u64 + self.0.options.log.segment_bytes
    }

    /// Whether work that can wait may write so many bytes. It must not be why writes are refused.
    /// Where they are refused already, work that `drops_keys` may use half of what is left.
    pub(super) fn can_spare(&self, bytes: u64, drops_keys: bool) -> bool {
        let available = self.available_bytes();
        let of_reserve = if drops_keys { available / 2 } else { 0 };
        bytes <= available.checked_sub(self.reserve_bytes()).unwrap_or(of_reserve)
    }

    /// To be called after watermarks have risen
    /// ([`Tree::set_watermark`](crate::tree::Tree::set_watermark)): tables may be mostly garbage
    /// now.
    pub fn after_watermark(&self) {
        self.0.maintenance.ring();
    }

    /// How far memtables and compaction are behind: 1 is what the settings allow.
    pub fn pressure(&self) -> f64 {
        let needs = self.needs();
        ratio(needs.memtable_bytes.total(), self.0.options.memtables_bytes_max)
            .max(needs.pressure())
    }

    /// How long a writer should wait before its write is taken; `None` when the core is too far
    /// behind to take any.
    pub fn write_delay(&self) -> Option<Duration> {
        let pressure = self.pressure();
        if pressure <= 1.0 {
            return Some(Duration::ZERO);
        }
        fs::hurry_large_writes();
        (pressure < PRESSURE_MAX).then(|| DELAY_MAX.mul_f64((pressure - 1.0).min(1.0)))
    }

    /// Whether the memtables may take more of what is committed: they hold less than twice their
    /// budget, which is where writers are refused; less than one and a half times, of what another
    /// store's writers wrote, so that it leaves this one's some space. A closing engine takes all,
    /// since nobody waits for it to flush.
    pub fn has_memtable_space(&self, is_others: bool) -> bool {
        let limit = if is_others { OTHERS_PRESSURE_MAX } else { PRESSURE_MAX };
        self.0.closing.get()
            || ratio(self.memtable_bytes(), self.0.options.memtables_bytes_max) < limit
    }

    /// Waits until [`has_memtable_space`](Self::has_memtable_space), or the engine closes.
    pub async fn wait_for_memtable_space(&self, is_others: bool) {
        self.after_writes();
        loop {
            let more_work = self.0.maintenance.work.notified();
            if self.has_memtable_space(is_others) {
                return;
            }
            let _hurry = fs::Hurry::begin();
            more_work.await;
        }
    }

    /// Waits until there is space in the memtables for more of what is replayed at a start.
    pub async fn make_memtable_space(&self) -> Result<(), Error> {
        while let Some(region) = self.flush_wanted() {
            self.flush(&region).await?;
        }
        Ok(())
    }

    /// Flushes a region's memtable, all of it, and makes the log's space free again.
    pub async fn flush_region(&self, id: RegionId) -> Result<(), Error> {
        match self.region(id) {
            Some(region) => self.flush(&region).await,
            None => Ok(()),
        }
    }

    /// The regions with damage in their tables, as far as these were read.
    pub fn damaged_regions(&self) -> Vec<RegionId> {
        let found = self.0.cache.damage_found();
        let is_news = self.0.maintenance.damage_seen.replace(found) != found;
        let mut suspects: Vec<_> = match is_news {
            true => self.0.regions.borrow().keys().copied().collect(),
            false => self.needs().damaged.iter().copied().collect(),
        };
        suspects.retain(|id| self.tree(*id).is_some_and(|tree| tree.look_for_damage()));
        suspects
    }

    /// Whether no flush, no compaction and no removal of a file is under way or due.
    pub fn is_settled(&self) -> bool {
        let regions = self.0.regions.borrow();
        let busy = regions.values().any(|region| region.is_busy() || region.has_removals());
        drop(regions);
        !busy && self.flush_wanted().is_none() && self.compaction_wanted().is_none()
    }

    /// The region that should be flushed now, if any should.
    fn flush_wanted(&self) -> Option<Rc<OpenRegion>> {
        // The log goes first once it is past its bound by one part in so many. Under a steady load
        // memory always wants a flush, and the log would grow without end.
        const URGENT_PART: u64 = 4;
        match self.0.log.excess_bytes() > self.0.options.replay_bytes_max / URGENT_PART {
            true => self.flush_wanted_by_log().or_else(|| self.flush_wanted_by_memory()),
            false => self.flush_wanted_by_memory().or_else(|| self.flush_wanted_by_log()),
        }
    }

    fn flush_wanted_by_memory(&self) -> Option<Rc<OpenRegion>> {
        let needs = self.needs();
        let mut total = needs.memtable_bytes.total();
        if needs.full.is_empty() && total <= self.0.options.memtables_bytes_max {
            return None;
        }
        if let Some(full) = self.first_free(needs.full.iter().copied()) {
            return Some(full);
        }
        let mut largest = needs.memtable_bytes.descending().filter_map(|id| self.region(id));
        while total > self.0.options.memtables_bytes_max {
            let region = largest.next()?;
            if !region.is_held() {
                return Some(region);
            }
            // Its structural step flushes or drops it.
            total -= region.tree.memtable_bytes();
        }
        None
    }

    /// The first of these regions that no structural step has.
    pub(super) fn first_free(&self, ids: impl Iterator<Item = RegionId>) -> Option<Rc<OpenRegion>> {
        ids.filter_map(|id| self.region(id)).find(|region| !region.is_held())
    }

    async fn flush(&self, region: &Rc<OpenRegion>) -> Result<(), Error> {
        let _busy = self.occupy(region).await?;
        let flushed = self.flush_now(region).await;
        if flushed.is_err() {
            // The failed flush left tables that nobody needs. Their removal frees space.
            self.0.maintenance.ring();
        }
        flushed
    }

    /// Flushes a region that the caller holds or occupies.
    #[compiled_once(?Send)]
    pub(crate) async fn flush_now(&self, region: &OpenRegion) -> Result<(), Error> {
        // What the memtable holds is durable in the log before a table may hold it.
        region.tree.flush_behind(Some(&self.0.log)).await?;
        // Writers that wait for space need not wait for the steps below.
        self.0.maintenance.ring();
        count(&self.0.counters.flushes);
        if region.manifest.wants_checkpoint() {
            region.manifest.checkpoint(|| region.tree.state()).await?;
            count(&self.0.counters.checkpoints);
        }
        self.release(region);
        self.0.maintenance.ring();
        Ok(())
    }

    async fn flush_loop(self) {
        while !self.0.closing.get() {
            let more_work = self.0.maintenance.work.notified();
            let Some(region) = self.flush_wanted() else {
                more_work.await;
                continue;
            };
            self.0.maintenance.is_flushing.set(true);
            self.0.maintenance.reclaimer.note_flush();
            let flushed = self.flush(&region).await;
            self.note(&flushed, "flush", &region).await;
            self.0.maintenance.is_flushing.set(false);
        }
        self.0.maintenance.end_task();
    }

    /// Removes the tables that compactions have replaced, and those that failed steps have left. A
    /// large table takes a second, so flushes, compactions and splits do not wait for it.
    async fn purge_loop(self) {
        let (mut last, mut pace) = (RegionId(0), PurgePace::default());
        while !self.0.closing.get() {
            let more_work = self.0.maintenance.work.notified();
            let Some(region) = self.purge_wanted(last) else {
                pace.note_caught_up();
                more_work.await;
                continue;
            };
            last = region.id;
            let was_behind = self.is_removal_behind();
            if pace.is_hurried(now(), was_behind && self.compaction_wanted().is_some()) {
                fs::hurry_large_writes();
            }
            let purged = region.purge_next().await;
            self.0.maintenance.removal_fails.set(purged.is_err());
            if was_behind {
                self.0.maintenance.ring();
            }
            if let Err(error) = purged {
                self.0.patience.report_failure("the removal of old tables", &error);
                pinion_runtime::sleep(RETRY_WAIT).await;
            }
        }
        self.0.maintenance.end_task();
    }

    /// The region whose files are to be removed next: after `last`, each has its turn.
    fn purge_wanted(&self, last: RegionId) -> Option<Rc<OpenRegion>> {
        let needs = self.needs();
        let regions = needs.obsolete_files.descending().filter_map(|id| self.region(id));
        regions
            .filter(|region| region.wants_purge())
            .min_by_key(|region| (region.id <= last, region.id))
    }

    /// Whether so many files wait for their removal that compaction should not make more.
    pub(super) fn is_removal_behind(&self) -> bool {
        let waiting = self.needs().obsolete_files.total();
        waiting > OBSOLETE_FILES_MAX && !self.0.maintenance.removal_fails.get()
    }

    async fn space_loop(self) {
        let (mut tidied, mut was_full) = (now(), false);
        while !self.0.closing.get() {
            let is_full = self.0.maintenance.is_disk_full();
            if (is_full || was_full) && tidied.elapsed() >= TIDY_EVERY {
                if is_full {
                    self.flush_deletions().await;
                }
                self.tell_space(is_full.then(|| self.available_bytes()));
                (tidied, was_full) = (now(), is_full);
            }
            // A reader that ends may have been the last one of a table, and wakes no task. Nor
            // does every write past the bound of the log.
            if self.purge_wanted(RegionId(0)).is_some() || self.should_log_shrink() {
                self.0.maintenance.ring();
            }
            // Where the file system does not tell, a failed flush does.
            if let Ok(available) = fs::available_bytes(&self.0.options.data_dir).await {
                let reserve = self.reserve_bytes();
                let is_short = available < reserve;
                self.0.maintenance.available.set(available);
                // A snapshot may have replaced the memtable whose flush found no space. Then no
                // flush follows that would notice the space.
                if !is_short && self.0.maintenance.disk_full.get() && self.is_settled() {
                    self.0.maintenance.disk_full.set(false);
                }
                if self.0.maintenance.short_of_space.replace(is_short) != is_short {
                    let taken = if is_short { "refused" } else { "taken again" };
                    log::warn!(
                        "the disk has {available} bytes left and {reserve} are kept for flushes: \
                         writes are {taken}"
                    );
                }
            }
            self.0.maintenance.reclaimer.poll(&self);
            self.wait_for_space_look().await;
        }
    }

    async fn wait_for_space_look(&self) {
        let written = self.0.maintenance.writes.notified();
        pinion_runtime::pause(SPACE_LOOK_EVERY).await;
        let is_ample = self.available_bytes() >= AMPLE_BYTES && !self.0.maintenance.is_disk_full();
        if is_ample && !self.0.closing.get() {
            select(pin!(written), pin!(pinion_runtime::pause(IDLE_SPACE_WAIT))).await;
        }
    }

    /// Flushes what was deleted, so that compaction frees its space. Nobody may write meanwhile,
    /// and nothing else would flush it.
    async fn flush_deletions(&self) {
        let regions: Vec<_> = self.0.regions.borrow().values().cloned().collect();
        self.0.maintenance.begin_task();
        for region in regions {
            if !region.is_held() && region.tree.has_unflushed_deletions() && !self.0.closing.get() {
                let flushed = self.flush(&region).await;
                self.note(&flushed, "flush", &region).await;
            }
        }
        self.0.maintenance.end_task();
    }

    /// Tells the trees how many bytes are left on a full disk, or that it is not full any more.
    fn tell_space(&self, bytes: Option<u64>) {
        self.0.regions.borrow().values().for_each(|region| region.tree.set_last_space(bytes));
        self.0.maintenance.ring();
    }

    pub(super) fn compaction_wanted(&self) -> Option<Rc<OpenRegion>> {
        self.first_free(self.needs().urgency.descending())
    }

    /// Notes how a flush or a compaction ended; waits a little after a failure.
    pub(super) async fn note(&self, ended: &Result<(), Error>, what: &str, region: &OpenRegion) {
        match ended {
            Ok(()) => {
                self.0.maintenance.disk_full.set(false);
                self.0.maintenance.failures.set(0);
                self.0.maintenance.waiting.take();
            }
            Err(error) => {
                if error.damage().is_some() && region.tree.look_for_damage() {
                    log::error!("region {} is not compacted any more: {error}", region.id);
                    return;
                }
                let failures = self.0.maintenance.failures.get() + 1;
                self.0.maintenance.failures.set(failures);
                self.0.maintenance.disk_full.set(error.is_disk_full());
                let id = region.id;
                let why = format!("region {id}: {what} failed and will be tried again: {error}");
                if failures.is_power_of_two() {
                    log::warn!("{why}");
                }
                // Of a full disk the engine tells by itself.
                let why = (!error.is_disk_full()).then_some(why);
                let waiting = why.map(|why| self.0.patience.note(why));
                *self.0.maintenance.waiting.borrow_mut() = waiting;
                let factor = u32::try_from(failures).unwrap_or(u32::MAX);
                pinion_runtime::sleep(RETRY_WAIT.saturating_mul(factor).min(RETRY_WAIT_MAX)).await;
            }
        }
    }
}

#[expect(clippy::cast_precision_loss, reason = "a pressure needs three digits")]
fn ratio(part: usize, whole: usize) -> f64 {
    part as f64 / whole.max(1) as f64
}

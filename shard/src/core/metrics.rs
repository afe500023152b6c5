//! What a core counts and measures of its own work, for whoever watches the store.
//!
//! Each core has its own counters, and only its thread changes them. Other threads get a copy, a
//! [`CoreReport`]. Counters belong to the core and never to a region or a term, so they do not fall
//! while the process lives.
//!
//! Bounds: the labels are those written here, so the number of series does not grow with keys,
//! regions or callers. A look at the clock costs 35 ns, and is most of what there is to pay: a call
//! takes one, when it has its answer. What calls wait for is in [`waits`].

use crate::core::Shard;
use crate::core::counters::Counters;
use crate::core::detours::Detours;
use crate::core::health::CoreHealth;
use crate::core::slow_calls::{SlowCall, SlowLog};
use crate::core::waits::{self, Waits, Watching};
use futures_util::future::LocalBoxFuture;
use pinion_capnp::RawCall;
use pinion_capnp::admin::CallTimes;
use pinion_capnp::server::Pool;
use pinion_engine::manifest::LEVELS_MAX;
use pinion_runtime::cold::join_all;
use pinion_runtime::{Instant, now};
use pinion_security::QuotaUse;
use pinion_txn::LockTable;
use pinion_types::{CoreId, Refusal, StoreId};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// The highest power of two of the first bucket's end, in nanoseconds: 16 us.
const FIRST_POWER: u32 = 14;
/// The same of the last bucket that has an end: 17 s.
const LAST_POWER: u32 = 34;
/// Two for each doubling, one below them and one above.
const BUCKETS: usize = 2 * (LAST_POWER - FIRST_POWER) as usize + 2;
/// Of one in so many calls, the stages are counted.
const STAGE_SAMPLE: u64 = 16;
/// The names of a tree's levels.
const LEVELS: [&str; LEVELS_MAX as usize] = ["0", "1", "2", "3", "4", "5", "6", "7"];
/// How long a core may take to say what it has counted.
const ANSWER_MAX: Duration = Duration::from_secs(1);

/// A histogram of times.
#[derive(Clone, Debug)]
pub struct Times {
    counts: [Cell<u64>; BUCKETS],
    sum_ns: Cell<u64>,
}

impl Default for Times {
    fn default() -> Self {
        Self { counts: std::array::from_fn(|_| Cell::new(0)), sum_ns: Cell::new(0) }
    }
}

impl Times {
    fn note(&self, nanos: u64, times: u64) {
        self.counts[bucket(nanos)].update(|count| count + times);
        self.sum_ns.update(|sum| sum.saturating_add(nanos.saturating_mul(times)));
    }

    fn measured(&self) -> Measured {
        let counts = self.counts.iter().map(Cell::get).collect();
        Measured::Times { counts, sum: Duration::from_nanos(self.sum_ns.get()) }
    }
}

/// The bucket of a time. The half-way point between two powers of two parts their bucket in two.
fn bucket(nanos: u64) -> usize {
    let last = nanos.saturating_sub(1);
    let power = last.checked_ilog2().unwrap_or(0);
    if power < FIRST_POWER {
        return 0;
    }
    let upper_half = usize::from((last >> (power - 1)) & 1 == 1);
    (1 + 2 * (power - FIRST_POWER) as usize + upper_half).min(BUCKETS - 1)
}

/// The longest time in each bucket, but for the last one, which has no end.
pub fn bucket_ends() -> impl Iterator<Item = Duration> {
    let ends = (FIRST_POWER..LAST_POWER).flat_map(|power| [2 << (power - 1), 3 << (power - 1)]);
    ends.chain([1 << LAST_POWER]).map(Duration::from_nanos)
}

/// What is told apart among calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallKind {
    /// A raw read of one key.
    RawGet,
    /// A raw write of one key.
    RawWrite,
    /// A raw scan.
    RawScan,
    /// A raw deletion of a range.
    RawDeleteRange,
    /// Raw operations in one call.
    RawBatch,
    /// A read of a transaction or snapshot.
    TxnRead,
    /// A command of a transaction.
    TxnWrite,
}

impl CallKind {
    const ALL: [(Self, &str); 7] = [
        (Self::RawGet, "raw_get"),
        (Self::RawWrite, "raw_write"),
        (Self::RawScan, "raw_scan"),
        (Self::RawDeleteRange, "raw_delete_range"),
        (Self::RawBatch, "raw_batch"),
        (Self::TxnRead, "txn_read"),
        (Self::TxnWrite, "txn_write"),
    ];

    /// What the metrics and the log call it.
    pub(crate) fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }

    pub(crate) fn of(call: &RawCall) -> Self {
        match call {
            RawCall::Get { .. } | RawCall::TimeToLive { .. } => Self::RawGet,
            RawCall::Put { .. } | RawCall::Delete { .. } | RawCall::CompareAndSwap { .. } => {
                Self::RawWrite
            }
            RawCall::Scan(_) | RawCall::ScanWithTtls(_) => Self::RawScan,
            RawCall::DeleteRange { .. } => Self::RawDeleteRange,
            RawCall::Batch { .. } => Self::RawBatch,
        }
    }
}

/// The counters of a core.
#[derive(Default)]
pub struct Metrics {
    calls: [Times; CallKind::ALL.len()],
    refused: RefCell<BTreeMap<&'static str, u64>>,
    pub(crate) detours: Detours,
    /// Of all calls.
    count: Cell<u64>,
    stages: [Times; waits::Stage::ALL.len()],
    pub(super) watching: Watching,
    pub(crate) slow_log: SlowLog,
    /// The connections of clients and of other stores, once the core accepts them.
    connections: OnceCell<Rc<Pool>>,
    /// How many regions this core has split because of their size.
    pub(crate) regions_split: Cell<u64>,
    /// The number of times that committed entries had to wait for room in the memtables.
    pub(crate) held_back: Cell<u64>,
    pub(super) counters: Counters,
}

impl Metrics {
    /// The core accepts the connections of this pool from now on.
    pub fn accepts(&self, pool: Rc<Pool>) {
        let _ = self.connections.set(pool);
    }

    /// The core's connections, once it accepts any.
    pub fn connections(&self) -> Option<&Rc<Pool>> {
        self.connections.get()
    }

    /// How long the calls of each kind have taken.
    pub(crate) fn call_times(&self) -> Vec<CallTimes> {
        let of_kind = |(kind, name): (CallKind, &str)| {
            let (counted, mut times) = (&self.calls[kind as usize], CallTimes::default());
            (times.call, times.sum) = (name.to_owned(), Duration::from_nanos(counted.sum_ns.get()));
            times.buckets.extend(counted.counts.iter().map(Cell::get));
            times
        };
        CallKind::ALL.map(of_kind).into()
    }

    pub(super) fn call_count(&self) -> u64 {
        self.count.get()
    }

    /// Each stage's name, with the number and the total time of the sampled waits.
    pub(super) fn stage_totals(&self) -> impl Iterator<Item = (&'static str, u64, Duration)> {
        waits::Stage::ALL.into_iter().zip(&self.stages).map(|((_, name), times)| {
            let count = times.counts.iter().map(Cell::get).sum();
            (name, count, Duration::from_nanos(times.sum_ns.get()))
        })
    }

    /// When the call came that begins to run now.
    pub fn arrived(&self) -> Instant {
        self.connections.get().map_or_else(now, |pool| pool.turn_began())
    }

    /// Counts a call that began at `since` and has its answer now, and logs it if it was slow.
    pub fn called(&self, kind: CallKind, since: Instant, refused: Option<&Refusal>, waits: Waits) {
        self.called_together(kind, 1, since, refused, waits);
    }

    /// The same for `count` calls that began and ended together. They get one line in the log.
    pub(crate) fn called_together(
        &self,
        kind: CallKind,
        count: usize,
        since: Instant,
        refused: Option<&Refusal>,
        mut waits: Waits,
    ) {
        if count == 0 {
            return;
        }
        let ended = now();
        let took = ended.since(since);
        let took_ns = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        if let Some(refusal) = refused {
            *self.refused.borrow_mut().entry(reason(refusal)).or_default() += count as u64;
        }
        waits.end(ended);
        if self.slow_log.is_slow(took) {
            self.log_slow(SlowCall { kind, count, took, refused: refused.map(reason), waits });
        }
        self.calls[kind as usize].note(took_ns, count as u64);
        let before = self.count.replace(self.count.get() + count as u64);
        let samples = self.count.get().div_ceil(STAGE_SAMPLE) - before.div_ceil(STAGE_SAMPLE);
        if samples > 0 {
            for (stage, nanos) in waits.stages() {
                self.stages[stage as usize].note(nanos, samples);
            }
        }
    }
}

/// All results of [`reason`]. Each has its series from the start, because Prometheus sees no
/// increase in the first sample of a series.
const REASONS: [&str; 12] = [
    "server_busy",
    "disk_full",
    "quota",
    "not_leader",
    "not_here",
    "region_changed",
    "timed_out",
    "undetermined",
    "shutting_down",
    "corruption",
    "invalid",
    "other",
];

/// What a refusal is counted as.
fn reason(refusal: &Refusal) -> &'static str {
    match refusal {
        Refusal::ServerBusy { .. } | Refusal::RateLimited { .. } => "server_busy",
        Refusal::DiskFull => "disk_full",
        Refusal::QuotaExceeded { .. } => "quota",
        Refusal::NotLeader { .. } | Refusal::CutOff => "not_leader",
        Refusal::RegionNotFound(_) | Refusal::NoRegionForKey | Refusal::KeyNotInRegion { .. } => {
            "not_here"
        }
        Refusal::EpochNotMatch { .. } | Refusal::StaleCommand => "region_changed",
        Refusal::TimedOut => "timed_out",
        Refusal::Undetermined => "undetermined",
        Refusal::ShuttingDown => "shutting_down",
        Refusal::Corruption { .. } => "corruption",
        Refusal::InvalidArgument(_) | Refusal::LeasesNotReady(_) | Refusal::TooLarge { .. } => {
            "invalid"
        }
        _ => "other",
    }
}

/// How often a task has held this thread's core for long.
fn long_tasks() -> impl Iterator<Item = Sample> {
    pinion_runtime::task::long_tasks().into_iter().map(|(over, count)| Sample {
        name: "long_tasks_total",
        help: "Times that one task held the core for longer than this, while all others waited",
        label: Some(("over", over)),
        value: Measured::Count(count),
    })
}

/// A figure of a core.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// The metric, without the prefix that all have.
    pub name: &'static str,
    /// An explanation for people.
    pub help: &'static str,
    /// A name and a value that tell it from others of the same metric.
    pub label: Option<(&'static str, &'static str)>,
    /// What was measured.
    pub value: Measured,
}

/// The value of a metric.
#[derive(Clone, Debug, PartialEq)]
pub enum Measured {
    /// It only grows.
    Count(u64),
    /// It is so now.
    Level(f64),
    /// How many times were in each bucket ([`bucket_ends`]), and all of them together.
    Times {
        /// One for each bucket.
        counts: Vec<u64>,
        /// Their sum.
        sum: Duration,
    },
}

/// Everything that a core tells the status pages.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CoreReport {
    /// The store of the core.
    pub store: StoreId,
    /// The core.
    pub core: CoreId,
    /// Whether the core has stopped serving after an error.
    pub has_failed: bool,
    /// See [`Shard::takes_calls`].
    pub takes_calls: bool,
    /// Whether the core has failed to give a newer report in time.
    pub is_stalled: bool,
    /// The core's own metrics.
    pub samples: Vec<Sample>,
    /// The core's part of the cluster's health.
    pub health: CoreHealth,
    /// The quotas as they were last measured, if the core runs the coordinator.
    #[doc(hidden)]
    pub quotas: Vec<QuotaUse>,
}

impl CoreReport {
    /// The state of a core now. It takes a few passes over the core's regions.
    pub fn of(shard: &Shard) -> Self {
        Self {
            store: shard.store(),
            core: shard.core(),
            has_failed: shard.has_failed(),
            takes_calls: shard.takes_calls(),
            is_stalled: false,
            samples: shard.samples(),
            health: CoreHealth::of(shard),
            quotas: shard.0.coordinator.get().map(|it| it.quota_use()).unwrap_or_default(),
        }
    }

    /// Makes this report stand for a core that no longer answers. Its counters, memory and files
    /// stay as they were, but it leads no region: other stores elect new leaders meanwhile.
    pub fn set_stalled(&mut self) {
        self.is_stalled = true;
        self.health.set_stalled();
        self.quotas.clear();
        for sample in self.samples.iter_mut().filter(|sample| sample.name == "regions_led") {
            sample.value = Measured::Level(0.0);
        }
    }
}

/// A core's samples while they are put together.
#[derive(Default)]
pub(super) struct Samples(pub(super) Vec<Sample>);

impl Samples {
    fn add(&mut self, name: &'static str, help: &'static str, value: Measured) {
        self.0.push(Sample { name, help, label: None, value });
    }

    pub(super) fn count(&mut self, name: &'static str, help: &'static str, value: u64) {
        self.add(name, help, Measured::Count(value));
    }

    #[expect(clippy::cast_precision_loss, reason = "bytes and counts are far below 2^53")]
    pub(super) fn level(&mut self, name: &'static str, help: &'static str, value: usize) {
        self.add(name, help, Measured::Level(value as f64));
    }
}

impl Shard {
    /// What every core of the store has counted; `None` for a core that does not say so within a
    /// second.
    pub fn metrics(&self) -> LocalBoxFuture<'_, Vec<(CoreId, Option<Vec<Sample>>)>> {
        join_all(self.all_cores().map(|core| self.samples_of(core)))
    }

    async fn samples_of(&self, core: CoreId) -> (CoreId, Option<Vec<Sample>>) {
        if core == self.0.core {
            return (core, Some(self.samples()));
        }
        let asked = self.call_at_once(core, async |shard| shard.samples());
        let answer = self.0.watch.until(now() + ANSWER_MAX, asked).await;
        (core, answer.and_then(Result::ok))
    }

    /// Whether the core takes calls: it has not failed, and is not stopping.
    pub fn takes_calls(&self) -> bool {
        !self.has_failed() && !self.0.shutdown.is_draining()
    }

    fn samples(&self) -> Vec<Sample> {
        let mut samples = Samples(vec![Sample {
            name: "io_backend_info",
            help: "The I/O backend that the core runs on",
            label: Some(("backend", pinion_runtime::io_backend())),
            value: Measured::Level(1.0),
        }]);
        self.add_calls(&mut samples);
        samples.0.extend(self.0.metrics.detours.samples());
        samples.0.extend(long_tasks());
        self.add_connections(&mut samples);
        self.add_regions(&mut samples);
        self.add_cluster(&mut samples);
        if self.0.core == CoreId(0) {
            self.add_scrub(&mut samples);
            let files = usize::try_from(self.0.repair.set_aside().get().files);
            let help = "Files that a start could not explain, and has set aside";
            samples.level("set_aside_files", help, files.unwrap_or(usize::MAX));
        }
        self.add_storage(&mut samples);
        super::memory::add_shares(self, &mut samples);
        samples.0
    }

    fn add_scrub(&self, samples: &mut Samples) {
        let scrub = self.0.repair.scrub();
        for (name, help, count) in scrub.counters() {
            samples.count(name, help, count);
        }
        let ended = usize::try_from(scrub.record().ended_ms / 1000).unwrap_or(usize::MAX);
        let help = "Unix time at which a pass of the scrub last ended; 0 if none has";
        samples.level("scrub_last_pass_timestamp_seconds", help, ended);
    }

    fn add_calls(&self, samples: &mut Samples) {
        let metrics = &self.0.metrics;
        for (kind, name) in CallKind::ALL {
            samples.0.push(Sample {
                name: "call_seconds",
                help: "From a call's arrival to its answer",
                label: Some(("call", name)),
                value: metrics.calls[kind as usize].measured(),
            });
        }
        let mut refused = BTreeMap::from(REASONS.map(|reason| (reason, 0)));
        refused.extend(metrics.refused.borrow().iter());
        for (reason, count) in refused {
            samples.0.push(Sample {
                name: "calls_refused_total",
                help: "Calls that were answered with a refusal",
                label: Some(("reason", reason)),
                value: Measured::Count(count),
            });
        }
        for (stage, name) in waits::Stage::ALL {
            samples.0.push(Sample {
                name: "stage_seconds",
                help: "What calls wait for, of one call in 16",
                label: Some(("stage", name)),
                value: metrics.stages[stage as usize].measured(),
            });
        }
        let in_progress = self.0.admission.calls() + self.0.budgets.cold.calls();
        samples.level("calls_in_progress", "Calls without an answer yet", in_progress);
        let forwarded = self.0.forwarding.forwarded();
        samples.count("calls_forwarded_total", "Calls passed on to their leaders", forwarded);
    }

    fn add_connections(&self, samples: &mut Samples) {
        let Some(pool) = self.0.connections.pool.get() else { return };
        samples.level("connections", "Open connections, of clients and stores", pool.len());
        samples.level("connections_bytes", "Memory of the connections", pool.bytes());
        let budget = pool.bytes_max();
        samples.level("connections_budget_bytes", "Memory limit of connections", budget);
        let traffic = pool.traffic();
        samples.count("received_bytes_total", "Bytes that came on connections", traffic.received);
        samples.count("sent_bytes_total", "Bytes that went on connections", traffic.sent);
        let held = pool.held_back();
        samples.count(
            "calls_limit_delayed_total",
            "Calls that a user's limit slowed",
            held.delayed,
        );
        samples.count(
            "calls_limit_refused_total",
            "Calls that a user's limit refused",
            held.refused,
        );
        for (reason, total) in self.0.connections.closes.totals() {
            samples.0.push(Sample {
                name: "connections_closed_total",
                help: "Connections that the store has closed",
                label: Some(("reason", reason)),
                value: Measured::Count(total),
            });
        }
    }

    /// Adds how many locks transactions hold, and how many timestamps and changes of placement this
    /// store has made for the cluster. Only the leader of the system region makes them.
    fn add_cluster(&self, samples: &mut Samples) {
        let locks = self.peers().iter().map(|peer| peer.with_locks(LockTable::len)).sum();
        samples.level("txn_locks", "Locks of transactions that have not ended", locks);
        let issued = self.0.coordinator.timestamps_issued();
        samples.count("timestamps_issued_total", "Timestamps issued by this store", issued);
        let (begun, ended) = self.0.coordinator.operators();
        samples.count("operators_begun_total", "Changes of placement that were begun", begun);
        samples.count("operators_ended_total", "Operators that have ended", ended);
    }

    fn add_regions(&self, samples: &mut Samples) {
        let peers = self.peers();
        let leaders = peers.iter().filter(|peer| peer.is_leader()).count();
        samples.level("regions", "Regions that the core has a replica of", peers.len());
        samples.level("regions_led", "Regions that the core leads", leaders);
        let quiet = self.0.regions.roster().quiet_count();
        samples.level("regions_quiet", "Idle regions that get no ticks or heartbeats", quiet);
        let has_failed = usize::from(self.has_failed());
        samples.level("core_failed", "1 if the core has stopped serving", has_failed);
        samples.level(
            "snapshots_sending",
            "Snapshots on their way out",
            self.0.snapshots.sending(),
        );
        let incoming = self.0.snapshots.receiving();
        samples.level("snapshots_receiving", "Snapshots on their way in", incoming);
        let held_back = self.0.metrics.held_back.get();
        samples.count("applies_delayed_total", "Waits of committed entries for memory", held_back);
    }

    fn add_storage(&self, samples: &mut Samples) {
        let engine = &self.0.engine;
        let (log, done) = (engine.log(), engine.statistics());
        samples.count("flushes_total", "Memtables written out as tables", done.flushes);
        samples.count("compactions_total", "Compactions that were finished", done.compactions);
        samples.count("splits_total", "Regions split", done.splits);
        let by_load = self.0.placement.load.splits.get();
        samples.count("load_splits_total", "Splits that the core has led for load", by_load);
        let merges = &self.0.regions.merges;
        samples.count("merges_total", "Merges that the core has led", merges.merged.get());
        let rolled_back = merges.rolled_back.get();
        samples.count("merges_rolled_back_total", "Merges that were rolled back", rolled_back);
        let (made, installed) = (done.snapshots_made, done.snapshots_installed);
        samples.count("snapshots_made_total", "Snapshots made of regions", made);
        samples.count("snapshots_installed_total", "Snapshots installed", installed);

        let live = usize::try_from(log.replay_bytes()).unwrap_or(usize::MAX);
        samples.level("log_bytes", "Log that a start would have to read", live);
        samples.count("log_written_bytes_total", "Bytes written to the log", log.written_bytes());
        samples.level("log_cached_bytes", "Log entries in memory", log.cached_bytes());
        let [retained, archive] = [log.retained_bytes(), log.archive_bytes()]
            .map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
        samples.level("log_retained_bytes", "Log kept only for stores that are behind", retained);
        samples.level("log_archive_bytes", "Files of the log's archive", archive);
        samples.level("memtable_bytes", "Memory of the memtables", engine.memtable_bytes());
        let budget = engine.options().memtables_bytes_max;
        samples.level("memtable_budget_bytes", "Memory that the memtables may have", budget);
        self.add_levels(samples);
        let pressure = Measured::Level(engine.pressure());
        let help = "How far flushes and compactions are behind; above 1 writers wait, at 2 they \
                    are refused";
        samples.add("write_pressure", help, pressure);
        let (flushes, compaction) = engine.slowed_times();
        for (cause, time) in [("flushes", flushes), ("compaction", compaction)] {
            samples.0.push(Sample {
                name: "writes_slowed_seconds_total",
                help: "Whole seconds in which writers have waited for work that is behind",
                label: Some(("cause", cause)),
                value: Measured::Count(time.as_secs()),
            });
        }

        let reads_max = engine.reads_max().and_then(|it| usize::try_from(it).ok()).unwrap_or(0);
        let help = "Reads of calls that may be in flight while they delay the log; 0 for no limit";
        samples.level("disk_read_limit", help, reads_max);

        let cache = engine.cache().stats();
        samples.count("cache_hits_total", "Blocks found in the cache", cache.hits);
        samples.count("cache_misses_total", "Blocks read from disk", cache.misses);
        samples.level("cache_bytes", "Memory of the block cache", cache.used_bytes);
        let budget = cache.budget_bytes;
        samples.level("cache_budget_bytes", "Memory that the block cache may have", budget);
        let help = "Filters and indexes that are not in memory; gets then read more blocks";
        samples.level("cache_missing_bytes", help, engine.cache().missing_bytes());
        samples.level(
            "tables_open",
            "Tables that have a file descriptor",
            engine.cache().open_files(),
        );

        let available = usize::try_from(engine.available_bytes()).unwrap_or(usize::MAX);
        samples.level("disk_available_bytes", "Free space of the disk", available);
        let is_full = usize::from(engine.lacks_room());
        samples.level("disk_full", "1 if writes are refused until there is room", is_full);
        let help = "Times that files were found removed, truncated or replaced";
        samples.count("file_losses_total", help, self.0.repair.files().losses());
    }

    /// Bytes on disk by level, over all regions of the core, and what compaction is behind.
    fn add_levels(&self, samples: &mut Samples) {
        let (mut levels, mut debt) = ([0; LEVELS.len()], 0);
        for peer in self.peers() {
            let tree = peer.tree();
            levels.iter_mut().zip(tree.bytes_by_level()).for_each(|(sum, bytes)| *sum += bytes);
            debt += tree.compaction_debt();
        }
        let level = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
        for (name, bytes) in LEVELS.into_iter().zip(levels) {
            samples.level("level_bytes", "Tables on disk by level", level(bytes));
            samples.0.last_mut().expect("it was just added").label = Some(("level", name));
        }
        let help = "What compactions have to read and write until every level has its size";
        samples.level("compaction_debt_bytes", help, level(debt));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_in_the_bucket_that_ends_next() {
        let ends: Vec<_> =
            bucket_ends().map(|end| u64::try_from(end.as_nanos()).unwrap()).collect();
        assert_eq!(ends.len(), BUCKETS - 1);
        assert!(ends.is_sorted());
        for (place, end) in ends.iter().enumerate() {
            assert_eq!((bucket(*end), bucket(end + 1)), (place, place + 1), "{end}");
        }
        assert_eq!((bucket(0), bucket(u64::MAX)), (0, BUCKETS - 1));
    }

    #[test]
    fn kinds_stand_in_their_order() {
        for (place, (kind, _)) in CallKind::ALL.iter().enumerate() {
            assert_eq!(*kind as usize, place);
        }
        for (place, (stage, _)) in waits::Stage::ALL.iter().enumerate() {
            assert_eq!(*stage as usize, place);
        }
    }
}

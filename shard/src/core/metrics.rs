//! What a core counts and measures of its own work, for whoever watches the store.
//!
//! Each core has its own counters, and only its thread changes them. Other threads get a copy, a
//! [`CoreReport`](crate::CoreReport). Counters belong to the core and never to a region or a term,
//! so they do not fall while the process lives.
//!
//! Bounds: the labels are those written here, so the number of series does not grow with keys,
//! regions or callers. A look at the clock costs 35 ns, and is most of what there is to pay: a call
//! takes one, when it has its answer. What calls wait for is in [`waits`].

use crate::core::fallbacks::FallbackCounters;
use crate::core::slow_calls::{SlowCall, SlowLog};
use crate::core::txn_metrics::TxnMetrics;
use crate::core::waits::{self, Waits, Watching};
use pinion_capnp::RawCall;
use pinion_capnp::admin::CallTimes;
use pinion_capnp_server::{FallbackReason, Pool};
use pinion_runtime::{Instant, now};
use pinion_types::Refusal;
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
/// A histogram of times.
#[derive(Clone, Debug)]
pub(crate) struct Times {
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

    #[inline]
    pub(super) fn add(&self, time: Duration) {
        self.note(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX), 1);
    }

    pub(super) fn count(&self) -> u64 {
        self.counts.iter().map(Cell::get).sum()
    }

    /// The histogram as a store's load has it.
    pub(super) fn call_times(&self, name: &str) -> CallTimes {
        let mut times = CallTimes::default();
        name.clone_into(&mut times.call);
        times.sum = Duration::from_nanos(self.sum_ns.get());
        times.buckets.extend(self.counts.iter().map(Cell::get));
        times
    }

    pub(super) fn measured(&self) -> Measured {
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
    /// A read of a transaction that the gateway runs or passes on.
    ForwardedTxnRead,
    /// Any other such call.
    ForwardedTxnWrite,
}

impl CallKind {
    const ALL: [(Self, &str); 9] = [
        (Self::RawGet, "raw_get"),
        (Self::RawWrite, "raw_write"),
        (Self::RawScan, "raw_scan"),
        (Self::RawDeleteRange, "raw_delete_range"),
        (Self::RawBatch, "raw_batch"),
        (Self::TxnRead, "txn_read"),
        (Self::TxnWrite, "txn_write"),
        (Self::ForwardedTxnRead, "forwarded_txn_read"),
        (Self::ForwardedTxnWrite, "forwarded_txn_write"),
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
    fallbacks: FallbackCounters,
    /// Of all calls.
    count: Cell<u64>,
    stages: [Times; waits::Stage::ALL.len()],
    txns: TxnMetrics,
    pub(super) watching: Watching,
    pub(super) slow_log: SlowLog,
    /// The connections of clients and of other stores, once the core accepts them.
    connections: OnceCell<Rc<Pool>>,
}

impl Metrics {
    /// The core accepts the connections of this pool from now on.
    pub fn accepts(&self, pool: Rc<Pool>) {
        let _ = self.connections.set(pool);
    }

    /// The core's connections, once it accepts any.
    pub(crate) fn connections(&self) -> Option<&Rc<Pool>> {
        self.connections.get()
    }

    /// How long the calls of each kind have taken.
    pub(crate) fn call_times(&self) -> Vec<CallTimes> {
        CallKind::ALL.map(|(kind, name)| self.calls[kind as usize].call_times(name)).into()
    }

    #[inline]
    pub(crate) fn txns(&self) -> &TxnMetrics {
        &self.txns
    }

    /// Counts a transactional call that the gateway has answered. Its stages and refusals count at
    /// the leaders.
    pub(super) fn count_forwarded_txn_call(&self, is_write: bool, took: Duration) {
        let kind = if is_write { CallKind::ForwardedTxnWrite } else { CallKind::ForwardedTxnRead };
        self.calls[kind as usize].add(took);
    }

    pub(crate) fn call_count(&self) -> u64 {
        self.count.get()
    }

    /// Each stage's name, with the number and the total time of the sampled waits.
    pub(crate) fn stage_totals(&self) -> impl Iterator<Item = (&'static str, u64, Duration)> {
        waits::Stage::ALL.into_iter().zip(&self.stages).map(|((_, name), times)| {
            (name, times.count(), Duration::from_nanos(times.sum_ns.get()))
        })
    }

    /// When the call came that begins to run now.
    pub fn arrived(&self) -> Instant {
        self.connections.get().map_or_else(now, |pool| pool.iteration_began())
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

    /// Counts calls that have left the cheap route.
    pub(crate) fn count_fallbacks(&self, why: FallbackReason, calls: usize) {
        self.fallbacks.count(why, calls);
    }

    /// Logs calls from now on that take longer than this; none if it is 0. Returns whether the
    /// bound is new.
    pub(crate) fn set_slow_call_bound(&self, bound: Duration) -> bool {
        self.slow_log.set_bound(bound)
    }

    pub(crate) fn fallback_samples(&self) -> impl Iterator<Item = Sample> {
        self.fallbacks.samples()
    }

    /// Adds the times of the calls and of their stages, and the refusals.
    pub(crate) fn add_calls(&self, samples: &mut Samples) {
        for (kind, name) in CallKind::ALL {
            samples.0.push(Sample {
                name: "call_seconds",
                help: "From a call's arrival to its answer",
                label: Some(("call", name)),
                value: self.calls[kind as usize].measured(),
            });
        }
        let mut refused = BTreeMap::from(REASONS.map(|reason| (reason, 0)));
        refused.extend(self.refused.borrow().iter());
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
                value: self.stages[stage as usize].measured(),
            });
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
        Refusal::InvalidArgument(_) | Refusal::TooLarge { .. } => "invalid",
        _ => "other",
    }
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

/// A core's samples while they are put together.
#[derive(Default)]
pub(crate) struct Samples(pub(crate) Vec<Sample>);

impl Samples {
    pub(crate) fn add(&mut self, name: &'static str, help: &'static str, value: Measured) {
        self.0.push(Sample { name, help, label: None, value });
    }

    pub(crate) fn count(&mut self, name: &'static str, help: &'static str, value: u64) {
        self.add(name, help, Measured::Count(value));
    }

    pub(crate) fn seconds(&mut self, name: &'static str, help: &'static str, time: Duration) {
        self.add(name, help, Measured::Level(time.as_secs_f64()));
    }

    #[expect(clippy::cast_precision_loss, reason = "bytes and counts are far below 2^53")]
    pub(crate) fn level(&mut self, name: &'static str, help: &'static str, value: usize) {
        self.add(name, help, Measured::Level(value as f64));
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
        for (index, end) in ends.iter().enumerate() {
            assert_eq!((bucket(*end), bucket(end + 1)), (index, index + 1), "{end}");
        }
        assert_eq!((bucket(0), bucket(u64::MAX)), (0, BUCKETS - 1));
    }

    #[test]
    fn kinds_stand_in_their_order() {
        for (index, (kind, _)) in CallKind::ALL.iter().enumerate() {
            assert_eq!(*kind as usize, index);
        }
        for (index, (stage, _)) in waits::Stage::ALL.iter().enumerate() {
            assert_eq!(*stage as usize, index);
        }
    }
}

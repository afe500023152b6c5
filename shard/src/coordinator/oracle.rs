//! The timestamp oracle.
//!
//! The rules are in the crate `pinion-scheduler`. Here are the durable upper bound, and the two
//! checks that depend on Raft:
//! - A new leader begins at the upper bound that it reads in its own term.
//! - The lease is checked after timestamps were reserved. If another store leads by then, nobody
//!   gets them.

mod barriers;
mod clocks;
mod holders;
mod holds;
pub(super) mod safe_points;

use crate::coordinator::{Coordinator, SystemRegion, damaged, monotonic, wall_time};
use crate::records::metadata;
use bytes::Bytes;
use pinion_capnp::admin::OracleState;
use pinion_capnp_server::system_records::{OracleRecord, SystemRecord};
use pinion_runtime::mailbox::oneshot;
use pinion_scheduler::TimestampOracle;
use pinion_scheduler::spans::Spans;
use pinion_scheduler::timekeeper::Timekeeper;
use pinion_types::time::Calendar;
use pinion_types::{ClusterTime, Issued, Refusal, StoreId, Timestamp};
use std::cell::{Cell, RefCell};
use std::time::Duration;

/// The most attempts to issue timestamps while the upper bound has to be raised first.
const TRIES_MAX: usize = 10;
/// Retry delay while the oracle changes.
const RETRY_AFTER: Duration = Duration::from_millis(5);

#[derive(Default)]
pub(super) struct Oracle {
    loaded: RefCell<Option<LoadedOracle>>,
    /// Whether a task is raising the upper bound.
    is_raising: Cell<bool>,
    /// The calls that wait for that task.
    waiting: RefCell<Vec<oneshot::Sender<Result<(), Refusal>>>>,
    /// The stores whose clocks are logged as far off.
    far_off: Cell<Vec<StoreId>>,
}

/// The oracle after the records are read.
struct LoadedOracle {
    /// The cluster's id when it began.
    cluster: u64,
    oracle: TimestampOracle,
    keeper: Timekeeper,
    /// The keeper's `ages_from_ms` in the stored record.
    ages_from_ms: u64,
    /// The record of the upper bound, as it is stored.
    record: Bytes,
}

impl<R: SystemRegion> Coordinator<R> {
    /// Issues consecutive timestamps.
    pub(crate) async fn issue_timestamps(&self, count: u32) -> Result<Issued, Refusal> {
        for _ in 0..TRIES_MAX {
            let Some((issued, is_due)) = self.reserve_timestamps(count) else {
                self.raise_timestamp_bound().await?;
                continue;
            };
            self.region.confirm().await?;
            if is_due && !self.oracle.is_raising.get() {
                self.begin_raising();
            }
            return Ok(issued);
        }
        Err(Refusal::ServerBusy { retry_after: RETRY_AFTER })
    }

    /// Reserves timestamps below the durable upper bound. Also says whether the record should be
    /// written anew, because that bound is near or the time has stepped.
    fn reserve_timestamps(&self, count: u32) -> Option<(Issued, bool)> {
        let mut loaded = self.oracle.loaded.borrow_mut();
        // A cluster with a new id begins a new history, and so a new oracle.
        loaded.take_if(|loaded| loaded.cluster != self.cluster());
        let loaded = loaded.as_mut()?;
        let (txn_safe_point, gc_safe_point) = self.safe_points.txn_and_gc()?;
        let now = monotonic();
        let issued =
            Issued { first: loaded.oracle.allocate(count, now)?, txn_safe_point, gc_safe_point };
        self.carryover.timestamps_issued.update(|issued| issued + u64::from(count));
        // Any later oracle begins above the durable bound, so this needs no confirmation.
        let last = Timestamp(issued.first.0 + u64::from(count.saturating_sub(1)));
        self.region.note_reserved(loaded.cluster, last);
        let time = self.transport().clock().bounds();
        let has_stepped = loaded.keeper.note_issued(issued.first, last, time);
        Some((issued, has_stepped || loaded.oracle.wanted_bound_ms(now).is_some()))
    }

    /// Raises the upper bound, or waits for the task that does.
    async fn raise_timestamp_bound(&self) -> Result<(), Refusal> {
        let (sender, raised) = oneshot::channel();
        self.oracle.waiting.borrow_mut().push(sender);
        if !self.oracle.is_raising.get() {
            self.begin_raising();
        }
        raised.await.unwrap_or(Err(Refusal::ShuttingDown))
    }

    fn begin_raising(&self) {
        self.oracle.is_raising.set(true);
        self.spawn(async |this| {
            let raised = this.write_timestamp_bound().await;
            if let Err(refusal) = &raised {
                // Another store may lead by now, or the outcome is unknown: read the records anew.
                log::debug!("the upper bound of timestamps is not raised: {refusal}");
                *this.oracle.loaded.borrow_mut() = None;
            }
            this.oracle.is_raising.set(false);
            if raised.is_ok() {
                this.keep_time();
            }
            for waiting in std::mem::take(&mut *this.oracle.waiting.borrow_mut()) {
                let _ = waiting.send(raised.clone());
            }
        });
    }

    /// Makes a later upper bound durable. A new leader first reads the records.
    async fn write_timestamp_bound(&self) -> Result<(), Refusal> {
        let key = metadata::timestamp_bound_key();
        self.load_safe_points().await?;
        self.read_clocks();
        let cluster = self.cluster();
        self.oracle.loaded.borrow_mut().take_if(|loaded| loaded.cluster != cluster);
        let known = self.with_oracle(|loaded| {
            (loaded.oracle.clone(), loaded.keeper.clone(), Some(loaded.record.clone()))
        });
        let (oracle, keeper, record) = match known {
            Some(known) => known,
            None => self.next_oracle(self.region.read(&key).await?)?,
        };
        let bound_ms = oracle.wanted_bound_ms(monotonic()).unwrap_or(oracle.bound_ms());
        let (ages_from_ms, span) = (keeper.ages_from_ms(), oracle.span_to(bound_ms));
        let mut spans = spans_of(record.as_deref(), cluster)?;
        spans.add(span);
        let mut time = keeper.record();
        // The next oracle dates the timestamps below the new bound from this moment.
        let next = Timestamp::from_ms(oracle.now_ms(monotonic())).max(oracle.last().next());
        time.calendar.note(next, self.transport().clock().bounds());
        let new = OracleRecord { bound_ms, time }
            .encode_over(record.as_deref())
            .and_then(|new| spans.encode_over(Some(&new)))
            .map_err(damaged)?;
        if !self.region.swap(key, record, Some(new.clone())).await? {
            return Err(self.region.not_leader());
        }
        // Timestamps were issued in the meantime, below the earlier bound.
        let there = self.oracle.loaded.take();
        let (mut oracle, keeper) =
            there.map_or((oracle, keeper), |there| (there.oracle, there.keeper));
        oracle.enter(span);
        let loaded = LoadedOracle { cluster, oracle, keeper, ages_from_ms, record: new };
        self.oracle.loaded.replace(Some(loaded));
        Ok(())
    }

    /// The oracle that goes on from a stored record.
    fn next_oracle(
        &self,
        record: Option<Bytes>,
    ) -> Result<(TimestampOracle, Timekeeper, Option<Bytes>), Refusal> {
        let stored = OracleRecord::decode(record.as_deref()).map_err(damaged)?;
        let now = monotonic();
        let mut oracle = TimestampOracle::new(stored.bound_ms, now);
        // Going back restarts the stores. So it has not happened since this core got a timestamp.
        let last = spans_of(record.as_deref(), self.cluster())?.list().last().copied();
        let goes_on = self.region.has_had_timestamp() && last.is_some_and(|span| span.name == 0);
        if stored.bound_ms > 0 && !goes_on {
            oracle.take_name(wall_time());
        }
        let mut keeper = Timekeeper::new(stored.time, &oracle, now);
        keeper.date_predecessor(self.transport().clock().latest());
        // The first oracle of a cluster has nothing else to go by. Where the cluster has gone on
        // without a majority, the bound may be an old one.
        let is_alone = stored.bound_ms == 0 || self.region.id_floor() > 0;
        if let Some(time) = self.agreed_time().or_else(|| is_alone.then(|| self.time())) {
            keeper.read_clocks(&mut oracle, time, now);
        }
        if is_alone {
            keeper.follow(&mut oracle, now);
        }
        Ok((oracle, keeper, record))
    }

    /// The time that the wall clocks of most stores agree about. The store's own view is the better
    /// one: it outlasts a change of leader, and tells which of two clocks is wrong.
    fn agreed_time(&self) -> Option<ClusterTime> {
        self.transport().clock().agreed().or_else(|| self.median_of_reports())
    }

    /// The same, or else the best guess of this store.
    pub(super) fn time(&self) -> ClusterTime {
        self.agreed_time().unwrap_or_else(|| self.transport().clock().latest())
    }

    fn median_of_reports(&self) -> Option<ClusterTime> {
        let now = monotonic();
        let mut clocks = self.carryover.clocks.borrow_mut();
        clocks.hear(self.store(), wall_time(), now);
        let records = self.transport().stores().records();
        let others = records.iter().filter(|record| !record.addresses.is_empty()).count();
        clocks.agreed(now, others + 1)
    }

    /// The state of the oracle, for an administrator.
    pub(crate) async fn describe_oracle(&self) -> Result<OracleState, Refusal> {
        // An oracle that nobody has asked yet has no state.
        let last = self.issue_timestamps(1).await?.first;
        let now = monotonic();
        let loaded = self.oracle.loaded.borrow();
        let oracle = &loaded.as_ref().ok_or_else(|| self.region.not_leader())?.oracle;
        let now_ms = oracle.now_ms(now);
        Ok(OracleState {
            store: self.store(),
            now_ms,
            bound_ms: oracle.bound_ms(),
            last,
            issued: oracle.issued(),
            clocks: self.offsets(now_ms),
        })
    }

    /// Serves `Admin.calendar`. Its last date is of a timestamp that was issued during the call.
    pub(crate) async fn calendar(&self) -> Result<Calendar, Refusal> {
        self.issue_timestamps(1).await?;
        let calendar = self.with_oracle(|loaded| loaded.keeper.calendar().clone());
        // Later timestamps are in it too, and they count only while this store leads.
        self.region.confirm().await?;
        calendar.ok_or_else(|| self.region.not_leader())
    }

    /// The time since a timestamp was issued, downtimes included.
    pub(super) fn time_since(&self, ts: Timestamp) -> Duration {
        let date = self.with_oracle(|loaded| loaded.keeper.calendar().time_of(ts)).flatten();
        self.time().since(date.map_or(ts.nominal_time(), |date| date.latest))
    }

    /// The oracle's record, as it is stored.
    pub(crate) async fn oracle_record(&self) -> Result<Option<Bytes>, Refusal> {
        self.region.read(&metadata::timestamp_bound_key()).await
    }
}

/// The spans of time that the oracle's record has for the cluster of this id.
pub(crate) fn spans_of(record: Option<&[u8]>, cluster: u64) -> Result<Spans, Refusal> {
    Ok(Spans::decode(record).map_err(damaged)?.of_cluster(cluster))
}

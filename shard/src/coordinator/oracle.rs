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

use crate::coordinator::{Coordinator, SystemRegion, damaged, monotonic, wall_ms};
use crate::records::metadata;
use bytes::Bytes;
use pinion_capnp::admin::OracleState;
use pinion_capnp_server::system_records::{OracleRecord, SystemRecord};
use pinion_runtime::mailbox::oneshot;
use pinion_scheduler::TimestampOracle;
use pinion_scheduler::spans::Spans;
use pinion_scheduler::timekeeper::Timekeeper;
use pinion_types::{Issued, Refusal, StoreId, Timestamp};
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
            let Some((issued, is_near)) = self.reserve_timestamps(count) else {
                self.raise_timestamp_bound().await?;
                continue;
            };
            self.region.confirm().await?;
            if is_near && !self.oracle.is_raising.get() {
                self.begin_raising();
            }
            return Ok(issued);
        }
        Err(Refusal::ServerBusy { retry_after: RETRY_AFTER })
    }

    /// Reserves timestamps below the durable upper bound. Also says whether that is near.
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
        Some((issued, loaded.oracle.wanted_bound_ms(now).is_some()))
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
        let new = OracleRecord { bound_ms, time: keeper.record() }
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
            oracle.take_name(wall_ms());
        }
        let mut keeper = Timekeeper::new(stored.time, &oracle, now);
        // The first oracle of a cluster has nothing else to go by. Where the cluster has gone on
        // without a majority, the bound may be an old one.
        let is_alone = stored.bound_ms == 0 || self.region.id_floor() > 0;
        if let Some(ms) = self.agreed_ms().or_else(|| is_alone.then(wall_ms)) {
            keeper.read_clocks(&mut oracle, ms, now);
        }
        if is_alone {
            keeper.follow(&mut oracle, now);
        }
        Ok((oracle, keeper, record))
    }

    /// The time that the wall clocks of most stores agree about. The store's own view is the better
    /// one: it outlasts a change of leader, and tells which of two clocks is wrong.
    pub(super) fn agreed_ms(&self) -> Option<u64> {
        self.transport().clock().agreed_ms().or_else(|| self.median_of_reports_ms())
    }

    fn median_of_reports_ms(&self) -> Option<u64> {
        let now = monotonic();
        let mut clocks = self.carryover.clocks.borrow_mut();
        clocks.hear(self.store(), wall_ms(), now);
        let records = self.transport().stores().records();
        let others = records.iter().filter(|record| !record.addresses.is_empty()).count();
        clocks.agreed_ms(now, others + 1)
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

    /// The oracle's record, as it is stored.
    pub(crate) async fn oracle_record(&self) -> Result<Option<Bytes>, Refusal> {
        self.region.read(&metadata::timestamp_bound_key()).await
    }
}

/// The spans of time that the oracle's record has for the cluster of this id.
pub(crate) fn spans_of(record: Option<&[u8]>, cluster: u64) -> Result<Spans, Refusal> {
    Ok(Spans::decode(record).map_err(damaged)?.of_cluster(cluster))
}

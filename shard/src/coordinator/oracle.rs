//! The timestamp oracle at work, on the core that has the leader of the system region.
//!
//! The rules are in the crate `pinion-scheduler`. Here are the durable upper bound, and the two
//! checks that depend on Raft:
//! - A new leader begins at the upper bound that it reads in its own term.
//! - The lease is checked after timestamps were reserved. If another store leads by then, nobody
//!   gets them.

pub(crate) mod clocks;
pub(crate) mod safe_points;

use crate::coordinator::oracle::clocks::ClusterClock;
use crate::core::Shard;
use crate::core::timestamps::PresentOracle;
use crate::records::metadata;
use crate::replica::Peer;
use bytes::Bytes;
use pinion_capnp::admin::OracleState;
use pinion_capnp::system_records::{MalformedRecord, OracleRecord, SystemRecord};
use pinion_runtime::mailbox::oneshot;
use pinion_scheduler::TimestampOracle;
use pinion_scheduler::spans::Spans;
use pinion_scheduler::timekeeper::Timekeeper;
use pinion_types::{Issued, Refusal, Term};
use std::rc::Rc;
use std::time::Duration;

/// The most attempts to issue timestamps while the upper bound has to be raised first.
const TRIES_MAX: usize = 10;
/// When a caller should come back that found the oracle changing.
const RETRY_AFTER: Duration = Duration::from_millis(5);

impl Shard {
    /// Issues consecutive timestamps. `peer` leads the system region on this core.
    pub(crate) async fn issue_timestamps(
        &self,
        peer: &Rc<Peer>,
        count: u32,
    ) -> Result<Issued, Refusal> {
        for _ in 0..TRIES_MAX {
            let term = peer.term();
            let Some((issued, is_near)) = self.reserve_timestamps(term, count) else {
                self.raise_timestamp_bound(peer).await?;
                continue;
            };
            if !peer.reads_at_once() {
                self.wait_until_readable(peer).await?;
            }
            if peer.term() != term {
                return Err(peer.not_leader());
            }
            if is_near && !self.0.oracle.is_raising.get() {
                self.begin_raising(peer);
            }
            return Ok(issued);
        }
        Err(Refusal::ServerBusy { retry_after: RETRY_AFTER })
    }

    /// Reserves timestamps below the durable upper bound. Also says whether that is near.
    fn reserve_timestamps(&self, term: Term, count: u32) -> Option<(Issued, bool)> {
        let mut present = self.0.oracle.present.borrow_mut();
        // A cluster with a new id begins a new history, and so a new oracle.
        present.take_if(|present| present.cluster != self.cluster());
        let present = present.as_mut().filter(|present| present.term == term)?;
        let safe_points = self.0.oracle.safe_points.borrow();
        let safe_points = safe_points.as_ref().filter(|present| present.term == term)?;
        let now = monotonic();
        let issued = Issued {
            first: present.oracle.allocate(count, now)?,
            txn_safe_point: safe_points.points.txn(),
            gc_safe_point: safe_points.points.gc(),
        };
        self.0.metrics.timestamps_issued.update(|issued| issued + u64::from(count));
        Some((issued, present.oracle.wanted_bound_ms(now).is_some()))
    }

    /// Raises the upper bound, or waits for the task that does.
    async fn raise_timestamp_bound(&self, peer: &Rc<Peer>) -> Result<(), Refusal> {
        let (sender, raised) = oneshot::channel();
        self.0.oracle.waiting.borrow_mut().push(sender);
        if !self.0.oracle.is_raising.get() {
            self.begin_raising(peer);
        }
        raised.await.unwrap_or(Err(Refusal::ShuttingDown))
    }

    fn begin_raising(&self, peer: &Rc<Peer>) {
        self.0.oracle.is_raising.set(true);
        let (shard, peer) = (self.clone(), peer.clone());
        pinion_runtime::spawn(async move {
            let raised = shard.write_timestamp_bound(&peer).await;
            if let Err(refusal) = &raised {
                // Another store may lead by now, or the outcome is unknown: read the records anew.
                log::debug!("the upper bound of timestamps is not raised: {refusal}");
                *shard.0.oracle.present.borrow_mut() = None;
            }
            shard.0.oracle.is_raising.set(false);
            if raised.is_ok() {
                ClusterClock::new(&shard, &peer).keep();
            }
            for waiting in std::mem::take(&mut *shard.0.oracle.waiting.borrow_mut()) {
                let _ = waiting.send(raised.clone());
            }
        });
    }

    /// Makes a later upper bound durable. A new leader first reads the records.
    async fn write_timestamp_bound(&self, peer: &Rc<Peer>) -> Result<(), Refusal> {
        let term = peer.term();
        let key = metadata::timestamp_bound_key();
        self.load_safe_points(peer).await?;
        let clock = ClusterClock::new(self, peer);
        clock.read();
        let cluster = self.cluster();
        self.0.oracle.present.borrow_mut().take_if(|present| present.cluster != cluster);
        let known = clock.with_oracle(|present| {
            (present.oracle.clone(), present.keeper.clone(), Some(present.record.clone()))
        });
        let (oracle, keeper, record) = match known {
            Some(known) => known,
            None => self.next_oracle(self.read_metadata(peer, &key).await?)?,
        };
        let bound_ms = oracle.wanted_bound_ms(monotonic()).unwrap_or(oracle.bound_ms());
        let (ages_from_ms, span) = (keeper.ages_from_ms(), oracle.span_to(bound_ms));
        let mut spans = spans_of(record.as_deref(), cluster)?;
        spans.add(span);
        let new = OracleRecord { bound_ms, time: keeper.record() }
            .encode_over(record.as_deref())
            .and_then(|new| spans.encode_over(Some(&new)))
            .map_err(|error| damaged(&error))?;
        if !self.swap(peer, key, record, new.clone()).await? || peer.term() != term {
            return Err(peer.not_leader());
        }
        // Timestamps were issued in the meantime, below the earlier bound.
        let there = self.0.oracle.present.take().filter(|there| there.term == term);
        let (mut oracle, keeper) =
            there.map_or((oracle, keeper), |there| (there.oracle, there.keeper));
        oracle.enter(span);
        let present = PresentOracle { term, cluster, oracle, keeper, ages_from_ms, record: new };
        self.0.oracle.present.replace(Some(present));
        Ok(())
    }

    /// The oracle that goes on from a stored record.
    fn next_oracle(
        &self,
        record: Option<Bytes>,
    ) -> Result<(TimestampOracle, Timekeeper, Option<Bytes>), Refusal> {
        let stored = OracleRecord::decode(record.as_deref()).map_err(|error| damaged(&error))?;
        let now = monotonic();
        let mut oracle = TimestampOracle::new(stored.bound_ms, now);
        // Going back restarts the stores. So it has not happened since this core got a timestamp.
        let last = spans_of(record.as_deref(), self.cluster())?.list().last().copied();
        let goes_on =
            self.0.timestamps.latest.get().is_some() && last.is_some_and(|span| span.name == 0);
        if stored.bound_ms > 0 && !goes_on {
            oracle.take_name(wall_ms());
        }
        let mut keeper = Timekeeper::new(stored.time, &oracle, now);
        // The first oracle of a cluster has nothing else to go by. Where the cluster has gone on
        // without a majority, the bound may be an old one.
        let is_alone = stored.bound_ms == 0 || self.0.ids.floor() > 0;
        if let Some(ms) = self.agreed_ms().or_else(|| is_alone.then(wall_ms)) {
            keeper.read_clocks(&mut oracle, ms, now);
        }
        if is_alone {
            keeper.follow(&mut oracle, now);
        }
        Ok((oracle, keeper, record))
    }

    /// The time that the wall clocks of most stores agree about.
    pub(crate) fn agreed_ms(&self) -> Option<u64> {
        let now = monotonic();
        let mut clocks = self.0.oracle.clocks.borrow_mut();
        clocks.hear(self.0.store, wall_ms(), now);
        let records = self.0.transport.stores().records();
        let others = records.iter().filter(|record| !record.addresses.is_empty()).count();
        clocks.agreed_ms(now, others + 1)
    }

    /// How the timestamp oracle stands, if this store leads the system region.
    pub(crate) async fn describe_oracle(&self) -> Result<OracleState, Refusal> {
        let describe = async |shard: Self, peer| shard.describe_oracle_here(peer).await;
        self.at_system_leader(describe).await
    }

    async fn describe_oracle_here(&self, peer: Rc<Peer>) -> Result<OracleState, Refusal> {
        // An oracle that nobody has asked yet has no state.
        let last = self.issue_timestamps(&peer, 1).await?.first;
        let now = monotonic();
        let present = self.0.oracle.present.borrow();
        let oracle = match present.as_ref().filter(|present| present.term == peer.term()) {
            Some(present) => &present.oracle,
            None => return Err(peer.not_leader()),
        };
        let now_ms = oracle.now_ms(now);
        Ok(OracleState {
            store: self.0.store,
            now_ms,
            bound_ms: oracle.bound_ms(),
            last,
            issued: oracle.issued(),
            clocks: ClusterClock::new(self, &peer).offsets(now_ms),
        })
    }
}

/// The spans of time that the oracle's record has for the cluster of this id.
pub(crate) fn spans_of(record: Option<&[u8]>, cluster: u64) -> Result<Spans, Refusal> {
    Ok(Spans::decode(record).map_err(|error| damaged(&error))?.of_cluster(cluster))
}

/// Monotonic time, as the oracle wants it.
pub(crate) fn monotonic() -> Duration {
    Duration::from_nanos(pinion_runtime::now().as_nanos())
}

/// The time of this store's clock, in milliseconds since the Unix epoch.
pub(crate) fn wall_ms() -> u64 {
    u64::try_from(pinion_runtime::wall_clock().as_millis()).unwrap_or(u64::MAX)
}

pub(crate) fn damaged(error: &MalformedRecord) -> Refusal {
    Refusal::Internal(error.to_string())
}

//! Both safe points and the GC barriers, on the core that leads the system region.
//!
//! The rules are in the crate `pinion-scheduler`. A safe point is durable before any store hears of
//! it: otherwise the next leader could begin below what stores have removed already.

use crate::coordinator::oracle::clocks::ClusterClock;
use crate::coordinator::oracle::{damaged, monotonic, wall_ms};
use crate::core::Shard;
use crate::core::timestamps::PresentSafePoints;
use crate::records::metadata;
use crate::replica::{Peer, ScanLimits};
use bytes::Bytes;
use pinion_capnp::link::CleanReport;
use pinion_capnp::system_records::{self, BarrierRecord, OracleRecord, SystemRecord, TimedBarrier};
use pinion_capnp::txn::{BARRIERS_MAX, GcBarrier, SafePointsReport};
use pinion_scheduler::safe_points::Barrier;
use pinion_scheduler::{CleanRanges, SafePoints};
use pinion_types::key::Zone;
use pinion_types::{ColumnFamily, Refusal, Timestamp};
use std::rc::Rc;
use std::time::Duration;

/// Bytes of all barriers' records at most.
const BARRIERS_BYTES_MAX: usize = 4 << 20;
/// When a caller should come back that found the records changing.
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// What the records are to become.
struct Wanted {
    txn: Option<Timestamp>,
    gc: Option<Timestamp>,
    record: Option<Bytes>,
    new: system_records::SafePoints,
}

impl Shard {
    /// Takes a report of where no older transaction is left, and raises the safe points as far as
    /// they may rise.
    pub(crate) async fn take_clean_report(
        &self,
        peer: &Rc<Peer>,
        report: CleanReport,
    ) -> Result<SafePointsReport, Refusal> {
        if let Some((store, clock_ms)) = report.clock {
            if store == self.0.store || self.0.transport.stores().is_listed(store) {
                self.0.oracle.clocks.borrow_mut().hear(store, clock_ms, monotonic());
            }
            self.note_sign_of_life(peer, store);
        }
        self.load_safe_points(peer).await?;
        self.with_safe_points(peer, |present| {
            for (start, end) in &report.ranges {
                present.clean.add(start, end, report.up_to);
            }
        })?;
        ClusterClock::new(self, peer).keep();
        if let Err(refusal) = self.raise_safe_points(peer).await {
            // The disk may be full. What is durable still helps.
            log::debug!("the safe points stay for now: {refusal}");
        }
        self.report_safe_points(peer).await
    }

    /// Sets, renews or removes the barrier of an owner.
    pub(crate) async fn set_barrier(
        &self,
        peer: &Rc<Peer>,
        barrier: GcBarrier,
    ) -> Result<SafePointsReport, Refusal> {
        // The oracle's uptime decides when a barrier ends.
        self.issue_timestamps(peer, 1).await?;
        let key = metadata::barrier_key(&barrier.owner);
        let there = self.read_metadata(peer, &key).await?;
        let now = self.oracle_ms(peer).zip(ClusterClock::new(self, peer).uptime_ms());
        let (now_ms, uptime_ms) = now.ok_or(Refusal::ServerBusy { retry_after: RETRY_AFTER })?;
        if barrier.ttl_ms == 0 {
            if there.is_some() && !self.remove(peer, key, there).await? {
                return Err(Refusal::ServerBusy { retry_after: RETRY_AFTER });
            }
            self.with_safe_points(peer, |present| present.points.remove_barrier(&barrier.owner))?;
            return self.report_safe_points(peer).await;
        }
        // An oracle that has not heard the other stores' clocks yet may be far behind, and jump.
        let own_ms = if self.is_oracle_set(peer) { 0 } else { wall_ms() };
        let until_ms = now_ms.max(own_ms).saturating_add(barrier.ttl_ms);
        let held = Barrier { ts: barrier.ts, until_ms: uptime_ms.saturating_add(barrier.ttl_ms) };
        let earlier = self.with_safe_points(peer, |present| {
            let count = present.points.barriers().count();
            let earlier = present.points.barriers().find(|(owner, _)| *owner == barrier.owner);
            let earlier = earlier.map(|(_, barrier)| barrier);
            if earlier.is_none() && count >= BARRIERS_MAX {
                let text = format!("a cluster has {BARRIERS_MAX} barriers at most");
                return Err(Refusal::invalid(text));
            }
            // From here on the safe points do not pass it, durable or not.
            let set = present.points.set_barrier(&barrier.owner, held);
            set.map(|()| earlier).map_err(|error| Refusal::invalid(error.to_string()))
        })??;
        let new = BarrierRecord { ts: held.ts, until_ms };
        let new = TimedBarrier { barrier: new, until_uptime_ms: held.until_ms };
        let written = match new.encode_over(there.as_deref()) {
            Ok(new) => self.swap(peer, key, there, new).await,
            Err(error) => Err(damaged(&error)),
        };
        if written != Ok(true) {
            self.with_safe_points(peer, |present| match earlier {
                Some(earlier) => drop(present.points.set_barrier(&barrier.owner, earlier)),
                None => drop(present.points.remove_barrier(&barrier.owner)),
            })?;
            written?;
            return Err(Refusal::ServerBusy { retry_after: RETRY_AFTER });
        }
        // The records may have been read anew meanwhile, without the new one.
        self.load_safe_points(peer).await?;
        self.with_safe_points(peer, |present| present.points.set_barrier(&barrier.owner, held))?
            .map_err(|error| Refusal::invalid(error.to_string()))?;
        self.report_safe_points(peer).await
    }

    /// Reads the records, unless they are known in this term.
    pub(crate) async fn load_safe_points(&self, peer: &Rc<Peer>) -> Result<(), Refusal> {
        let term = peer.term();
        let is_known = |there: &Option<PresentSafePoints>| {
            there.as_ref().is_some_and(|there| there.term == term)
        };
        if is_known(&self.0.oracle.safe_points.borrow()) {
            return Ok(());
        }
        let record = self.read_metadata(peer, &metadata::safe_points_key()).await?;
        let kept = system_records::SafePoints::decode(record.as_deref())
            .map_err(|error| damaged(&error))?;
        let points = SafePoints::new(kept.txn, kept.gc, self.read_barriers(peer).await?);
        let bound = self.read_metadata(peer, &metadata::timestamp_bound_key()).await?;
        let stored = OracleRecord::decode(bound.as_deref()).map_err(|error| damaged(&error))?;
        let uptime_ms = bound.map(|_| stored.time.timeline.last().uptime_ms);
        if peer.term() != term {
            return Err(peer.not_leader());
        }
        let mut there = self.0.oracle.safe_points.borrow_mut();
        // Another task may have been faster, and have raised them since.
        if !is_known(&there) {
            let clean = CleanRanges::default();
            *there = Some(PresentSafePoints { term, points, clean, uptime_ms, record });
        }
        Ok(())
    }

    async fn read_barriers(&self, peer: &Rc<Peer>) -> Result<Vec<(String, Barrier)>, Refusal> {
        let (start, end) = metadata::barriers_range();
        let limits = ScanLimits {
            pairs: BARRIERS_MAX,
            bytes: BARRIERS_BYTES_MAX,
            entries: None,
            keys_only: false,
            reverse: false,
        };
        let scanned = peer.scan(ColumnFamily::Default, &start, &end, limits).await;
        let scanned = scanned.map_err(|error| error.refusal())?;
        let barrier = |(key, value): &(Vec<u8>, Vec<u8>)| {
            let owner = metadata::owner_of_barrier(key)
                .ok_or_else(|| Refusal::Internal("a key of no barrier".into()))?;
            let record = TimedBarrier::decode(Some(value)).map_err(|error| damaged(&error))?;
            Ok((owner, Barrier { ts: record.barrier.ts, until_ms: record.until_uptime_ms }))
        };
        scanned.pairs.iter().map(barrier).collect()
    }

    /// Looks at the safe points of this term.
    fn with_safe_points<T>(
        &self,
        peer: &Peer,
        look: impl FnOnce(&mut PresentSafePoints) -> T,
    ) -> Result<T, Refusal> {
        let mut present = self.0.oracle.safe_points.borrow_mut();
        let present = present.as_mut().filter(|present| present.term == peer.term());
        present.map(look).ok_or_else(|| peer.not_leader())
    }

    /// The oracle's time. `None` while nobody has asked it for a timestamp in this term.
    pub(crate) fn oracle_ms(&self, peer: &Peer) -> Option<u64> {
        let present = self.0.oracle.present.borrow();
        let present = present.as_ref().filter(|present| present.term == peer.term())?;
        Some(present.oracle.now_ms(monotonic()))
    }

    fn is_oracle_set(&self, peer: &Peer) -> bool {
        let present = self.0.oracle.present.borrow();
        let present = present.as_ref().filter(|present| present.term == peer.term());
        present.is_some_and(|present| present.oracle.is_set())
    }

    /// Raises the safe points as far as retention, barriers and clean ranges allow.
    async fn raise_safe_points(&self, peer: &Rc<Peer>) -> Result<(), Refusal> {
        if self.0.oracle.raises_safe_points.replace(true) {
            return Ok(());
        }
        let raised = self.try_raise_safe_points(peer).await;
        self.0.oracle.raises_safe_points.set(false);
        if raised.is_err() {
            // Another store may lead by now, or the outcome is unknown: read the records anew.
            *self.0.oracle.safe_points.borrow_mut() = None;
        }
        raised
    }

    async fn try_raise_safe_points(&self, peer: &Rc<Peer>) -> Result<(), Refusal> {
        let Some(Wanted { txn, gc, record, new }) = self.wanted_safe_points(peer)? else {
            return Ok(());
        };
        let bytes = new.encode_over(record.as_deref()).map_err(|error| damaged(&error))?;
        if !self.swap(peer, metadata::safe_points_key(), record, bytes.clone()).await? {
            return Err(peer.not_leader());
        }
        let uptime_ms = ClusterClock::new(self, peer).with_oracle(|present| {
            present.keeper.forget_before(new.gc.physical_ms());
            present.keeper.uptime_ms()
        });
        let ended = self.with_safe_points(peer, |present| {
            present.record = Some(bytes);
            if let Some(ts) = txn {
                present.points.set_txn(ts);
            }
            if let Some(ts) = gc {
                present.points.set_gc(ts);
            }
            uptime_ms.map(|now_ms| present.points.ended_barriers(now_ms))
        })?;
        for owner in ended.unwrap_or_default() {
            let key = metadata::barrier_key(&owner);
            let there = self.read_metadata(peer, &key).await?;
            let record = TimedBarrier::decode(there.as_deref()).map_err(|error| damaged(&error))?;
            // Its owner may have renewed it.
            let has_ended = |now_ms| record.until_uptime_ms <= now_ms;
            if uptime_ms.is_some_and(has_ended) && self.remove(peer, key, there).await? {
                self.with_safe_points(peer, |present| present.points.remove_barrier(&owner))?;
            }
        }
        Ok(())
    }

    fn wanted_safe_points(&self, peer: &Rc<Peer>) -> Result<Option<Wanted>, Refusal> {
        let (retention, every) = (self.0.limits.retention, self.0.limits.collect_every());
        let last = ClusterClock::new(self, peer).with_oracle(|present| {
            let keeper = &present.keeper;
            (keeper.retained_from_ms(retention), keeper.uptime_ms(), present.oracle.last())
        });
        self.with_safe_points(peer, |present| {
            let points = &mut present.points;
            let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
            let txn = last.and_then(|(from_ms, uptime_ms, last)| {
                let wanted = points.wanted_txn_from(from_ms, uptime_ms, last)?;
                // Small steps would only cost writes, unless it stays there.
                let is_held = wanted < Timestamp::from_ms(from_ms);
                (is_held || wanted >= points.txn().plus_ms(ms(every))).then_some(wanted)
            });
            let zone = [Zone::Transactional.prefix()];
            let clean = present.clean.lowest(&zone, &Zone::Transactional.end());
            let gc = points.wanted_gc(clean);
            let new = system_records::SafePoints {
                txn: txn.unwrap_or(points.txn()),
                gc: gc.unwrap_or(points.gc()),
            };
            let is_progress = txn.is_some() || gc.is_some();
            is_progress.then(|| Wanted { txn, gc, record: present.record.clone(), new })
        })
    }

    /// The safe points, if this store still leads the system region.
    async fn report_safe_points(&self, peer: &Rc<Peer>) -> Result<SafePointsReport, Refusal> {
        self.load_safe_points(peer).await?;
        let now_ms = ClusterClock::new(self, peer).uptime_ms().unwrap_or_else(wall_ms);
        let report = self.with_safe_points(peer, |present| {
            let barriers = present.points.barriers().map(|(owner, barrier)| GcBarrier {
                owner: owner.to_owned(),
                ts: barrier.ts,
                ttl_ms: barrier.until_ms.saturating_sub(now_ms),
            });
            SafePointsReport {
                txn: present.points.txn(),
                gc: present.points.gc(),
                barriers: barriers.collect(),
            }
        })?;
        self.wait_until_readable(peer).await?;
        Ok(report)
    }
}

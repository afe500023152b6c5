//! Both safe points, on the core that leads the system region.
//!
//! The rules are in the crate `pinion-scheduler`. A safe point is durable before any store hears of
//! it: otherwise the next leader could begin below what stores have removed already.

use crate::coordinator::{Coordinator, SystemRegion, damaged, monotonic};
use crate::records::metadata;
use bytes::Bytes;
use futures_util::lock::Mutex;
use pinion_capnp::txn::{GcBarrier, HOLDERS_MAX, Holder, SafePointsReport};
use pinion_capnp_server::link::CleanReport;
use pinion_capnp_server::system_records::{self, OracleRecord, SystemRecord};
use pinion_scheduler::timeline::Timeline;
use pinion_scheduler::{CleanRanges, SafePoints};
use pinion_types::key::Zone;
use pinion_types::{Refusal, Timestamp};
use std::cell::{Cell, RefCell};
use std::time::Duration;

/// The next safe points, and the record that they replace.
struct SafePointUpdate {
    txn: Option<Timestamp>,
    gc: Option<Timestamp>,
    record: Option<Bytes>,
    new: system_records::SafePoints,
}

#[derive(Default)]
pub(crate) struct SafePointKeeper {
    loaded: RefCell<Option<LoadedSafePoints>>,
    /// Whether a call is raising the safe points.
    is_raising: Cell<bool>,
    /// Held while the records of barriers that have ended are removed.
    pub(super) removing: Mutex<()>,
}

/// The safe points after the records are read.
pub(super) struct LoadedSafePoints {
    pub(super) points: SafePoints,
    clean: CleanRanges,
    /// The stored timeline when they were read. `None` if no timestamp was issued before.
    timeline: Option<Timeline>,
    /// Their record, as it is stored.
    record: Option<Bytes>,
}

impl SafePointKeeper {
    pub(super) fn txn_and_gc(&self) -> Option<(Timestamp, Timestamp)> {
        self.loaded.borrow().as_ref().map(|it| (it.points.txn(), it.points.gc()))
    }

    pub(super) fn with_stored_timeline<T>(&self, look: impl FnOnce(&Timeline) -> T) -> Option<T> {
        self.loaded.borrow().as_ref()?.timeline.as_ref().map(look)
    }
}

impl<R: SystemRegion> Coordinator<R> {
    /// Takes a report of where no older transaction is left, and raises the safe points as far as
    /// they may rise.
    pub(crate) async fn take_clean_report(
        &self,
        report: CleanReport,
    ) -> Result<SafePointsReport, Refusal> {
        if let Some((store, clock)) = report.clock
            && (store == self.store() || self.transport().stores().is_listed(store))
        {
            self.carryover.clocks.borrow_mut().hear(store, clock, monotonic());
        }
        self.load_safe_points().await?;
        self.with_safe_points(|loaded| {
            for (start, end) in &report.ranges {
                loaded.clean.add(start, end, report.up_to);
            }
        })?;
        self.keep_time();
        if let Err(refusal) = self.raise_safe_points().await {
            // The disk may be full. What is durable still helps.
            log::debug!("the safe points stay for now: {refusal}");
        }
        if let Some(_alone) = self.safe_points.removing.try_lock()
            && let Err(refusal) = self.remove_ended_barriers().await
        {
            log::debug!("barriers that have ended stay for now: {refusal}");
        }
        self.report_safe_points().await
    }

    /// Reads the records, unless they are known in this term.
    pub(super) async fn load_safe_points(&self) -> Result<(), Refusal> {
        if self.safe_points.loaded.borrow().is_some() {
            return Ok(());
        }
        let record = self.region.read(&metadata::safe_points_key()).await?;
        let kept = system_records::SafePoints::decode(record.as_deref()).map_err(damaged)?;
        let points = SafePoints::new(kept.txn, kept.gc, self.read_barriers().await?);
        let bound = self.region.read(&metadata::timestamp_bound_key()).await?;
        let stored = OracleRecord::decode(bound.as_deref()).map_err(damaged)?;
        let timeline = bound.map(|_| stored.time.timeline);
        let mut there = self.safe_points.loaded.borrow_mut();
        // Another task may have been faster, and have raised them since.
        if there.is_none() {
            let clean = CleanRanges::default();
            *there = Some(LoadedSafePoints { points, clean, timeline, record });
        }
        Ok(())
    }

    /// Looks at the safe points of this term.
    pub(super) fn with_safe_points<T>(
        &self,
        look: impl FnOnce(&mut LoadedSafePoints) -> T,
    ) -> Result<T, Refusal> {
        let mut loaded = self.safe_points.loaded.borrow_mut();
        loaded.as_mut().map(look).ok_or_else(|| self.region.not_leader())
    }

    /// The oracle's time. `None` while nobody has asked it for a timestamp in this term.
    pub(super) fn oracle_ms(&self) -> Option<u64> {
        Some(self.oracle.loaded.borrow().as_ref()?.oracle.now_ms(monotonic()))
    }

    /// Raises the safe points as far as retention, barriers and clean ranges allow.
    async fn raise_safe_points(&self) -> Result<(), Refusal> {
        if self.safe_points.is_raising.replace(true) {
            return Ok(());
        }
        let raised = self.try_raise_safe_points().await;
        self.safe_points.is_raising.set(false);
        if raised.is_err() {
            // Another store may lead by now, or the outcome is unknown: read the records anew.
            *self.safe_points.loaded.borrow_mut() = None;
        }
        raised
    }

    async fn try_raise_safe_points(&self) -> Result<(), Refusal> {
        let Some(SafePointUpdate { txn, gc, record, new }) = self.wanted_safe_points()? else {
            return Ok(());
        };
        let bytes = new.encode_over(record.as_deref()).map_err(damaged)?;
        if !self.region.swap(metadata::safe_points_key(), record, Some(bytes.clone())).await? {
            return Err(self.region.not_leader());
        }
        self.with_oracle(|loaded| loaded.keeper.forget_before(new.gc, self.last_backup.get()));
        self.with_safe_points(|loaded| {
            loaded.record = Some(bytes);
            if let Some(ts) = txn {
                loaded.points.set_txn(ts);
            }
            if let Some(ts) = gc {
                loaded.points.set_gc(ts);
            }
        })
    }

    fn wanted_safe_points(&self) -> Result<Option<SafePointUpdate>, Refusal> {
        let (retention, every) =
            (self.region.limits().retention, self.region.limits().collect_every());
        let last = self.with_oracle(|loaded| {
            let keeper = &loaded.keeper;
            (keeper.retained_from_ms(retention), keeper.uptime(), loaded.oracle.last())
        });
        self.with_safe_points(|loaded| {
            let points = &mut loaded.points;
            let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
            let txn = last.and_then(|(from_ms, uptime, last)| {
                let wanted = points.wanted_txn(from_ms, uptime, last)?;
                // Small steps would only cost writes, unless it stays there.
                let is_held = wanted < Timestamp::from_ms(from_ms);
                (is_held || wanted >= points.txn().plus_ms(ms(every))).then_some(wanted)
            });
            let zone = [Zone::Transactional.prefix()];
            let clean = loaded.clean.lowest(&zone, &Zone::Transactional.end());
            let gc = points.wanted_gc(clean);
            let new = system_records::SafePoints {
                txn: txn.unwrap_or(points.txn()),
                gc: gc.unwrap_or(points.gc()),
            };
            let is_progress = txn.is_some() || gc.is_some();
            is_progress.then(|| SafePointUpdate { txn, gc, record: loaded.record.clone(), new })
        })
    }

    /// The safe points, if this store still leads the system region.
    pub(super) async fn report_safe_points(&self) -> Result<SafePointsReport, Refusal> {
        self.load_safe_points().await?;
        let now = self.uptime().unwrap_or_default();
        let report = self.with_safe_points(|loaded| {
            let barriers = loaded.points.barriers().map(|(owner, barrier)| GcBarrier {
                owner: owner.to_owned(),
                ts: barrier.ts,
                ttl_ms: barrier.until.ms().saturating_sub(now.ms()),
            });
            let holders = loaded.points.holders(now).into_iter().take(HOLDERS_MAX);
            let holder = |(user, holds, oldest_ts): (&str, _, _)| Holder {
                user: user.to_owned(),
                holds,
                oldest_ts,
            };
            SafePointsReport {
                txn: loaded.points.txn(),
                gc: loaded.points.gc(),
                barriers: barriers.collect(),
                holders: holders.map(holder).collect(),
            }
        })?;
        self.region.confirm().await?;
        Ok(report)
    }
}

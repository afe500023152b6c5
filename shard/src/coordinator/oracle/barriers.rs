//! The records of GC barriers: those of administrators, and the holds of users.

use crate::coordinator::{Coordinator, SystemRegion, damaged};
use crate::records::metadata;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pinion_capnp::txn::{BARRIERS_MAX, GcBarrier, SafePointsReport};
use pinion_capnp_server::system_records::{BarrierRecord, SystemRecord, TimedBarrier};
use pinion_scheduler::holds::{self, HOLDS_MAX};
use pinion_scheduler::safe_points::{Barrier, BarrierError};
use pinion_types::{Refusal, Uptime};
use std::time::Duration;

/// Bytes of all barriers' records at most.
const BARRIERS_BYTES_MAX: usize = 4 << 20;
/// Records whose removal is under way at most.
const REMOVALS_MAX: usize = 64;
/// The answer while the records change.
pub(super) const BUSY: Refusal = Refusal::ServerBusy { retry_after: Duration::from_millis(20) };

impl<R: SystemRegion> Coordinator<R> {
    /// Sets, renews or removes the barrier of an administrator.
    pub(crate) async fn set_barrier(
        &self,
        barrier: GcBarrier,
    ) -> Result<SafePointsReport, Refusal> {
        if holds::user_of(&barrier.owner).is_some() {
            return Err(Refusal::invalid("the name of a barrier cannot begin with U+10FFFF"));
        }
        // The oracle's uptime decides when a barrier ends.
        self.issue_timestamps(1).await?;
        if barrier.ttl_ms == 0 {
            self.remove_barrier(&barrier.owner, Uptime::MAX).await?;
        } else {
            let written = self.write_barrier(&barrier).await?;
            written.map_err(|error| Refusal::invalid(error.to_string()))?;
        }
        self.report_safe_points().await
    }

    /// Sets or renews a barrier, and makes it durable. The oracle must have begun.
    pub(super) async fn write_barrier(
        &self,
        barrier: &GcBarrier,
    ) -> Result<Result<(), BarrierError>, Refusal> {
        let owner = &barrier.owner;
        if self.with_safe_points(|it| it.points.check_room(owner, BARRIERS_MAX))?.is_err() {
            let _alone = self.safe_points.removing.lock().await;
            self.remove_ended_barriers().await?;
        }
        let key = metadata::barrier_key(owner);
        let there = self.region.read(&key).await?;
        let uptime = self.with_oracle(|loaded| loaded.keeper.uptime()).ok_or(BUSY)?;
        let until = uptime.plus(Duration::from_millis(barrier.ttl_ms));
        let held = Barrier { ts: barrier.ts, until };
        let earlier = self.with_safe_points(|loaded| {
            loaded.points.check_room(owner, BARRIERS_MAX)?;
            let earlier = loaded.points.barrier(owner);
            // From here on the safe points do not pass it, durable or not.
            loaded.points.set_barrier(owner, held).map(|()| earlier)
        })?;
        let earlier = match earlier {
            Ok(earlier) => earlier,
            Err(error) => return Ok(Err(error)),
        };
        let new = BarrierRecord { ts: held.ts, until_ms: until.ms() };
        let new = TimedBarrier { barrier: new, until };
        let written = match new.encode_over(there.as_deref()) {
            Ok(new) => self.region.swap(key, there, Some(new)).await,
            Err(error) => Err(damaged(error)),
        };
        if written != Ok(true) {
            self.with_safe_points(|loaded| match earlier {
                // A concurrent call has set the barrier since.
                _ if loaded.points.barrier(owner) != Some(held) => {}
                Some(earlier) => drop(loaded.points.set_barrier(owner, earlier)),
                None => drop(loaded.points.remove_barrier(owner)),
            })?;
            written?;
            return Err(BUSY);
        }
        // The records may have been read anew meanwhile, without the new one.
        self.load_safe_points().await?;
        self.with_safe_points(|loaded| loaded.points.set_barrier(owner, held))
    }

    /// Removes a barrier, unless it ends after this uptime.
    pub(super) async fn remove_barrier(&self, owner: &str, by: Uptime) -> Result<(), Refusal> {
        let key = metadata::barrier_key(owner);
        let there = self.region.read(&key).await?;
        if TimedBarrier::decode(there.as_deref()).is_ok_and(|it| it.until > by) {
            return Ok(());
        }
        if there.is_some() && !self.region.swap(key, there, None).await? {
            return Err(BUSY);
        }
        self.with_safe_points(|loaded| {
            // Its owner may have begun to renew it meanwhile.
            if loaded.points.barrier(owner).is_some_and(|it| it.until <= by) {
                loaded.points.remove_barrier(owner);
            }
        })
    }

    /// Removes the barriers that have ended. The caller has the lock `removing`.
    pub(super) async fn remove_ended_barriers(&self) -> Result<(), Refusal> {
        let Some(now) = self.with_oracle(|loaded| loaded.keeper.uptime()) else {
            return Ok(());
        };
        let ended = self.with_safe_points(|loaded| loaded.points.ended_barriers(now))?;
        let removals = stream::iter(&ended).map(|owner| self.remove_barrier(owner, now));
        removals.buffered(REMOVALS_MAX).try_collect().await
    }

    pub(super) async fn read_barriers(&self) -> Result<Vec<(String, Barrier)>, Refusal> {
        let range = metadata::barriers_range();
        let scanned = self.region.scan(range, BARRIERS_MAX + HOLDS_MAX, BARRIERS_BYTES_MAX).await?;
        let barrier = |(key, value): (&[u8], &[u8])| {
            let owner = metadata::owner_of_barrier(key)
                .ok_or_else(|| Refusal::Internal("a key of no barrier".into()))?;
            let record = TimedBarrier::decode(Some(value)).map_err(damaged)?;
            Ok((owner, Barrier { ts: record.barrier.ts, until: record.until }))
        };
        scanned.pairs.iter().map(barrier).collect()
    }
}

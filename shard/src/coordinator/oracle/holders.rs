//! How far garbage collection is behind, and who holds it, for metrics and `cluster status`.

use crate::coordinator::{Coordinator, SystemRegion};
use pinion_capnp::admin::GcHolder;
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::{Refusal, Timestamp};
use std::time::Duration;

impl<R: SystemRegion> Coordinator<R> {
    /// Serves `Admin.gcHolders`.
    pub(crate) async fn list_gc_holders(&self) -> Result<Vec<GcHolder>, Refusal> {
        self.load_safe_points().await?;
        self.region.confirm().await?;
        Ok(self.gc_holders())
    }

    /// The oldest barriers and users with holds, the oldest first.
    pub(crate) fn gc_holders(&self) -> Vec<GcHolder> {
        let uptime = self.uptime().unwrap_or_default();
        let holders = self.with_safe_points(|loaded| {
            let barriers = loaded.points.barriers().filter(|(_, it)| it.until > uptime);
            let barriers = barriers.map(|(owner, barrier)| (barrier.ts, "barrier", owner));
            let users = loaded.points.holders(uptime).into_iter();
            let users = users.map(|(user, _, oldest_ts)| (oldest_ts, "snapshot", user));
            let mut all: Vec<_> = barriers.chain(users).collect();
            all.cold_sort();
            let oldest = all.into_iter().take(GcHolder::COUNT_MAX);
            oldest.map(|(ts, kind, owner)| self.gc_holder(ts, kind, owner)).collect()
        });
        holders.unwrap_or_default()
    }

    fn gc_holder(&self, ts: Timestamp, kind: &str, owner: &str) -> GcHolder {
        let mut holder = GcHolder::default();
        kind.clone_into(&mut holder.kind);
        owner.clone_into(&mut holder.owner);
        holder.age = self.age_of(ts);
        holder.is_long = holder.age / 2 > self.region.limits().retention;
        holder
    }

    /// The age of the GC safe point. It stands still in an idle cluster, so its age counts as 0
    /// once it has passed the last timestamp.
    pub(crate) fn safe_point_age(&self) -> Duration {
        let last = self.with_oracle(|loaded| loaded.oracle.last());
        match self.safe_points.txn_and_gc().zip(last) {
            Some(((_, gc), last)) if Timestamp::ZERO < gc && gc <= last => self.age_of(gc),
            _ => Duration::ZERO,
        }
    }

    /// The uptime since a timestamp was issued, which is what the retention counts.
    fn age_of(&self, ts: Timestamp) -> Duration {
        self.with_timeline(|timeline| timeline.uptime_since(ts.physical_ms())).unwrap_or_default()
    }
}

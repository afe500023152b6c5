//! The GC barrier that keeps a backup's timestamp readable.
//!
//! A backup is right even if its barrier ends too early: stores refuse reads whose versions they
//! may have removed, and the backup fails then.

use crate::progress::Observer;
use crate::retry::patiently;
use crate::{BackupId, Error, Event};
use pinion_client::{Cluster, GcBarrier, Refusal, Timestamp};
use std::convert::Infallible;
use std::time::Duration;

const RENEW_EVERY_MAX: Duration = Duration::from_secs(30);

pub(super) struct Barrier<'a> {
    cluster: &'a Cluster,
    held: GcBarrier,
}

impl<'a> Barrier<'a> {
    /// Holds the present time.
    pub(super) async fn new(cluster: &'a Cluster, hold: Duration) -> Result<Self, Error> {
        let set = async || {
            let barrier = Self::at(cluster, cluster.timestamp().await?, hold);
            barrier.renew().await.map(|()| barrier)
        };
        match set().await {
            Ok(barrier) => Ok(barrier),
            // With a short retention, the timestamp may have become too old meanwhile.
            Err(_) => Ok(set().await?),
        }
    }

    /// Takes over the barrier of an interrupted backup. `None` if it has ended.
    pub(super) async fn resume(
        cluster: &'a Cluster,
        timestamp: Timestamp,
        hold: Duration,
    ) -> Result<Option<Self>, Error> {
        let barrier = Self::at(cluster, timestamp, hold);
        let there = patiently(async || cluster.safe_points().await).await?.barriers;
        if !there.iter().any(|it| it.owner == barrier.held.owner && it.ttl_ms > 0) {
            return Ok(None);
        }
        match barrier.renew().await {
            Ok(()) => Ok(Some(barrier)),
            Err(pinion_client::Error::Refused(Refusal::InvalidArgument(_))) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    fn at(cluster: &'a Cluster, ts: Timestamp, hold: Duration) -> Self {
        let ttl_ms = u64::try_from(hold.as_millis()).unwrap_or(u64::MAX);
        Self {
            cluster,
            held: GcBarrier { owner: format!("backup-{}", BackupId::at(ts)), ts, ttl_ms },
        }
    }

    pub(super) fn timestamp(&self) -> Timestamp {
        self.held.ts
    }

    /// Renews the barrier until this future is dropped.
    pub(super) async fn keep(&self) -> Infallible {
        let every = RENEW_EVERY_MAX.min(Duration::from_millis(self.held.ttl_ms / 4));
        loop {
            pinion_runtime::sleep(every).await;
            // The next round may succeed in time.
            drop(self.renew().await);
        }
    }

    pub(super) async fn release(&self, observer: Observer<'_>) {
        let ended = GcBarrier { ttl_ms: 0, ..self.held.clone() };
        if let Err(error) = self.cluster.set_gc_barrier(ended).await {
            let owner = &self.held.owner;
            observer(Event::Notice(format!("the hold {owner} stays until it expires: {error}")));
        }
    }

    async fn renew(&self) -> Result<(), pinion_client::Error> {
        patiently(async || self.cluster.set_gc_barrier(self.held.clone()).await).await.map(drop)
    }
}

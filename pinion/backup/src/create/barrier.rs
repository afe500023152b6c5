//! The GC barrier that keeps a backup's timestamp readable.
//!
//! A backup is right even if its barrier ends too early: stores refuse reads whose versions they
//! may have removed, and the backup fails then.
//!
//! Its renewals also show that the command still runs.

use crate::format::manifest::Start;
use crate::progress::Observer;
use crate::retry::patiently;
use crate::{Error, Event};
use pinion_client::{Cluster, GcBarrier, Refusal, Timestamp};
use std::convert::Infallible;
use std::time::Duration;

/// A barrier is renewed at least so often.
pub(super) const RENEW_EVERY_MS: u64 = 1000;
/// The same for the backups whose start does not say.
const EARLIER_RENEW_EVERY_MS: u64 = 30_000;
/// A command whose renewal is so late counts as interrupted.
const LATE_MS: u64 = 4000;
const LOOK_EVERY_MS: u64 = 100;

/// What has become of the command that began an unfinished backup.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Owner {
    Running,
    Interrupted,
    /// Its barrier has ended.
    Gone,
}

pub(super) struct Barrier<'a> {
    cluster: &'a Cluster,
    held: GcBarrier,
}

impl<'a> Barrier<'a> {
    /// Holds the timestamp of a backup that begins.
    pub(super) async fn new(
        cluster: &'a Cluster,
        start: &Start,
        hold: Duration,
    ) -> Result<Self, Error> {
        let barrier = Self::of(cluster, start, hold);
        barrier.renew().await?;
        Ok(barrier)
    }

    /// Watches the barrier of an unfinished backup until it is renewed, or until that is overdue.
    pub(super) async fn owner(cluster: &'a Cluster, start: &Start) -> Result<Owner, Error> {
        let barrier = Self::of(cluster, start, Duration::ZERO);
        let mut left_ms = barrier.left_ms().await?;
        let every_ms = start.renew_every_ms.unwrap_or(u64::MAX).min(EARLIER_RENEW_EVERY_MS);
        // A command renews a short barrier after a quarter of its time.
        let watch_ms = (every_ms + LATE_MS).min(left_ms / 2);
        // It counts looks and not time: while the cluster does not answer, nobody can renew.
        for _ in 0..watch_ms.div_ceil(LOOK_EVERY_MS) {
            pinion_runtime::sleep(Duration::from_millis(LOOK_EVERY_MS)).await;
            match barrier.left_ms().await? {
                0 => return Ok(Owner::Gone),
                now_ms if now_ms > left_ms => return Ok(Owner::Running),
                now_ms => left_ms = now_ms,
            }
        }
        Ok(if left_ms == 0 { Owner::Gone } else { Owner::Interrupted })
    }

    /// How long the cluster still keeps it; 0 if it has ended.
    async fn left_ms(&self) -> Result<u64, Error> {
        let all = patiently(async || self.cluster.safe_points().await).await?.barriers;
        Ok(all.iter().find(|it| it.owner == self.held.owner).map_or(0, |it| it.ttl_ms))
    }

    /// Takes over the barrier of an interrupted backup. `None` if it has ended.
    pub(super) async fn resume(
        cluster: &'a Cluster,
        start: &Start,
        hold: Duration,
    ) -> Result<Option<Self>, Error> {
        let barrier = Self::of(cluster, start, hold);
        if barrier.left_ms().await? == 0 {
            return Ok(None);
        }
        match barrier.renew().await {
            Ok(()) => Ok(Some(barrier)),
            Err(pinion_client::Error::Refused(Refusal::InvalidArgument(_))) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    fn of(cluster: &'a Cluster, start: &Start, hold: Duration) -> Self {
        let ttl_ms = u64::try_from(hold.as_millis()).unwrap_or(u64::MAX);
        let owner = format!("backup-{}", start.id);
        Self { cluster, held: GcBarrier { owner, ts: Timestamp(start.timestamp), ttl_ms } }
    }

    /// Renews the barrier until this future is dropped.
    pub(super) async fn keep(&self) -> Infallible {
        let every = Duration::from_millis(RENEW_EVERY_MS.min(self.held.ttl_ms / 4));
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

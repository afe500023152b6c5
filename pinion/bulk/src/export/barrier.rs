//! The GC barrier that keeps an export's snapshot readable beyond the retention. A user with
//! prefixes can set no barrier, and takes a hold, which the cluster's `hold_max` limits.
//!
//! An export is right without it: stores refuse a snapshot whose versions may be gone. So a
//! cluster that takes no barrier, because its disks are full for example, only causes a warning.

use futures_util::future::{Either, select};
use pinion_client::{Cluster, Error, GcBarrier, Snapshot, SnapshotHold};
use pinion_console::failure::warn;
use pinion_runtime::{random_u64, sleep};
use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

/// How long the barrier outlives an export that was killed.
const TTL_MS: u64 = 10 * 60 * 1000;
const RENEW_EVERY: Duration = Duration::from_secs(30);

/// A barrier at one timestamp, with a name of its own.
pub(super) struct Barrier<'a> {
    client: &'a Cluster,
    owner: String,
    snapshot: &'a Snapshot,
    is_set: Cell<bool>,
    hold: Cell<Option<SnapshotHold>>,
}

impl<'a> Barrier<'a> {
    pub(super) fn new(client: &'a Cluster, snapshot: &'a Snapshot) -> Self {
        let owner = format!("export-{:016x}", random_u64());
        Self { client, owner, snapshot, is_set: false.into(), hold: None.into() }
    }

    /// Sets the barrier, and renews it while `work` runs.
    pub(super) async fn hold<T>(&self, work: impl Future<Output = T>) -> T {
        // A call that is cancelled may still set the barrier.
        self.is_set.set(true);
        if let Err(error) = self.set(TTL_MS).await {
            self.is_set.set(false);
            if matches!(error, Error::Denied(_)) {
                match self.snapshot.hold().await {
                    Ok(hold) => self.hold.set(Some(hold)),
                    Err(error) => warn(format_args!("warning: the snapshot is not held: {error}")),
                }
                return work.await;
            }
            warn(format_args!("warning: no GC barrier keeps the snapshot: {error}"));
        }
        let renew = async {
            loop {
                sleep(RENEW_EVERY).await;
                // After a failure, many more tries follow before the barrier expires.
                if self.set(TTL_MS).await.is_ok() {
                    self.is_set.set(true);
                }
            }
        };
        match select(pin!(work), pin!(renew)).await {
            Either::Left((result, _)) | Either::Right((result, _)) => result,
        }
    }

    pub(super) async fn release(self) {
        if let Some(hold) = self.hold.take() {
            // After an error, it soon ends by itself.
            drop(hold.release().await);
        }
        if self.is_set.get() && self.set(0).await.is_err() {
            let (owner, minutes) = (self.owner, TTL_MS / 60_000);
            warn(format_args!("warning: the GC barrier {owner} stays for up to {minutes} minutes"));
        }
    }

    async fn set(&self, ttl_ms: u64) -> Result<(), Error> {
        let barrier = GcBarrier { owner: self.owner.clone(), ts: self.snapshot.read_ts(), ttl_ms };
        self.client.set_gc_barrier(barrier).await.map(drop)
    }
}

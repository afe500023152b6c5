//! Stopping a core without disturbing its callers. Other stores take over leadership. Calls in
//! progress are completed. Later callers learn that the store is stopping and that nothing was done
//! for them.
//!
//! A write in progress needs messages from other stores. They may arrive at any core, and may need
//! a new connection. So every core listens until no core has a call in progress.

use crate::core::shutdown::Phase;
use crate::error::ShardError;
use crate::lifecycle::Shard;
use crate::repair::log_positions;
use futures_util::future::{LocalBoxFuture, join};
use pinion_runtime::time::timeout;
use std::time::Duration;

/// The drain ends this long after the stop began, at the latest. Some calls may wait for a quorum
/// that does not exist. [`LINGER`] and the closing of connections and of the log must fit into the
/// rest of the five seconds after which the program ends.
const DRAIN_MAX: Duration = Duration::from_secs(4);
/// How long to answer calls after the drain. They were sent before their callers knew of the stop,
/// and without an answer a caller cannot know what has become of its write.
const LINGER: Duration = Duration::from_millis(400);
/// The last check of the files ends this long after the stop began, unless it finds a loss. It
/// gets the shorter time even after a long drain.
const CHECKED_WITHIN: Duration = Duration::from_secs(2);
const CHECK_TIME_MIN: Duration = Duration::from_millis(100);
impl Shard {
    /// Stops this core. It transfers leadership to other stores, accepts no more calls, completes
    /// those in progress, and makes its log durable. Takes at most five seconds, and the time to
    /// close the log. The cores of a store wait for each other, so stop them all at once.
    ///
    /// # Errors
    /// If the log has failed, or files are gone and cannot be restored.
    pub fn stop(&self) -> LocalBoxFuture<'_, Result<(), ShardError>> {
        Box::pin(self.stop_core())
    }

    async fn stop_core(&self) -> Result<(), ShardError> {
        let begun = pinion_runtime::now();
        self.core.shutdown().enter(Phase::Ending);
        self.core.transport().stop_probes();
        self.cluster.hand_over_all().await;
        self.frontend.gateway().close().await;
        self.core.shutdown().enter(Phase::Draining);
        timeout(
            DRAIN_MAX.saturating_sub(begun.elapsed()),
            self.frontend.calls().until_all_cores_drained(),
        )
        .await;
        close_connections(self).await;
        let kept = self.core.repair().files().look_once_more(look_time(begun)).await;
        self.core.shutdown().enter(Phase::Stopping);
        let closed = self.core.engine().close().await;
        self.core.shutdown().enter(Phase::Stopped);
        Ok(kept.and(closed)?)
    }
}

async fn close_connections(shard: &Shard) {
    shard.core.shutdown().enter(Phase::Closing);
    join(pinion_runtime::sleep(LINGER), log_positions::save_at_stop(&shard.repairer, LINGER)).await;
    if let calls @ 1.. = shard.core.admission().calls() {
        log::warn!("core {} stops with {calls} calls in progress", shard.core.id());
    }
    // A client that has not called meanwhile knows nothing of the stop yet.
    if let Some(pool) = shard.frontend.connections().pool() {
        pool.close().await;
    }
}

fn look_time(begun: pinion_runtime::Instant) -> Duration {
    CHECKED_WITHIN.saturating_sub(begun.elapsed()).max(CHECK_TIME_MIN)
}

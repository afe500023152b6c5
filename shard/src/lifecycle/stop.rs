//! Stopping a core without disturbing its callers. Other stores take over leadership. Calls in
//! progress are completed. Later callers learn that the store is stopping and that nothing was done
//! for them.

use crate::core::Shard;
use crate::error::ShardError;
use futures_util::future::LocalBoxFuture;
use std::time::Duration;

/// How long to wait for the calls in progress. Some of them may wait for a quorum that does not
/// exist.
const DRAIN_MAX: Duration = Duration::from_secs(2);
/// How long to answer calls after that. They were sent before their callers knew of the stop, and
/// without an answer a caller cannot know what has become of its write.
const LINGER: Duration = Duration::from_millis(400);
const LOOK_EVERY: Duration = Duration::from_millis(1);

impl Shard {
    /// Stops this core. It transfers leadership to other stores, accepts no more calls, completes
    /// those in progress, and makes its log durable. Takes at most five seconds, and the time to
    /// close the log.
    pub fn stop(&self) -> LocalBoxFuture<'_, Result<(), ShardError>> {
        Box::pin(self.stop_core())
    }

    async fn stop_core(&self) -> Result<(), ShardError> {
        self.0.ending.set(true);
        self.hand_over_all().await;
        self.drain().await;
        self.0.stopping.set(true);
        Ok(self.0.engine.close().await?)
    }

    /// Waits until the core accepts no more calls and connections. Only one task may wait.
    pub(crate) async fn until_draining(&self) {
        self.0.drains.wait().await;
    }

    /// Stops accepting calls, and waits until those in progress are completed.
    async fn drain(&self) {
        self.0.draining.set(true);
        self.0.drains.ring();
        let begun = pinion_runtime::now();
        let under_way = || self.0.admission.calls() + self.0.calls_of_others.calls();
        while under_way() > 0 && begun.elapsed() < DRAIN_MAX && !self.has_failed() {
            pinion_runtime::sleep(LOOK_EVERY).await;
        }
        pinion_runtime::sleep(LINGER).await;
        // A client that has not called meanwhile knows nothing of the stop yet.
        if let Some(pool) = self.0.metrics.connections() {
            pool.close().await;
        }
    }
}

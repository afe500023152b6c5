//! Waits for the calls in progress when a store stops.

use crate::frontend::calls::Calls;
use std::time::Duration;

const LOOK_EVERY: Duration = Duration::from_millis(1);

impl Calls {
    /// Waits until all cores accept no more calls and have none in progress, or have failed.
    pub(crate) async fn until_all_cores_drained(&self) {
        for core in self.core.other_cores() {
            // A core that does not answer has stopped.
            let _ = self
                .core
                .call_at_once(core, async |calls: Calls| calls.until_drained().await)
                .await;
        }
        self.until_drained().await;
    }

    /// Waits until this core accepts no more calls and has none in progress, or has failed.
    async fn until_drained(&self) {
        let others = || self.of_others.taken() + self.reads.cold_gets().calls();
        let has_calls = || self.core.admission().calls() + others() > 0;
        while (!self.core.shutdown().is_draining() || has_calls()) && !self.core.has_failed() {
            pinion_runtime::sleep(LOOK_EVERY).await;
        }
    }
}

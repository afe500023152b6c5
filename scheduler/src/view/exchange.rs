//! The answer to a heartbeat.
//!
//! Steps travel in answers, and their results in heartbeats. So the scheduler asks the stores that
//! take part in an operator to hurry: for a moment they report many times a second.

use super::{ClusterView, Condition, HeartbeatReply, NextReport};
use pinion_types::StoreId;
use std::time::Duration;

/// How long a store hurries. It may hear of that only with its next regular heartbeat.
const HURRY_FOR: Duration = Duration::from_millis(1500);

impl ClusterView {
    /// The answer to a store's heartbeat.
    pub fn reply_for(
        &self,
        store: StoreId,
        next_report: NextReport,
        now: Duration,
    ) -> HeartbeatReply {
        HeartbeatReply {
            next_report,
            steps: self.steps_for(store),
            slow_call_after: self.settings.slow_call_after,
            is_hurried: self.stores.get(&store).is_some_and(|there| now < there.hurries_until),
            policy: self.split_policy(store),
            down: self
                .stores
                .keys()
                .copied()
                .filter(|id| self.stores[id].condition == Condition::Down)
                .collect(),
        }
    }

    /// Asks a store to report often for a moment, because steps or their results are expected.
    pub(crate) fn hurry(&mut self, store: StoreId, now: Duration) {
        if let Some(store) = self.stores.get_mut(&store) {
            store.hurries_until = now + HURRY_FOR;
        }
    }
}

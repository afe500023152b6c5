//! A heartbeat and its answer, each with what later versions have added.
//!
//! Steps travel in answers, and their results in heartbeats. So the scheduler asks the stores that
//! take part in an operator to hurry: for a moment they report many times a second.

use super::{ClusterView, Condition, Heartbeat, HeartbeatReply, NextReport};
use crate::load::{LoadReport, SplitPolicy};
use pinion_types::StoreId;
use std::time::Duration;

/// How long a store hurries. It may hear of that only with its next regular heartbeat.
const HURRY_FOR: Duration = Duration::from_millis(1500);

/// All that a store tells the scheduler.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoreReport {
    /// The part that stores of all versions send.
    pub heartbeat: Heartbeat,
    /// The store's load, if it was measured since the last report.
    pub load: Option<LoadReport>,
}

impl From<Heartbeat> for StoreReport {
    fn from(heartbeat: Heartbeat) -> Self {
        Self { heartbeat, ..Self::default() }
    }
}

/// All that the scheduler answers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Directions {
    /// The part that schedulers of all versions send.
    pub reply: HeartbeatReply,
    /// Whether the store should report again soon.
    pub is_hurried: bool,
    /// Which regions the store may split by load.
    pub policy: SplitPolicy,
    /// The stores that are down.
    pub down: Vec<StoreId>,
}

impl From<HeartbeatReply> for Directions {
    fn from(reply: HeartbeatReply) -> Self {
        Self { reply, is_hurried: false, policy: SplitPolicy::default(), down: Vec::new() }
    }
}

impl ClusterView {
    /// The answer to a store's report.
    pub fn directions_for(
        &self,
        store: StoreId,
        next_report: NextReport,
        now: Duration,
    ) -> Directions {
        let (steps, slow_call_after) = (self.steps_for(store), self.settings.slow_call_after);
        Directions {
            reply: HeartbeatReply { next_report, steps, slow_call_after },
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

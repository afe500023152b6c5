//! The work that each store does for the coordinator.
//!
//! - `heartbeat`, `placement`: reports to the scheduler, and executes its steps;
//! - `dry_run`: checks a change without making it;
//! - `addresses`: keeps this store in the list of stores, and learns of the others;
//! - `garbage`: removes the versions below the safe point;
//! - `quotas`: frees the space of deleted data under exceeded quotas.

mod addresses;
mod dry_run;
mod garbage;
mod heartbeat;
pub(crate) mod placement;
pub(crate) mod quotas;

use crate::cluster::ClusterState;
use crate::core::Core;
use crate::proposals::Proposer;
use crate::reads::Reads;
use crate::region_changes::RegionChanges;
use placement::PlacementState;
use std::ops::Deref;
use std::rc::Rc;

/// A handle to a core's reports to the scheduler, and to the work that it gets in return.
#[derive(Clone)]
pub(crate) struct ClusterAgent(Rc<Inner>);

pub(crate) struct Inner {
    core: Core,
    reads: Reads,
    proposer: Proposer,
    cluster: ClusterState,
    changes: RegionChanges,
    placement: PlacementState,
}

impl Deref for ClusterAgent {
    type Target = Inner;

    #[inline]
    fn deref(&self) -> &Inner {
        &self.0
    }
}

impl ClusterAgent {
    pub(crate) fn new(
        core: &Core,
        reads: &Reads,
        proposer: &Proposer,
        cluster: &ClusterState,
        changes: &RegionChanges,
    ) -> Self {
        Self(Rc::new(Inner {
            core: core.clone(),
            reads: reads.clone(),
            proposer: proposer.clone(),
            cluster: cluster.clone(),
            changes: changes.clone(),
            placement: PlacementState::default(),
        }))
    }
}

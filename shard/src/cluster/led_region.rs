//! The system region while this core leads it. `coordinator_host` serves the coordinator from it.

use crate::cluster::ClusterState;
use crate::coordinator::Coordinator;
use crate::replica::Peer;
use futures_util::future::LocalBoxFuture;
use pinion_capnp_server::link::{Merge, MergeFate, MergeStepKind};
use pinion_types::key::Zone;
use pinion_types::{Refusal, StoreId, Term};
use std::rc::{Rc, Weak};

pub(crate) struct LedRegion {
    pub(super) cluster: ClusterState,
    pub(super) peer: Rc<Peer>,
    pub(super) term: Term,
}

/// Executes the steps of the merges that the coordinator has planned.
pub(crate) trait MergeParticipant {
    /// Asks a store, which may be this one, for a step.
    fn ask(
        self: Rc<Self>,
        store: StoreId,
        kind: MergeStepKind,
        merge: &Merge,
    ) -> LocalBoxFuture<'_, Result<MergeFate, Refusal>>;
}

impl ClusterState {
    pub(crate) fn set_merge_participant(&self, participant: Weak<dyn MergeParticipant>) {
        self.merge_participant.get_or_init(|| participant);
    }

    /// This core's peer of the system region, if it is the leader.
    pub(crate) fn system_leader(&self) -> Option<Rc<Peer>> {
        let region = self.core.router().find(&[Zone::System.prefix()])?.region.id;
        self.core.peer(region).filter(|peer| peer.is_leader() && !peer.is_gone())
    }

    /// The coordinator of the term in which `peer` leads the system region.
    pub(crate) fn coordinator(&self, peer: Rc<Peer>) -> Rc<Coordinator<LedRegion>> {
        self.coordinator.get().unwrap_or_else(|| {
            self.core.regions().roster().role_changed.notify();
            self.coordinator.begin(LedRegion { cluster: self.clone(), term: peer.term(), peer })
        })
    }
}

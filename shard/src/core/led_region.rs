//! The system region while this core leads it. `system/region.rs` serves the coordinator from it.

use crate::coordinator::Coordinator;
use crate::core::Shard;
use crate::replica::Peer;
use pinion_types::Term;
use pinion_types::key::Zone;
use std::rc::Rc;

pub(crate) struct LedRegion {
    pub(crate) shard: Shard,
    pub(crate) peer: Rc<Peer>,
    pub(crate) term: Term,
}

impl Shard {
    /// This core's peer of the system region, if it is the leader.
    pub(crate) fn system_leader(&self) -> Option<Rc<Peer>> {
        let region = self.router().find(&[Zone::System.prefix()])?.region.id;
        self.peer(region).filter(|peer| peer.is_leader() && !peer.is_gone())
    }

    /// The coordinator of the term in which `peer` leads the system region.
    pub(crate) fn coordinator(&self, peer: Rc<Peer>) -> Rc<Coordinator<LedRegion>> {
        self.0.coordinator.get().unwrap_or_else(|| {
            self.0.regions.roster().role_changed.notify();
            self.0.coordinator.begin(LedRegion { shard: self.clone(), term: peer.term(), peer })
        })
    }
}

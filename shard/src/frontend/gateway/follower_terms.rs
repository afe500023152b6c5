//! The terms that a follower adds to the gets that it forwards.
//!
//! They are the answers to the question that the leader's next round of quorum reads would ask. If
//! the follower and the leader make a quorum, the gets need no round.

use crate::cluster::hibernating_leaders::is_in_term;
use crate::core::Core;
use pinion_capnp::raw::RegionOperations;
use pinion_types::{PeerId, RegionId, StoreId, Term};

/// The terms for a batch of gets that goes to the store `to`. Call it after the last get has joined
/// the batch: an earlier term proves nothing about that get.
///
/// The peers of other cores are left out, so that the batch waits for no core.
pub(super) fn of_gets(
    core: &Core,
    gets: &RegionOperations,
    to: StoreId,
) -> Vec<(RegionId, PeerId, Term)> {
    if !core.regions().roster().has_quorum_reads() || to == core.store() {
        return Vec::new();
    }
    let mut regions: Vec<_> = gets.contexts().iter().map(|context| context.region).collect();
    regions.sort_unstable();
    regions.dedup();
    let mut terms = Vec::with_capacity(regions.len());
    terms.extend(regions.into_iter().filter_map(|region| {
        let peer = core.peer(region)?;
        let leader = peer.region().peer_on(to)?.id;
        let term = (region, peer.peer().id, peer.term());
        (peer.has_quorum_with(leader) && is_in_term(core, term)).then_some(term)
    }));
    terms
}

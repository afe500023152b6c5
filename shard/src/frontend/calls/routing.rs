//! Finds the peer that serves a call, and says when a call must be routed again.

use crate::core::{Core, checks};
use crate::replica::Peer;
use pinion_capnp::Context;
use pinion_types::{Refusal, RegionId};
use std::rc::Rc;
use std::time::Duration;

/// The most attempts to find a region that is moving to another core. After that the caller is told
/// that the store is busy.
pub(crate) const ROUTE_ATTEMPTS_MAX: usize = 200;

/// How long a call waits before it looks for its region again.
pub(crate) const ROUTE_WAIT: Duration = Duration::from_millis(5);

/// This core's peer of a region, if it may execute a call with this context now.
pub(crate) fn serving_peer(core: &Core, context: &Context) -> Option<Rc<Peer>> {
    core.peer(context.region).filter(|peer| {
        peer.serves()
            && !core.has_failed()
            && checks::context(peer, core.store(), Some(context)).is_ok()
    })
}

/// The same for the region of a stored key. The caller must still check the peer's range.
pub(crate) fn serving_peer_of(core: &Core, stored_key: &[u8]) -> Option<Rc<Peer>> {
    let region = core.router().find(stored_key)?.region.id;
    serving_peer(core, &Context { region, ..Context::default() })
}

/// Why a call has changed nothing, and may succeed if it is routed again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub(crate) enum Reroute {
    /// The region has another range.
    Range,
    /// The region has left this core or store.
    Region,
    /// The region has another leader or term.
    Leader,
    /// The store is not the one that was meant, or is stopping. Only another store can help.
    Store,
}

impl Reroute {
    /// `None` if routing cannot help the refused call.
    pub(crate) fn of(refusal: &Refusal) -> Option<Self> {
        match refusal {
            Refusal::KeyNotInRegion { .. } | Refusal::EpochNotMatch { .. } => Some(Self::Range),
            Refusal::RegionNotFound(_) | Refusal::NoRegionForKey => Some(Self::Region),
            Refusal::NotLeader { .. } | Refusal::CutOff | Refusal::StaleCommand => {
                Some(Self::Leader)
            }
            Refusal::StoreNotMatch { .. }
            | Refusal::ClusterNotMatch { .. }
            | Refusal::ShuttingDown => Some(Self::Store),
            _ => None,
        }
    }
}

/// Whether a call has changed nothing, because its keys have another region, core or leader now.
pub(crate) fn has_moved(refusal: &Refusal) -> bool {
    Reroute::of(refusal).is_some_and(|why| why != Reroute::Store)
}

/// The same, if the reason is that the region has left this core or is unsettled.
pub(crate) fn has_met_change(core: &Core, region: RegionId, refusal: &Refusal) -> bool {
    has_moved(refusal) && core.peer(region).is_none_or(|peer| is_unsettled(&peer))
}

/// Whether the peer is changing cores or merging. Calls wait, and then look for their region again.
pub(crate) fn is_unsettled(peer: &Peer) -> bool {
    peer.is_leaving() || (peer.is_merging() && peer.is_leader())
}

/// Fails if it is no use to wait for a region that has left its core. A move or a removal does not
/// end while the disk hangs, and a caller who is told to come back would never ask another store.
pub(crate) fn check_may_settle(core: &Core, region: RegionId) -> Result<(), Refusal> {
    if core.transport().reachability().is_withdrawn() {
        return Err(Refusal::RegionNotFound(region));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_call_that_may_be_done_is_routed_again() {
        let unknown = [Refusal::TimedOut, Refusal::Undetermined, Refusal::Internal(String::new())];
        assert!(unknown.iter().all(|it| it.may_be_done() && Reroute::of(it).is_none()));
    }
}

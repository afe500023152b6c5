//! What calls of every interface need: admission, and the bounds of a search for their region.

use crate::core::Shard;
use crate::core::admission::Admitted;
use crate::core::checks;
use crate::replica::Peer;
use pinion_capnp::Context;
use pinion_capnp::server::AnswerRoom;
use pinion_types::{Refusal, RegionId};
use std::rc::Rc;
use std::time::Duration;

pub(super) use crate::core::propose::RETRY_AFTER;

/// The most attempts to find a region that is moving to another core. After that the caller is told
/// that the store is busy.
pub(super) const ROUTE_ATTEMPTS_MAX: usize = 200;
/// How long a call waits before it looks for its region again.
pub(super) const ROUTE_WAIT: Duration = Duration::from_millis(5);

impl Shard {
    /// Admits a call of this size, if the core is not stopping and has memory for it. The memory is
    /// free again when the returned value is dropped.
    pub(super) fn admit(&self, bytes: usize) -> Result<Admitted, Refusal> {
        if self.0.shutdown.is_draining() {
            return Err(Refusal::ShuttingDown);
        }
        self.0.admission.admit(bytes).ok_or(Refusal::ServerBusy { retry_after: RETRY_AFTER })
    }
}

/// Whether the peer is changing cores or merging. Calls wait, and then look for their region again.
pub(super) fn is_unsettled(peer: &Peer) -> bool {
    peer.is_leaving() || (peer.is_merging() && peer.is_leader())
}

/// Fails if it is no use to wait for a region that has left its core. A move or a removal does not
/// end while the disk hangs, and a caller who is told to come back would never ask another store.
pub(super) fn check_may_settle(shard: &Shard, region: RegionId) -> Result<(), Refusal> {
    match shard.0.transport.reachability().is_withdrawn() {
        true => Err(Refusal::RegionNotFound(region)),
        false => Ok(()),
    }
}

/// Whether a call has done nothing, because its region has left this core or is unsettled.
pub(super) fn has_met_change(shard: &Shard, region: RegionId, refusal: &Refusal) -> bool {
    matches!(
        refusal,
        Refusal::RegionNotFound(_) | Refusal::EpochNotMatch { .. } | Refusal::NotLeader { .. }
    ) && shard.peer(region).is_none_or(|peer| is_unsettled(&peer))
}

/// This core's peer of a region, if it may execute a call with this context now.
pub(super) fn serving_peer(shard: &Shard, context: &Context) -> Option<Rc<Peer>> {
    shard.peer(context.region).filter(|peer| {
        peer.serves()
            && !shard.has_failed()
            && checks::context(peer, shard.0.store, Some(context)).is_ok()
    })
}

/// The same for the region of a stored key. The caller must still check the peer's range.
pub(super) fn serving_peer_of(shard: &Shard, stored_key: &[u8]) -> Option<Rc<Peer>> {
    let region = shard.router().find(stored_key)?.region.id;
    serving_peer(shard, &Context { region, ..Context::default() })
}

/// Whether a shared call may answer `count` commands with tickets. A store that stops may be gone
/// before the caller uses them.
pub(super) fn may_issue_tickets(shard: &Shard, room: &AnswerRoom, count: usize) -> bool {
    !shard.0.shutdown.is_draining() && room.tickets().make_room(count)
}

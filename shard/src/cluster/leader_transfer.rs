//! A transfer of leadership that an administrator asks for. Unlike a step of the scheduler, which
//! is repeated if it fails, it waits for the result of the election.

use crate::cluster::ClusterState;
use pinion_types::{Refusal, RegionId, StoreId};
use std::time::Duration;

/// How long the old leader waits to hear from the new one, and how often it checks.
const ELECTION_MAX: Duration = Duration::from_secs(3);
const CHECK_EVERY: Duration = Duration::from_millis(5);
const BUSY: Refusal = Refusal::ServerBusy { retry_after: Duration::from_millis(100) };

/// Succeeds when the peer on store `to` is elected. Fails with `NotLeader` if a third peer is
/// elected, or none in time, and with `ServerBusy` if this peer still leads.
pub(crate) async fn elect(
    cluster: &ClusterState,
    region: RegionId,
    to: StoreId,
) -> Result<(), Refusal> {
    if to == cluster.core.store() {
        // This peer may have been replaced without knowing it, or be about to hand over.
        let (peer, _) = cluster.check_transfer(region, to)?;
        cluster.reads.wait_until_readable(&peer).await?;
        return if peer.is_transferring() { Err(BUSY) } else { Ok(()) };
    }
    cluster.transfer_leader(region, to).await?;
    let begun = pinion_runtime::now();
    while begun.elapsed() < ELECTION_MAX
        && let Some(peer) = cluster.core.peer(region)
    {
        match peer.leader() {
            Some(leader) if leader.store == to => return Ok(()),
            Some(_) if peer.is_leader() => return Err(BUSY),
            Some(_) => return Err(peer.not_leader()),
            None => pinion_runtime::sleep(CHECK_EVERY).await,
        }
    }
    Err(Refusal::NotLeader { region, leader: None })
}

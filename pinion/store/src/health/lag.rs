//! Tells voters that are behind from those that lag for a moment, as after each election and split.

use pinion_client::{Cluster, Error, RegionInfo, StoreId};
use pinion_types::cold_sort::ColdCollect as _;
use pinion_types::{Peer, PeerRole};
use std::collections::BTreeSet;
use std::time::Duration;

/// The time between the two looks.
const MOMENT: Duration = Duration::from_millis(300);

/// Lists the regions again if a voter on a `present` store is pending. A peer stays pending only if
/// it was not up to date in the first look.
pub(super) async fn confirmed(
    cluster: &Cluster,
    first: Vec<RegionInfo>,
    present: &[StoreId],
) -> Result<Vec<RegionInfo>, Error> {
    let peers = || {
        let led = first.iter().filter(|info| info.is_leader);
        led.flat_map(|info| {
            info.region.peers.iter().map(|it| (it, info.peers_pending.contains(&it.id)))
        })
    };
    let counts = |peer: &Peer| peer.role != PeerRole::Learner && present.contains(&peer.store);
    if !peers().any(|(peer, is_pending)| is_pending && counts(peer)) {
        return Ok(first);
    }
    let current: BTreeSet<_> =
        peers().filter(|(_, is_pending)| !is_pending).map(|(peer, _)| peer.id).cold_collect();
    pinion_runtime::sleep(MOMENT).await;
    let mut second = cluster.regions().await?;
    for info in &mut second {
        info.peers_pending.retain(|peer| !current.contains(peer));
    }
    Ok(second)
}

//! Lists regions and formats them, for the commands that show them.

use super::listing::Listing;
use pinion_capnp::convert::sight::clip;
use pinion_client::{Cluster, RegionInfo, uncovered_ranges};
use pinion_console::failure::warn;
use pinion_console::printer::{Output, Printer};
use pinion_console::text::{Notation, bound, bound_with};
use pinion_types::{PeerRole, Region};
use serde_json::json;
use std::time::Duration;

/// A region is also missing while it moves between two cores, so a list with a gap is read again.
const GAP_PAUSES: [Duration; 3] =
    [Duration::from_millis(20), Duration::from_millis(100), Duration::from_millis(500)];

/// All regions that stores in reach have. Warns if the list is not complete.
pub(super) async fn list(cluster: &Cluster) -> anyhow::Result<Listing<Vec<RegionInfo>>> {
    let mut pauses = GAP_PAUSES.into_iter();
    loop {
        let begun = pinion_runtime::now();
        let found = cluster.regions().await?;
        let gaps = gaps(cluster, &found).await;
        // Each reading waits for a store that hangs.
        let is_quick = begun.elapsed() < Duration::from_secs(1);
        if let Some(pause) = pauses.next().filter(|_| is_quick && !gaps.is_empty()) {
            pinion_runtime::sleep(pause).await;
            continue;
        }
        for Region { start, end, .. } in &gaps {
            let (start, end) = (bound(start, "-"), bound(end, "+"));
            warn(format_args!("warning: no store that answers has the keys from {start} to {end}"));
        }
        return Ok(Listing { found, is_complete: gaps.is_empty() });
    }
}

/// The ranges that the list should have, and lacks. A user with prefixes is shown only its own.
async fn gaps(cluster: &Cluster, regions: &[RegionInfo]) -> Vec<Region> {
    let ranges = uncovered_ranges(regions).into_iter();
    let mut gaps: Vec<_> =
        ranges.map(|(start, end)| Region { start, end, ..Region::default() }).collect();
    if !gaps.is_empty()
        && let Ok(identity) = cluster.identity().await
        && let Some(keys) = identity.rights.prefixes()
        && !identity.rights.sees_all_regions()
    {
        gaps.retain_mut(|gap| clip(keys, gap));
    }
    gaps
}

/// A bound for one output: plain output on a terminal keeps printable characters beyond ASCII.
pub(crate) fn bound_for(output: Output, stored: &[u8], open: &str) -> String {
    let printer = Printer { notation: Notation::Plain, output };
    bound_with(stored, open, |key| printer.show(key))
}

/// A region as JSON.
pub(crate) fn json(info: &RegionInfo) -> serde_json::Value {
    let region = &info.region;
    let peers = region
        .peers
        .iter()
        .map(|peer| json!({"id": peer.id.0, "store": peer.store.0, "role": role(peer.role)}));
    json!({
        "id": region.id.0,
        "start": Notation::Hex.show(&region.start),
        "end": Notation::Hex.show(&region.end),
        "conf_ver": region.epoch.conf_ver,
        "version": region.epoch.version,
        "peers": peers.collect::<Vec<_>>(),
        "leader_store": info.leader.map(|leader| leader.store.0),
        "core": info.core.0,
        "term": info.term.0,
        "applied_index": info.applied.0,
        "approximate_size_bytes": info.approximate_size_bytes,
        "approximate_keys": info.approximate_keys,
    })
}

/// What a peer's role is called.
pub(crate) fn role(role: PeerRole) -> &'static str {
    match role {
        PeerRole::Voter => "voter",
        PeerRole::Learner => "learner",
        PeerRole::IncomingVoter => "incoming",
        PeerRole::DemotingVoter => "demoting",
        PeerRole::LeavingVoter => "leaving",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_programs_read_names_the_role_of_each_peer() {
        let mut info = RegionInfo::default();
        for role in [PeerRole::Voter, PeerRole::Learner, PeerRole::LeavingVoter] {
            info.region.peers.push(pinion_types::Peer { role, ..Default::default() });
        }
        let shown = json(&info);
        let roles: Vec<_> =
            shown["peers"].as_array().unwrap().iter().map(|peer| &peer["role"]).collect();
        assert_eq!(roles, ["voter", "learner", "leaving"]);
    }
}

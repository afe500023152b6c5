//! Lists regions and formats them, for the commands that show them.

use pinion_client::{Cluster, RegionInfo};
use pinion_console::printer::{Output, Printer};
use pinion_console::text::{Notation, bound_with, missing_ranges};
use pinion_types::PeerRole;
use serde_json::json;

/// All regions that stores in reach have. Warns if the list is not complete.
pub(crate) async fn list(cluster: &Cluster) -> anyhow::Result<Vec<RegionInfo>> {
    let regions = cluster.regions().await?;
    let missing = missing_ranges(&regions);
    // A user with prefixes is shown only a part.
    if !missing.is_empty() && cluster.identity().await.is_ok_and(|it| !it.rights.is_monitor()) {
        return Ok(regions);
    }
    for (start, end) in missing {
        eprintln!("pinion: warning: no store that answers has the keys from {start} to {end}");
    }
    Ok(regions)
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

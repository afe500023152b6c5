//! A follower whose disk has space for a snapshot only without its outdated copy.
//!
//! The peer is doubted, as a damaged one is. The leader removes it and adds a new one. The old
//! files stay until that removal is committed, so the peer never forgets what it has promised.

use crate::repair::Repairer;
use pinion_capnp::admin::Standing;
use pinion_capnp_server::link::SnapshotKey;

/// Has the peers replaced that have lacked space for a while, if their regions can do without them.
pub(super) async fn replace_outdated(repairer: &Repairer) {
    for key in repairer.changes.snapshots().take_cramped() {
        let Some(peer) = repairer.core.peer(key.region) else { continue };
        let is_outdated = || {
            let is_follower = !peer.is_gone() && !peer.is_doubted() && !peer.is_leader();
            is_follower && peer.peer().id == key.to && peer.last_entry() < (key.term, key.index)
        };
        if is_outdated() && others_have(&repairer.standings_of(&peer).await, key) && is_outdated() {
            log::warn!(
                "region {}: the disk has no room for a snapshot beside the outdated replica, which \
                 is removed and filled again from the other stores",
                key.region
            );
            repairer.core.doubt_damaged(&peer);
        }
    }
}

/// Whether a quorum of the latest configuration, without the receiver, is trusted and has all
/// that the snapshot has. So two outdated followers never count on each other.
fn others_have(standings: &[Standing], key: SnapshotKey) -> bool {
    let has_all = |there: &&Standing| {
        let is_recent = (there.last_term, there.last_index) >= (key.term, key.index);
        there.peer != key.to && !there.is_doubted && is_recent
    };
    let whole: Vec<_> = standings.iter().filter(has_all).map(|there| there.peer).collect();
    let latest = standings.iter().max_by_key(|there| there.region.epoch.conf_ver);
    latest.is_some_and(|latest| latest.region.has_quorum(|member| whole.contains(&member.id)))
}

//! Damage in a region's tables ends that region's replica alone.
//!
//! A core looks at the tables of its regions for damage that a read, a compaction or the start has
//! found. If the other voters of the region are a quorum without this store's peer, the peer is
//! doubted: it is silent, and the leader replaces it by a new one, which gets all data. Otherwise
//! the peer goes on, because it may have the only copy of what is undamaged. Reads of damaged keys
//! then fail, and say which file is concerned.

use crate::core::Shard;
use crate::replica::Peer;
use pinion_types::map::HashSet;
use pinion_types::{PeerId, RegionId};
use std::rc::Rc;
use std::time::Duration;

/// How often to look for damage.
const LOOK_EVERY: Duration = Duration::from_secs(1);

impl Shard {
    /// Lets replicas be replaced whose tables are damaged, or leave no room for a snapshot. Runs
    /// until the core stops.
    pub(crate) async fn watch_for_damage(self) {
        let mut told: HashSet<(RegionId, PeerId)> = HashSet::default();
        loop {
            pinion_runtime::pause(LOOK_EVERY).await;
            super::no_room::replace_outdated(&self).await;
            let damaged = self.0.engine.damaged_regions().into_iter();
            for peer in damaged.filter_map(|region| self.peer(region)) {
                if peer.is_doubted() || peer.is_silent() || peer.is_uninitialized() {
                    continue;
                }
                if self.is_replaceable(&peer).await {
                    log::error!(
                        "region {}: tables of this store are damaged; its replica is filled again \
                         from the other stores",
                        peer.id()
                    );
                    self.give_up_leading(peer.id()).await;
                    // Another damaged peer may have been doubted meanwhile.
                    if self.is_replaceable(&peer).await {
                        self.doubt_damaged(&peer);
                    }
                } else if told.insert((peer.id(), peer.peer().id)) {
                    log::error!(
                        "region {}: tables of this store are damaged, and too few other stores \
                         have the region: keys in these tables cannot be read. Restore the files \
                         that were named, and restart",
                        peer.id()
                    );
                    // Another voter may be whole.
                    self.give_up_leading(peer.id()).await;
                }
            }
        }
    }

    /// Whether the other voters of the region are a quorum that answers and is trusted.
    async fn is_replaceable(&self, peer: &Rc<Peer>) -> bool {
        if peer.is_alone() {
            return false;
        }
        let own = peer.peer().id;
        let trusted = self.standings_of(peer).await.into_iter().filter(|there| !there.is_doubted);
        let trusted: Vec<_> = trusted.map(|there| there.peer).collect();
        peer.region().has_quorum(|member| member.id != own && trusted.contains(&member.id))
    }
}

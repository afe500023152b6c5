//! Creating an uninitialized peer for a new member, and deleting the peer of a removed one.

use crate::core::Core;
use crate::error::ShardError;
use crate::records::meta::Meta;
use crate::records::structures::Tombstone;
use crate::region_changes::RegionChanges;
use crate::replica::{Peer, PeerHistory};
use pinion_engine::NewTree;
use pinion_types::{Epoch, LogIndex, PeerId, Region, RegionId, Term};
use std::rc::Rc;
use std::time::Duration;

/// How often to check whether a peer that is to be deleted has applied its current entry.
const APPLYING_WAIT: Duration = Duration::from_millis(1);

impl RegionChanges {
    /// Creates an uninitialized peer. It knows only the epoch of the member that has sent the
    /// message. So a peer that does not know it in a later epoch knows that it was removed.
    pub(crate) async fn create_uninitialized(
        &self,
        region: RegionId,
        own: PeerId,
        epoch: Epoch,
    ) -> Result<(), ShardError> {
        let unknown = Region { id: region, epoch, ..Region::default() };
        let meta = Meta { region: unknown, own, ..Meta::default() };
        let generation = self.core.regions().next_generation(region);
        let new = NewTree {
            id: region,
            start: Vec::new(),
            end: Vec::new(),
            meta: meta.encode(),
            generation,
        };
        let nowhere = (LogIndex(0), Term(0));
        let create = async || {
            let new = new.clone();
            self.core.engine().create_region(new, nowhere, (Term(0), 0, LogIndex(0))).await
        };
        let what = format_args!("region {region}: making its peer");
        let patience = self.core.engine().patience();
        let made = patience.wait_for(what, || self.core.shutdown().is_ending(), create).await?;
        let peer = self.recover_peer(made, PeerHistory::None).await?;
        log::debug!("core {}: peer {own} of region {region} waits for a snapshot", self.core.id());
        // The store may have had this peer before, and have forgotten what it promised.
        self.core.repair().doubts().doubt_again(&peer);
        self.core.regions().insert(&peer);
        self.core.settle(region);
        self.core.regions().end_transition(region);
        Ok(())
    }

    /// Deletes a peer that is no longer a member, with its data and its log. A tombstone remains,
    /// so that the peer never comes back.
    pub(crate) fn destroy(&self, peer: &Rc<Peer>) {
        self.destroy_through(peer, peer.peer().id);
    }

    /// The same with a tombstone for all peers of the region up to `last`.
    ///
    /// A frozen source stays while this store's replica of its target has not applied the decision.
    /// Its route keeps other regions out of the range, and it may be the last copy of its keys.
    pub(super) fn destroy_through(&self, peer: &Rc<Peer>, last: PeerId) {
        let is_awaited = peer.merge_state().frozen.is_some_and(|merge| {
            self.core
                .router()
                .get(merge.target)
                .is_some_and(|it| !merge.epoch.is_stale(it.region.epoch))
        });
        if is_awaited || !peer.set_removed() {
            return;
        }
        let (region, own) = (peer.id(), peer.peer().id);
        log::info!("core {}: peer {own} of region {region} was removed", self.core.id());
        self.core.regions().begin_transition(region);
        self.core.regions().remove(region);
        let (store, id) = (self.core.store(), peer.id());
        let members: Vec<_> = peer.region().peers.iter().map(|member| member.id).collect();
        self.core
            .tell_all(move |core: &Core| core.repair().doubts().forget_region(store, id, &members));
        let tombstone = Tombstone { region, peer: last, generation: peer.generation() };
        peer.abandon(true);
        let (changes, peer) = (self.clone(), peer.clone());
        pinion_runtime::spawn(async move {
            while peer.is_applying() || peer.is_installing() {
                pinion_runtime::sleep(APPLYING_WAIT).await;
            }
            // This must not happen while a split is being applied: until then the route prevents
            // that a message creates the region that the split is about to create.
            changes.core.regions().bury(changes.core.store(), tombstone);
            let remove =
                async || changes.core.engine().remove_region(region, tombstone.encode()).await;
            let what = format_args!("region {region}: removing its peer");
            let patience = changes.core.engine().patience();
            match patience.wait_for(what, || changes.core.shutdown().is_ending(), remove).await {
                Ok(()) => {
                    changes.core.regions().end_transition(region);
                    // The directory must be free first, because another core may create the
                    // region's next peer as soon as it knows of the removal.
                    changes.core.tell_others(move |core: &Core| {
                        core.regions().bury(core.store(), tombstone);
                    });
                }
                Err(error) => changes.core.fail(&error.into()),
            }
        });
    }
}

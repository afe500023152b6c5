//! The peers that may have forgotten what they promised, because a store has lost part of its log.

use crate::records::log_positions::Doubts;
use crate::replica::Peer;
use pinion_types::small_map::SmallMap;
use pinion_types::{PeerId, RegionId, StoreId};
use std::cell::RefCell;
use std::collections::BTreeSet;

/// A store that has just learned that it may have forgotten peers does not know which ids are new.
pub(crate) const PEERS_UNKNOWN: PeerId = PeerId(u64::MAX);

/// The doubted peers that a core knows of, on this store and on others.
#[derive(Default)]
pub(crate) struct DoubtedPeers {
    doubts: RefCell<Doubts>,
    /// Peers that the leaders of their regions are to replace, by the store that says so.
    reported: RefCell<SmallMap<StoreId, Vec<PeerId>>>,
    /// Peers that this store had and has forgotten. Others still send them messages.
    forgotten: RefCell<BTreeSet<PeerId>>,
}

impl DoubtedPeers {
    pub(crate) fn set_doubts(&self, doubts: Doubts) {
        self.doubts.replace(doubts);
    }

    pub(crate) fn is_listed(&self, region: RegionId, peer: PeerId) -> bool {
        self.doubts.borrow().peers.contains(&(region, peer))
    }

    /// Adds a peer to the list of doubted peers.
    pub(crate) fn list(&self, region: RegionId, peer: PeerId) {
        if !self.is_listed(region, peer) {
            self.doubts.borrow_mut().peers.push((region, peer));
        }
    }

    /// Doubts a peer, and members of its region on other stores, if the list of doubted peers has
    /// them.
    pub(crate) fn doubt_again(&self, peer: &Peer) {
        let listed = |id| self.is_listed(peer.id(), id);
        let pinion_types::Peer { id: own, store, .. } = peer.peer();
        let members = peer.region().peers.clone();
        for member in members.iter().filter(|member| member.id != own && listed(member.id)) {
            self.reported.borrow_mut().entry(store).or_default().push(member.id);
        }
        let is_forgotten = peer.is_uninitialized() && own < self.doubts.borrow().forgotten_below;
        if (listed(own) || is_forgotten) && !peer.is_doubted() {
            peer.doubt();
        }
    }

    /// Notes that a leader sends to a peer that is not here, if the store may have forgotten it.
    pub(crate) fn note_missing(&self, peer: PeerId) {
        if peer < self.doubts.borrow().forgotten_below {
            self.forgotten.borrow_mut().insert(peer);
        }
    }

    pub(crate) fn forgotten(&self) -> Vec<PeerId> {
        self.forgotten.borrow().iter().copied().collect()
    }

    /// Notes that peers from this id on are new, so that none of them was forgotten.
    pub(crate) fn set_first_new(&self, first: PeerId) {
        self.doubts.borrow_mut().forgotten_below = first;
        self.forgotten.borrow_mut().retain(|peer| *peer < first);
    }

    pub(crate) fn set_reported(&self, by: StoreId, peers: Vec<PeerId>) {
        self.reported.borrow_mut().insert(by, peers);
    }

    pub(crate) fn reported_by(&self, store: StoreId) -> Vec<PeerId> {
        self.reported.borrow().get(&store).cloned().unwrap_or_default()
    }

    pub(crate) fn all_reported(&self) -> Vec<PeerId> {
        self.reported.borrow().values().flatten().copied().collect()
    }

    /// Forgets what was listed of a deleted peer's region, and of the members that it knew.
    pub(crate) fn forget_region(&self, own: StoreId, region: RegionId, members: &[PeerId]) {
        self.doubts.borrow_mut().peers.retain(|(listed, _)| *listed != region);
        if let Some(reported) = self.reported.borrow_mut().get_mut(&own) {
            reported.retain(|id| !members.contains(id));
        }
    }

    /// Removes a peer from the list, so that it is not doubted again when it moves to another core.
    pub(crate) fn unlist(&self, region: RegionId, peer: PeerId) {
        self.doubts.borrow_mut().peers.retain(|doubted| *doubted != (region, peer));
    }
}

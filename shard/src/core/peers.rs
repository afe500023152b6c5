//! The peers of a core, and how the other cores learn of them.

use crate::core::Core;
use crate::core::router::{Route, Router};
use crate::replica::Peer;
use pinion_types::{CoreId, RegionId};
use std::cell::Ref;
use std::rc::Rc;

impl Core {
    /// The regions of the store, as this core knows them.
    pub(crate) fn router(&self) -> Ref<'_, Router> {
        self.regions.router()
    }

    /// Wakes a peer, and adds it to the queue of the next iteration.
    pub(crate) fn enqueue(&self, peer: &Rc<Peer>) {
        peer.wake();
        self.work_queue.enqueue(peer);
    }

    /// This core's peer of a region.
    pub(crate) fn peer(&self, id: RegionId) -> Option<Rc<Peer>> {
        self.regions.peer(id)
    }

    /// All peers of this core, in the order of their regions' ids.
    pub(crate) fn peers(&self) -> Vec<Rc<Peer>> {
        self.regions.peers()
    }

    /// Adds a peer and tells all cores where its region is.
    pub(crate) fn add_peer(&self, peer: &Rc<Peer>) {
        self.regions.insert(peer);
        self.announce(peer);
        self.enqueue(peer);
    }

    /// Adds a peer that the start has found. One that was removed stays until a member tells it to
    /// go: others may still need its vote.
    pub(crate) fn begin_peer(&self, peer: &Rc<Peer>) {
        if peer.is_uninitialized() {
            self.repair.doubts().doubt_again(peer);
            self.regions.insert(peer);
            return self.settle(peer.id());
        }
        self.repair.doubts().doubt_again(peer);
        if !peer.is_doubted() && peer.is_only_voter() {
            peer.lead();
        }
        self.add_peer(peer);
    }

    /// Tells all cores where a region is. Cores that no longer exist, whose logs are being emptied,
    /// tell nothing.
    pub(crate) fn announce(&self, peer: &Peer) {
        if usize::from(self.id.0) >= self.cores() {
            return;
        }
        let route = self.route_of(peer);
        self.regions.learn_route(route.clone());
        self.tell_others(move |core: &Core| core.regions.learn_route(route));
    }

    pub(crate) fn route_of(&self, peer: &Peer) -> Route {
        Route { region: peer.region().clone(), core: self.id, generation: peer.generation() }
    }

    /// Tells all cores that messages for a region without a route are for this core: it has the
    /// region's uninitialized peer, or is about to create its peer.
    pub(crate) fn settle(&self, region: RegionId) {
        if usize::from(self.id.0) >= self.cores() {
            return;
        }
        self.regions.set_home(region, self.id);
        let home = self.id;
        self.tell_others(move |core: &Core| {
            core.regions.set_home(region, home);
            core.deliver_early_request(region);
        });
    }

    /// Passes on the request that came before a region's peer, if there was one.
    pub(crate) fn deliver_early_request(&self, region: RegionId) {
        if let Some(message) = self.regions.take_early_request(region) {
            self.work_queue.redeliver(message);
        }
    }

    /// Whether every core of the store has opened the regions that the start found.
    pub(crate) fn knows_all_regions(&self) -> bool {
        self.regions.cores_recovered() >= self.cores()
    }

    /// All cores of the store.
    pub(crate) fn all_cores(&self) -> impl Iterator<Item = CoreId> + use<> {
        let cores = u16::try_from(self.cores()).expect("cores are counted in u16");
        (0..cores).map(CoreId)
    }

    /// The store's other cores.
    pub(crate) fn other_cores(&self) -> impl Iterator<Item = CoreId> + use<> {
        let own = self.id;
        self.all_cores().filter(move |core| *core != own)
    }

    /// The core of this store that has a region, or that would create its peer.
    pub(crate) fn core_of(&self, region: RegionId) -> CoreId {
        let cores = self.cores();
        let home = self.regions.home(region);
        // Regions of cores that no longer exist move to other cores.
        home.filter(|core| usize::from(core.0) < cores)
            .unwrap_or_else(|| super::regions::default_core(region, cores))
    }

    /// Tells all cores that this core has opened the regions that the start found.
    pub(crate) fn tell_recovered(&self) {
        let route = |peer: &Rc<Peer>| (!peer.is_uninitialized()).then(|| self.route_of(peer));
        let routes: Vec<_> = self.peers().iter().filter_map(route).collect();
        self.tell_others(move |core: &Core| {
            for route in routes {
                core.regions.learn_route(route);
            }
            core.regions.count_recovered_core();
        });
        self.regions.count_recovered_core();
    }
}

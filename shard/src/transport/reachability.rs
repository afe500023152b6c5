//! Whether another store is up, and by which route it is reached.
//!
//! A store is *live* while its [heartbeats](super::liveness) arrive, so Raft can count on it. It is
//! *down* while it answers [probes](super::probes) by no route. A store whose disk hangs is
//! neither.

use super::tunnels::Tunnel;
use crate::replica::roster::Roster;
use pinion_scheduler::Rule;
use pinion_types::StoreId;
use pinion_types::health::{Cause, Judgement};
use pinion_types::small_map::SmallMap;
use std::cell::{Cell, Ref, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// A core's copy of what core 0 has found out.
#[derive(Default)]
pub(crate) struct Reachability {
    /// Holds the liveness of stores, which hibernating peers read too.
    roster: Rc<Roster>,
    probed: RefCell<Probed>,
    tunnels: RefCell<SmallMap<StoreId, Tunnel>>,
    route_changes: Rc<Cell<u64>>,
    is_withdrawn: Cell<bool>,
}

impl Reachability {
    pub(super) fn new(roster: Rc<Roster>) -> Self {
        Self { roster, ..Self::default() }
    }

    pub(crate) fn is_live(&self, store: StoreId) -> bool {
        self.roster.store(store).is_some_and(|store| store.is_live)
    }

    pub(crate) fn is_down(&self, store: StoreId) -> bool {
        self.probed().judgement.absent.contains(&store)
    }

    /// Whether neither probes nor heartbeats show a sign of a store. Without heartbeats alone it
    /// may still lead regions, and heartbeats notice its return before the probes do.
    pub(crate) fn is_silent(&self, store: StoreId) -> bool {
        self.is_down(store) && !self.is_live(store)
    }

    /// Whether this store's own disk hangs or fails, or it has lost files and the others are a
    /// majority. It then sends neither Raft messages nor heartbeats, so they go on without it.
    pub(crate) fn is_withdrawn(&self) -> bool {
        self.is_withdrawn.get()
    }

    /// Whether this store has reached neither the scheduler nor a majority of the stores for
    /// several election timeouts.
    pub(crate) fn is_cut_off(&self) -> bool {
        let Probed { judgement, has_lost_scheduler, .. } = &*self.probed();
        let silent = judgement.absent.iter().filter(|it| !self.is_live(**it)).count();
        *has_lost_scheduler && 2 * silent >= judgement.absent.len() + judgement.reports.len()
    }

    /// The round trip to a store. It is zero unless the store is far away.
    pub(crate) fn round_trip(&self, store: StoreId) -> Duration {
        self.probed().round_trips.get(&store).copied().unwrap_or_default()
    }

    /// The tunnel to a store. `None` if connections go there directly.
    pub(super) fn tunnel_to(&self, store: StoreId) -> Option<Tunnel> {
        self.tunnels.borrow().get(&store).copied()
    }

    /// Counts the changes of routes, for the core's clients.
    pub(crate) fn route_changes(&self) -> Rc<Cell<u64>> {
        self.route_changes.clone()
    }

    pub(crate) fn probed(&self) -> Ref<'_, Probed> {
        self.probed.borrow()
    }

    pub(super) fn set_tunnel(&self, store: StoreId, tunnel: Option<Tunnel>) {
        let mut tunnels = self.tunnels.borrow_mut();
        tunnels.remove(&store);
        tunnels.extend(tunnel.map(|tunnel| (store, tunnel)));
        self.route_changes.update(|changes| changes + 1);
    }

    pub(super) fn set_probed(&self, own: StoreId, probed: Probed) {
        let has = |cause| probed.judgement.is_reported(own, own, cause);
        let is_spared = has(Cause::Files) && probed.judgement.loss_without_majority().is_none();
        self.is_withdrawn.set(has(Cause::Disk) || is_spared);
        self.probed.replace(probed);
    }
}

/// The result of the probes. Every core has a copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Probed {
    /// The stores of the cluster that do not answer, and the reports of the others and this one.
    pub(super) judgement: Judgement,
    /// The store that leads the system region, while it confirms that with a quorum.
    pub(super) scheduler: Option<StoreId>,
    /// Whether there is no such store, although this one has run long enough to find it.
    pub(super) has_lost_scheduler: bool,
    /// The highest setting `replicas` of the stores that answer.
    pub(super) replicas: usize,
    /// The version of each other store, as it last told it.
    pub(super) versions: SmallMap<StoreId, String>,
    /// The round trips to the stores that are far away, in coarse steps.
    pub(super) round_trips: SmallMap<StoreId, Duration>,
    /// The placement rules, as the scheduler last gave them.
    pub(super) rules: Vec<Rule>,
}

impl Probed {
    pub(crate) fn judgement(&self) -> &Judgement {
        &self.judgement
    }

    pub(crate) fn reaches_scheduler(&self) -> bool {
        self.scheduler.is_some()
    }

    pub(crate) fn replicas(&self) -> usize {
        self.replicas
    }

    pub(crate) fn version(&self, store: StoreId) -> Option<&String> {
        self.versions.get(&store)
    }

    /// The stores whose round trips take at least `limit`.
    pub(crate) fn farther_than(&self, limit: Duration) -> impl Iterator<Item = StoreId> {
        self.round_trips.iter().filter(move |(_, time)| **time >= limit).map(|(store, _)| *store)
    }

    pub(crate) fn rules(&self) -> &[Rule] {
        &self.rules
    }
}

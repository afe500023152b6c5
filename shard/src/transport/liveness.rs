//! Heartbeats between stores. They replace the heartbeats of hibernating regions, but never a
//! lease.
//!
//! Core 0 sends each other store [`HEARTBEATS_PER_TIMEOUT`] heartbeats in an election timeout, as
//! long as all cores of its store are running and its disk works. A store is no longer live after
//! an election timeout without a heartbeat. Core 0 tells the other cores only of changes.
//!
//! Time is counted in ticks, so that a store that was paused does not take the others for dead.
//!
//! Heartbeats and probes are two signals. A store whose disk hangs must lose its leaders, and still
//! report why. So it stops its heartbeats, and answers probes.

use super::{Event, Transport};
use crate::replica::roster::{Roster, StoreLiveness};
use pinion_capnp_server::link::Liveness;
use pinion_types::small_map::SmallMap;
use pinion_types::{CoreId, StoreId};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// Too few: a short delay wakes all regions that a store leads. Too many: idle stores cost more.
const HEARTBEATS_PER_TIMEOUT: usize = 4;

pub(super) struct FailureDetector {
    roster: Rc<Roster>,
    ticks: Cell<usize>,
    /// A random number, which is also the first epoch. This and the rest are used on core 0 only.
    incarnation: u64,
    /// The tick of the last heartbeat, of each live store and of each core of this store.
    stores: RefCell<SmallMap<StoreId, usize>>,
    cores: RefCell<SmallMap<CoreId, usize>>,
}

impl FailureDetector {
    pub(super) fn new(roster: Rc<Roster>) -> Self {
        let (ticks, stores, cores) = Default::default();
        // An epoch is sent in the field of a log index, which has 62 bits.
        Self { roster, ticks, incarnation: pinion_runtime::random_u64() >> 4, stores, cores }
    }
}

impl Transport {
    /// Counts a tick, of which an election takes `timeout`. Returns whether heartbeats are due.
    pub(crate) fn tick(&self, timeout: usize) -> bool {
        let FailureDetector { roster, ticks, stores, .. } = &self.detector;
        let now = ticks.get() + 1;
        ticks.set(now);
        for (store, epoch) in roster.take_revoked() {
            self.on_first_core(move |it| {
                it.change_liveness(store, |state| state.own_epoch = state.own_epoch.max(epoch + 1));
            });
        }
        for (store, _) in stores.borrow_mut().take_if(|_, at| now - *at >= timeout) {
            self.change_liveness(store, |state| state.is_live = false);
        }
        now.is_multiple_of(timeout.div_ceil(HEARTBEATS_PER_TIMEOUT))
    }

    /// Notes that another core of this store is running. Runs on core 0.
    pub(crate) fn note_running(&self, core: CoreId) {
        self.detector.cores.borrow_mut().insert(core, self.detector.ticks.get());
    }

    /// The store's heartbeats, with their receivers. Runs on core 0.
    pub(crate) fn heartbeats(
        &self,
        mut other_cores: impl Iterator<Item = CoreId>,
        timeout: usize,
    ) -> Vec<(StoreId, Liveness)> {
        let FailureDetector { roster, ticks, incarnation, cores, .. } = &self.detector;
        let runs =
            |core| cores.borrow().get(&core).is_some_and(|at| ticks.get() - at <= timeout / 2);
        if !other_cores.all(runs) || self.reachability.is_withdrawn() {
            return Vec::new();
        }
        let heartbeat = |to| {
            let epoch = roster.store(to).map_or(*incarnation, |state| state.own_epoch);
            (to, Liveness { store: self.store, incarnation: *incarnation, epoch })
        };
        self.stores.others().into_iter().map(heartbeat).collect()
    }

    /// Receives another store's heartbeat, on any core.
    pub(crate) fn receive_heartbeat(&self, Liveness { store, incarnation, epoch }: Liveness) {
        if self.stores.is_listed(store) {
            self.on_first_core(move |it| {
                it.detector.stores.borrow_mut().insert(store, it.detector.ticks.get());
                if it
                    .detector
                    .roster
                    .store(store)
                    .is_none_or(|before| before.incarnation != incarnation)
                {
                    it.read_clock_now(store);
                }
                it.change_liveness(store, |state| {
                    *state = StoreLiveness { is_live: true, incarnation, epoch, ..*state }
                });
            });
        }
    }

    /// Changes the liveness of a store on all cores. Runs on core 0.
    fn change_liveness(&self, store: StoreId, edit: impl FnOnce(&mut StoreLiveness)) {
        let (before, own_epoch) = (self.detector.roster.store(store), self.detector.incarnation);
        let mut now =
            before.unwrap_or(StoreLiveness { is_live: false, incarnation: 0, epoch: 0, own_epoch });
        edit(&mut now);
        if before != Some(now) {
            log::debug!("store {store}: {now:?}");
            self.on_all_cores(move |it| {
                if let Some(before) = it.detector.roster.set_store(store, now) {
                    (it.report)(Event::LivenessChanged { store, before, now });
                }
            });
        }
    }
}

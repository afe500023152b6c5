//! Liveness between stores. It stands for the heartbeats of quiet regions, and never for a lease.
//!
//! Core 0 sends each other store a sign of life [`SIGNS_PER_TIMEOUT`] times in an election timeout,
//! as long as all cores of its store are running and its disk works. It takes a store for dead
//! after an election timeout without one. It tells the other cores only of changes, and each core
//! then wakes the regions that are concerned.
//!
//! Silence is counted in ticks, so that a store that was paused does not take the others for dead.

use crate::core::Shard;
use crate::replica::roster::StoreLiveness;
use pinion_capnp::link::Liveness;
use pinion_types::{CoreId, RegionId, StoreId};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

/// Too few: a short delay wakes all regions that a store leads. Too many: idle stores cost more.
const SIGNS_PER_TIMEOUT: usize = 4;
/// Regions that a core wakes in one tick because of another store: 5,120 a second by default. Too
/// few: the last region waits long for a leader. Too many: the elections fill the links.
pub(crate) const WOKEN_PER_TICK: usize = 256;

/// A core's part in finding out which stores are live.
pub(crate) struct FailureDetector {
    ticks: Cell<usize>,
    /// The regions that wait to be woken.
    due: RefCell<BTreeSet<RegionId>>,
    /// A random number, which is also the first epoch. This and the rest are used on core 0 only.
    life: u64,
    /// The tick of the last sign of life, of each live store and of each core of this store.
    stores: RefCell<BTreeMap<StoreId, usize>>,
    cores: RefCell<BTreeMap<CoreId, usize>>,
}

impl FailureDetector {
    pub(crate) fn new() -> Self {
        Self {
            ticks: Cell::new(0),
            due: RefCell::default(),
            // An epoch travels in the place of a log index, which has 62 bits.
            life: pinion_runtime::random_u64() >> 4,
            stores: RefCell::default(),
            cores: RefCell::default(),
        }
    }

    /// Counts a tick. Returns the signs of life that are to be sent now, with their receivers.
    pub(crate) fn tick(&self, shard: &Shard) -> Vec<(StoreId, Liveness)> {
        let (now, timeout) = (self.ticks.get() + 1, shard.0.limits.raft.election_ticks);
        self.ticks.set(now);
        let roster = shard.0.regions.roster();
        for (store, epoch) in roster.take_revoked() {
            on_first_core(shard, move |shard| {
                change(shard, store, |state| state.own_epoch = state.own_epoch.max(epoch + 1));
            });
        }
        for (store, _) in self.stores.borrow_mut().extract_if(.., |_, at| now - *at >= timeout) {
            change(shard, store, |state| state.is_live = false);
        }
        self.wake_some(shard);
        if !now.is_multiple_of(timeout.div_ceil(SIGNS_PER_TIMEOUT)) || shard.has_failed() {
            return Vec::new();
        }
        let own = shard.core();
        if own != CoreId(0) {
            shard.try_tell(CoreId(0), move |shard| {
                let detector = &shard.0.liveness;
                detector.cores.borrow_mut().insert(own, detector.ticks.get());
            });
            return Vec::new();
        }
        let runs = |core| self.cores.borrow().get(&core).is_some_and(|at| now - at <= timeout / 2);
        if !shard.other_cores().all(runs) || shard.0.links.is_withdrawn.get() {
            return Vec::new();
        }
        let sign = |to| {
            let epoch = roster.store(to).map_or(self.life, |state| state.own_epoch);
            (to, Liveness { store: shard.store(), life: self.life, epoch })
        };
        shard.0.links.stores().into_iter().map(sign).collect()
    }

    /// Takes another store's sign of life, on any core.
    pub(crate) fn hear(shard: &Shard, Liveness { store, life, epoch }: Liveness) {
        if shard.0.links.is_listed(store) {
            on_first_core(shard, move |shard| {
                let detector = &shard.0.liveness;
                detector.stores.borrow_mut().insert(store, detector.ticks.get());
                change(shard, store, |state| {
                    *state = StoreLiveness { is_live: true, life, epoch, ..*state }
                });
            });
        }
    }

    fn learn(&self, shard: &Shard, store: StoreId, now: StoreLiveness) {
        let Some(before) = shard.0.regions.roster().set_store(store, now) else { return };
        let woken = shard.peers().into_iter().filter(|peer| peer.is_woken_by(store, before, now));
        self.due.borrow_mut().extend(woken.map(|peer| peer.id()));
    }

    fn wake_some(&self, shard: &Shard) {
        let due = std::iter::from_fn(|| self.due.borrow_mut().pop_first());
        for peer in due.take(WOKEN_PER_TICK).filter_map(|region| shard.peer(region)) {
            shard.enqueue(&peer);
        }
    }
}

fn on_first_core(shard: &Shard, task: impl FnOnce(&Shard) + Send + 'static) {
    match shard.core() {
        CoreId(0) => task(shard),
        _ => shard.tell(CoreId(0), task),
    }
}

/// Changes the liveness of a store on all cores. Runs on core 0.
fn change(shard: &Shard, store: StoreId, edit: impl FnOnce(&mut StoreLiveness)) {
    let before = shard.0.regions.roster().store(store);
    let own_epoch = shard.0.liveness.life;
    let mut now = before.unwrap_or(StoreLiveness { is_live: false, life: 0, epoch: 0, own_epoch });
    edit(&mut now);
    if before != Some(now) {
        log::debug!("store {store}: {now:?}");
        let learn = move |shard: &Shard| shard.0.liveness.learn(shard, store, now);
        learn(shard);
        shard.tell_others(learn);
    }
}

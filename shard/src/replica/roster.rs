//! The state that the peers of a core share: which of them are awake, how much memory their locks
//! take, and which stores are live. It spares the core from visiting every peer.

use super::clock::Clock;
use super::work::WorkCounter;
use pinion_runtime::Notify;
use pinion_txn::lock_queue::LockQueues;
use pinion_txn::recent_commits::RecentCommits;
use pinion_types::small_map::{SmallMap, SmallSet};
use pinion_types::{RegionId, StoreId};
use std::cell::{Cell, RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The liveness of another store. A store that has never sent a heartbeat has none: it may be
/// of a version without hibernating regions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StoreLiveness {
    /// Whether its last heartbeat came within an election timeout.
    pub(crate) is_live: bool,
    pub(crate) incarnation: u64,
    /// The epoch that the other store tells this one.
    pub(crate) epoch: u64,
    /// The epoch that this store tells the other one.
    pub(crate) own_epoch: u64,
}

#[derive(Default)]
pub(crate) struct Roster {
    /// The id of the store's cluster.
    pub(crate) cluster: Cell<u64>,
    /// The time by which keys expire.
    pub(crate) clock: Rc<Clock>,
    /// Value records that the peers have written, and those that sweeps have deleted.
    pub(crate) values_written: Cell<u64>,
    pub(crate) values_swept: Cell<u64>,
    /// The transactions that have committed on the busy keys of the leaders.
    pub(crate) recent_commits: RecentCommits,
    awake: RefCell<BTreeSet<RegionId>>,
    /// The hibernating regions, numbered from 1 in the order in which they began to hibernate.
    hibernating: RefCell<BTreeMap<u64, RegionId>>,
    last_number: Cell<u64>,
    /// Grows when a peer leaves, and when the liveness of a store changes.
    version: Cell<u64>,
    stores: RefCell<SmallMap<StoreId, StoreLiveness>>,
    /// Own epochs that must end, because a hibernating follower on that store may have lost its
    /// leader.
    revoked: RefCell<SmallSet<(StoreId, u64)>>,
    locks_bytes: Cell<usize>,
    lock_queues_bytes: Rc<Cell<usize>>,
    work: RefCell<WorkCounter>,
    has_quorum_reads: Cell<bool>,
    /// How often a peer has become its region's leader.
    pub(crate) elections_won: Cell<u64>,
    /// A peer may have begun or ceased to lead on this core.
    pub(crate) role_changed: Notify,
}

impl Roster {
    /// Whether the core's reads trust no clock.
    pub(crate) fn has_quorum_reads(&self) -> bool {
        self.has_quorum_reads.get()
    }

    /// Must be called before the core opens its first peer.
    pub(crate) fn set_quorum_reads(&self, is_on: bool) {
        self.has_quorum_reads.set(is_on);
    }

    pub(crate) fn work(&self) -> RefMut<'_, WorkCounter> {
        self.work.borrow_mut()
    }

    pub(crate) fn awake(&self) -> Vec<RegionId> {
        self.awake.borrow().iter().copied().collect()
    }

    /// At most `count` hibernating regions whose numbers follow `number`.
    pub(crate) fn hibernating_after(&self, number: u64, count: usize) -> Vec<(u64, RegionId)> {
        let hibernating = self.hibernating.borrow();
        hibernating.range(number + 1..).take(count).map(|(number, id)| (*number, *id)).collect()
    }

    pub(crate) fn hibernating_count(&self) -> usize {
        self.hibernating.borrow().len()
    }

    /// The number of peers, awake or hibernating.
    #[inline]
    pub(crate) fn count(&self) -> usize {
        self.awake.borrow().len() + self.hibernating_count()
    }

    /// How often a peer has hibernated.
    pub(crate) fn last_number(&self) -> u64 {
        self.last_number.get()
    }

    pub(crate) fn version(&self) -> u64 {
        self.version.get()
    }

    /// Lists a region as hibernating, and returns its number.
    pub(super) fn set_hibernating(&self, region: RegionId) -> u64 {
        self.awake.borrow_mut().remove(&region);
        self.last_number.update(|number| number + 1);
        self.hibernating.borrow_mut().insert(self.last_number(), region);
        self.last_number()
    }

    pub(super) fn set_awake(&self, region: RegionId, number: u64) {
        self.hibernating.borrow_mut().remove(&number);
        self.awake.borrow_mut().insert(region);
    }

    pub(super) fn remove(&self, region: RegionId, number: u64) {
        self.hibernating.borrow_mut().remove(&number);
        self.awake.borrow_mut().remove(&region);
        self.version.update(|version| version + 1);
    }

    pub(crate) fn store(&self, store: StoreId) -> Option<StoreLiveness> {
        self.stores.borrow().get(&store).copied()
    }

    pub(super) fn live_store(&self, store: StoreId) -> Option<StoreLiveness> {
        self.store(store).filter(|store| store.is_live)
    }

    /// Sets the liveness of a store, and returns the one before.
    pub(crate) fn set_store(
        &self,
        store: StoreId,
        liveness: StoreLiveness,
    ) -> Option<StoreLiveness> {
        self.version.update(|version| version + 1);
        self.stores.borrow_mut().insert(store, liveness)
    }

    pub(super) fn revoke(&self, store: StoreId, own_epoch: u64) {
        self.revoked.borrow_mut().insert((store, own_epoch));
    }

    pub(crate) fn take_revoked(&self) -> SmallSet<(StoreId, u64)> {
        self.revoked.take()
    }

    /// The memory of the locks of all peers, in bytes.
    pub(crate) fn locks_bytes(&self) -> usize {
        self.locks_bytes.get()
    }

    /// What the pessimistic locks of all leaders take in memory.
    pub(crate) fn lock_queues_bytes(&self) -> usize {
        self.lock_queues_bytes.get()
    }

    pub(super) fn new_lock_queues(&self) -> LockQueues {
        LockQueues::counted_in(self.lock_queues_bytes.clone())
    }

    pub(super) fn replace_locks_bytes(&self, before: usize, now: usize) {
        self.locks_bytes.update(|bytes| bytes + now - before);
    }
}

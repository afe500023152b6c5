//! The peers that may have forgotten what they promised, because a store has lost part of its log.
//! The folder `repair` finds such losses and mends them.

use crate::core::Shard;
use crate::records::log_positions::{Doubts, LogPositions};
use crate::replica::Peer;
use pinion_types::{PeerId, RegionId, StoreId};
use std::cell::{Cell, Ref, RefCell};
use std::collections::{BTreeMap, BTreeSet};

/// A store that has just learned that it may have forgotten peers does not know which ids are new.
pub(crate) const PEERS_UNKNOWN: PeerId = PeerId(u64::MAX);

/// A core's knowledge of lost logs, on this store and on others.
#[derive(Default)]
pub(crate) struct LogLoss {
    doubts: RefCell<Doubts>,
    /// Peers that the leaders of their regions are to replace, by the store that says so.
    reported: RefCell<BTreeMap<StoreId, Vec<PeerId>>>,
    /// Peers that this store had and has forgotten. Others still send them messages.
    forgotten: RefCell<BTreeSet<PeerId>>,
    /// How far the logs of this store and of the others are. Used on core 0 only.
    positions: RefCell<LogPositions>,
    /// Whether `positions` has changed since it was written to disk.
    is_changed: Cell<bool>,
    is_saving: Cell<bool>,
    pub(crate) copies: Copies,
}

/// The questions of damaged peers for sound copies, which `driver::copies` asks and answers.
#[derive(Default)]
pub(crate) struct Copies {
    /// For each region with damaged tables here: the voter that has last answered with sound ones,
    /// if any, and the rounds since that answer or the last other one.
    pub(crate) answers: RefCell<BTreeMap<RegionId, (Option<PeerId>, u32)>>,
    /// The regions whose tables this core checks for another store.
    pub(crate) checking: RefCell<BTreeSet<RegionId>>,
    /// How many reads of entries it does for other stores.
    pub(crate) reads: Cell<usize>,
}

impl LogLoss {
    pub(crate) fn new(doubts: Doubts, positions: LogPositions) -> Self {
        Self { doubts: doubts.into(), positions: positions.into(), ..Self::default() }
    }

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

    pub(crate) fn positions(&self) -> Ref<'_, LogPositions> {
        self.positions.borrow()
    }

    /// Changes the positions. `change` returns whether they must be saved, and so does this.
    pub(crate) fn update(&self, change: impl FnOnce(&mut LogPositions) -> bool) -> bool {
        let must_save = change(&mut self.positions.borrow_mut());
        self.is_changed.update(|is_changed| is_changed || must_save);
        must_save
    }

    /// Whether a task is writing the positions to disk.
    pub(crate) fn is_saving(&self) -> bool {
        self.is_saving.get()
    }

    /// Returns the positions if they must be saved. The caller then calls [`Self::end_saving`].
    pub(crate) fn begin_saving(&self) -> Option<LogPositions> {
        self.is_saving.set(self.is_changed.take());
        self.is_saving().then(|| self.positions().clone())
    }

    pub(crate) fn end_saving(&self, has_failed: bool) {
        self.is_changed.update(|is_changed| is_changed || has_failed);
        self.is_saving.set(false);
    }
}

impl Shard {
    /// Forgets what was listed of a peer that is deleted, and of the members that it knew.
    pub(crate) fn forget_doubts(&self, peer: &Peer) {
        let region = peer.id();
        let members: Vec<_> = peer.region().peers.iter().map(|member| member.id).collect();
        let forget = move |shard: &Self| {
            shard.0.log_loss.doubts.borrow_mut().peers.retain(|(there, _)| *there != region);
            if let Some(own) = shard.0.log_loss.reported.borrow_mut().get_mut(&shard.0.store) {
                own.retain(|id| !members.contains(id));
            }
        };
        forget(self);
        self.tell_others(forget);
    }

    /// A peer is trusted again. It will not be doubted when it moves to another core.
    pub(crate) fn forget_doubt(&self, region: RegionId, peer: PeerId) {
        let forget = move |shard: &Self| {
            shard.0.log_loss.doubts.borrow_mut().peers.retain(|doubted| *doubted != (region, peer));
        };
        forget(self);
        self.tell_others(forget);
    }

    /// Takes a peer out of its region, because its data is damaged.
    pub(crate) fn doubt_damaged(&self, peer: &Peer) {
        let (region, own) = (peer.id(), peer.peer().id);
        let learn = move |shard: &Self| shard.0.log_loss.list(region, own);
        learn(self);
        self.tell_others(learn);
        if !peer.is_doubted() {
            peer.doubt();
        }
    }
}

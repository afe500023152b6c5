//! Hibernation: an idle region gets no ticks and sends no messages.
//!
//! 1. A leader that has had no read for a while, and no other work for a moment, turns its
//!    heartbeats into *offers*. An offer names the end of the log, and the liveness epoch of the
//!    leader's store.
//! 2. A follower that has applied that log accepts in its response, and hibernates.
//! 3. The leader hibernates when all followers have accepted, except those on dead stores.
//!
//! A call or a message wakes a peer. A follower also wakes when its leader's store falls silent or
//! tells another epoch.
//!
//! Invariant: after an offer, the leader keeps offering or hibernates; or it learns within an
//! election timeout that the follower is awake; or its store ends the epoch. So no follower sleeps
//! through the loss of its leader, whichever messages are lost.
//!
//! Safety does not depend on any of this. To Raft a hibernating peer is one whose ticks are late,
//! and its lease runs out by the clock.

use super::Peer;
use super::compaction::Compaction;
use super::roster::StoreLiveness;
use super::states::{Busy, Lifecycle};
use pinion_raft::{Message, MessageKind};
use pinion_types::{LogIndex, PeerId, StoreId, Term};
use std::cell::{Cell, RefCell};

/// Election timeouts without a read after which a region hibernates. Too few: more reads wait a
/// round trip for a new lease. Too many: regions with rare reads never hibernate.
const UNREAD_ELECTIONS: usize = 2;
/// The part of an election timeout without other work after which it does. A write to a hibernating
/// region waits for nothing, so the heartbeats need only cost as much as hibernating and waking.
const IDLE_PART: usize = 3;

/// The term and the lease stamp of a heartbeat. Later heartbeats have greater ones.
type HeartbeatId = (Term, u64);

/// A peer's way into hibernation and out of it.
#[derive(Default)]
pub(super) struct Hibernation {
    /// The peer's number in the roster while it is hibernating; 0 while it is awake.
    number: Cell<u64>,
    /// Ticks since the last work of any kind, and since the last read.
    idle_ticks: Cell<usize>,
    unread_ticks: Cell<usize>,
    is_offering: Cell<bool>,
    /// The offers whose followers are not known to be awake again.
    pub(super) offers: RefCell<Vec<Offer>>,
    /// The latest heartbeat that this follower has received.
    heard: Cell<HeartbeatId>,
    /// The epoch of the offer that this follower has accepted.
    epoch: Cell<u64>,
}

/// The offers to one follower.
#[derive(Clone)]
pub(super) struct Offer {
    to: pinion_types::Peer,
    epoch: u64,
    /// The first offer since the leader was last in use, and the latest one.
    first: Option<HeartbeatId>,
    latest: HeartbeatId,
    is_accepted: bool,
    /// Ticks since the latest offer.
    ticks: usize,
}

impl Peer {
    /// Whether the peer is hibernating.
    pub(crate) fn is_hibernating(&self) -> bool {
        self.hibernation.number.get() != 0
    }

    /// The peer becomes one of its core's. It begins awake.
    pub(crate) fn enter_roster(&self) {
        self.roster.role_changed.notify();
        self.roster.set_awake(self.id, self.hibernation.number.take());
    }

    /// The peer is no longer one of its core's.
    pub(crate) fn leave_roster(&self) {
        self.roster.remove(self.id, self.hibernation.number.take());
        self.revoke_offers(|_| true);
    }

    /// Keeps the peer from hibernating for a while, so that its lease lasts. Does not wake it.
    pub(super) fn note_read(&self) {
        self.hibernation.unread_ticks.set(0);
        self.note_use();
    }

    /// Keeps the peer from hibernating for a moment. Does not wake it.
    fn note_use(&self) {
        self.hibernation.idle_ticks.set(0);
        self.hibernation.is_offering.set(false);
    }

    /// Wakes the peer, and keeps it awake for a moment. Its next iteration wakes the other members.
    pub(crate) fn wake(&self) {
        self.note_use();
        if self.is_hibernating() {
            let leader = self.leader().and_then(|leader| self.roster.store(leader.store));
            self.end_hibernation();
            self.node.borrow_mut().resume(leader.is_some_and(|store| !store.is_live));
        }
    }

    fn end_hibernation(&self) {
        self.renew_locations();
        self.enter_roster();
    }

    fn hibernate(&self) {
        if !self.is_hibernating() {
            self.hibernation.number.set(self.roster.set_hibernating(self.id));
            // A follower counts no ticks from now on, and may be elected when it wakes.
            self.hibernation.unread_ticks.set(usize::MAX);
        }
    }

    /// Whether the peer is hibernating, and a store's liveness stands for the messages of this
    /// member.
    pub(super) fn is_vouched_for(&self, id: PeerId) -> bool {
        if !self.is_hibernating() {
            return false;
        }
        let store = self.member(id).and_then(|member| self.roster.live_store(member.store));
        store.is_some_and(|store| match self.is_leader() {
            true => self.has_accepted(id),
            false => self.follows(id) && store.epoch == self.hibernation.epoch.get(),
        })
    }

    /// Whether the peer must wake because the liveness of a store has changed.
    pub(crate) fn is_woken_by(
        &self,
        store: StoreId,
        before: StoreLiveness,
        now: StoreLiveness,
    ) -> bool {
        let Some(member) = self.region().peer_on(store) else { return false };
        if !self.is_leader() {
            return self.is_hibernating()
                && self.follows(member.id)
                && !self.is_vouched_for(member.id);
        }
        // A member that comes back may lag, or may have lost its log.
        let is_back = now.is_live && (!before.is_live || now.incarnation != before.incarnation);
        is_back || !self.has_live_quorum()
    }

    /// Counts a tick of an awake peer. A leader may hibernate now.
    pub(crate) fn tick_hibernation(&self, election_ticks: usize) {
        self.revoke_offers(|offer| {
            offer.ticks += 1;
            offer.ticks > election_ticks || self.is_mute()
        });
        self.hibernation.idle_ticks.update(|ticks| ticks.saturating_add(1));
        self.hibernation.unread_ticks.update(|ticks| ticks.saturating_add(1));
        let is_idle = self.hibernation.idle_ticks.get() > election_ticks.div_ceil(IDLE_PART)
            && self.hibernation.unread_ticks.get() > UNREAD_ELECTIONS * election_ticks;
        let offers = is_idle && self.may_offer();
        let has_offered = self.hibernation.is_offering.replace(offers);
        if offers && !has_offered {
            for offer in self.hibernation.offers.borrow_mut().iter_mut() {
                (offer.first, offer.is_accepted) = (None, false);
            }
        }
        if offers && self.all_needed(|member| self.has_accepted(member.id)) {
            self.hibernate();
        }
    }

    fn revoke_offers(&self, is_due: impl FnMut(&mut Offer) -> bool) {
        for offer in self.hibernation.offers.borrow_mut().extract_if(.., is_due) {
            self.roster.revoke(offer.to.store, offer.epoch);
        }
    }

    fn may_offer(&self) -> bool {
        let last = self.applied().0;
        self.serves()
            && self.needs_no_ticks()
            && self.has_live_quorum()
            && self.all_needed(|member| self.is_live(member) && self.matched(member.id) == last)
            && !self.is_transferring()
    }

    fn needs_no_ticks(&self) -> bool {
        (self.lifecycle.get(), self.busy.get()) == (Lifecycle::Active, Busy::Idle)
            && self.is_drained()
            && !self.is_doubted()
            && !self.is_joint()
            && !self.is_merging()
            && self.has_member(self.replica.id)
            && self.compaction.get() != Compaction::Refused
            && self.feed.compactable_through() >= self.merged_at.get()
            && self.reads.borrow().is_empty()
    }

    /// Whether `is_so` holds for all other members, except those whose store is dead.
    fn all_needed(&self, is_so: impl Fn(&pinion_types::Peer) -> bool) -> bool {
        self.region().peers.iter().all(|member| {
            let is_dead = || self.roster.store(member.store).is_some_and(|store| !store.is_live);
            member.id == self.replica.id
                || is_so(member)
                || (is_dead() && !self.is_reached(member.id))
        })
    }

    fn is_live(&self, member: &pinion_types::Peer) -> bool {
        member.id == self.replica.id || self.roster.live_store(member.store).is_some()
    }

    fn has_live_quorum(&self) -> bool {
        self.region().has_quorum(|member| self.is_live(member))
    }

    fn has_accepted(&self, id: PeerId) -> bool {
        self.hibernation.offers.borrow().iter().any(|offer| offer.to.id == id && offer.is_accepted)
    }

    fn follows(&self, id: PeerId) -> bool {
        self.node.borrow().soft_state().leader == id
    }

    /// Makes an outgoing heartbeat an offer, or a response an acceptance, if it is time for that.
    pub(crate) fn annotate_hibernation(&self, to: pinion_types::Peer, message: &mut Message) {
        let id = (message.term, message.lease);
        match message.kind {
            MessageKind::Heartbeat if self.hibernation.is_offering.get() && message.lease != 0 => {
                let Some(StoreLiveness { own_epoch: epoch, .. }) = self.roster.live_store(to.store)
                else {
                    return;
                };
                (message.index, message.reject_hint) = (self.applied().0, LogIndex(epoch));
                let mut offers = self.hibernation.offers.borrow_mut();
                let before = offers.extract_if(.., |offer| offer.to.id == to.id).next();
                let is_accepted = before.as_ref().is_some_and(|before| before.is_accepted);
                let first = before.and_then(|before| before.first).or(Some(id));
                offers.push(Offer { to, epoch, first, latest: id, is_accepted, ticks: 0 });
            }
            MessageKind::HeartbeatResponse
                if self.is_hibernating() && id == self.hibernation.heard.get() =>
            {
                message.index = self.applied().0;
            }
            _ => {}
        }
    }

    /// Wakes the peer for an incoming message, or lets it accept an offer.
    pub(super) fn note_message(&self, message: &Message) {
        self.note_answer(message);
        if message.kind == MessageKind::ReadIndex {
            self.note_read();
        }
        match message.kind {
            MessageKind::Heartbeat if self.accepts(message) => self.hibernate(),
            MessageKind::HeartbeatResponse
                if message.index != LogIndex(0) || !self.is_hibernating() => {}
            _ if !self.is_hibernating() => self.note_use(),
            MessageKind::Append | MessageKind::Heartbeat
                if self.follows(message.from) && message.term == self.term() =>
            {
                self.end_hibernation();
            }
            // The leader campaigns, so it no longer leads.
            MessageKind::PreVote if self.follows(message.from) && message.term > self.term() => {
                self.end_hibernation();
                self.node.borrow_mut().resume(true);
            }
            // Raft ignores the request, as it does while it hears from a leader.
            MessageKind::PreVote if self.leader().is_some_and(|it| self.is_vouched_for(it.id)) => {}
            _ => self.wake(),
        }
    }

    /// Learns from a follower's message whether the follower is hibernating.
    fn note_answer(&self, message: &Message) {
        let mut offers = self.hibernation.offers.borrow_mut();
        let Some(at) = offers.iter().position(|offer| offer.to.id == message.from) else {
            return;
        };
        let (offer, id) = (&mut offers[at], (message.term, message.lease));
        let is_awake = match message.kind {
            MessageKind::HeartbeatResponse => {
                offer.is_accepted =
                    message.index != LogIndex(0) && offer.first.is_some_and(|first| id >= first);
                id > offer.latest
            }
            // These name a term that has not begun.
            MessageKind::PreVote | MessageKind::PreVoteResponse => false,
            _ => message.term > offer.latest.0,
        };
        if is_awake {
            offers.swap_remove(at);
        }
    }

    /// Notes a heartbeat, and returns whether it is an offer that this follower accepts.
    fn accepts(&self, heartbeat: &Message) -> bool {
        let (id, epoch) = ((heartbeat.term, heartbeat.lease), heartbeat.reject_hint.0);
        self.hibernation.heard.update(|heard| heard.max(id));
        let store = || self.roster.live_store(self.leader()?.store);
        let accepts = (heartbeat.index, heartbeat.term) == self.applied()
            && id == self.hibernation.heard.get()
            && heartbeat.term == self.term()
            && self.follows(heartbeat.from)
            && store().is_some_and(|store| store.epoch == epoch)
            && self.needs_no_ticks();
        if accepts {
            self.hibernation.epoch.set(epoch);
        }
        accepts
    }
}

//! Messages between the peers of a region on different stores.
//!
//! A peer's messages leave by its core's links. An incoming link may end on any core of the store,
//! which passes each message to the core of its region. If the region is not on this store, a
//! message can create its peer, provided that the sender names this store as a member. Such a peer
//! is *uninitialized*: it votes, and waits for a snapshot.
//!
//! A peer is never created if the store has removed it before, or if another region of this store
//! has keys of its range. That region has not applied a split yet.

use crate::cluster::inquiry::is_inquiry;
use crate::cluster::message_checks::may_be_member;
use crate::core::Shard;
use crate::error::ShardError;
use crate::records::meta::Meta;
use crate::records::structures::Tombstone;
use crate::replica::{Past, Peer, Sender, is_initial};
use pinion_capnp::link::RegionMessage;
use pinion_engine::NewTree;
use pinion_raft::{Message, MessageKind};
use pinion_types::{CoreId, Epoch, LogIndex, PeerId, Region, RegionId, Term};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// How often to check whether a peer that is to be deleted has applied its current entry.
const APPLYING_WAIT: Duration = Duration::from_millis(1);
/// Requests for votes that are kept until their region is there. Of more, those of the lowest ids
/// are dropped, as any message may be.
const EARLY_REQUESTS_MAX: usize = 1024;
/// Bytes of keys and context of a request that is kept. Without it the election takes a second.
const EARLY_REQUEST_BYTES_MAX: usize = 4 << 10;
/// Peers of a core that wait for their first snapshot. A message creates no further one until some
/// have got theirs. Its sender tries again.
const UNINITIALIZED_MAX: usize = 1024;

impl Shard {
    /// Sends a peer's messages to the other members. Messages without an address are reported to
    /// Raft as lost.
    pub(crate) fn send_to_peers(&self, peer: &Rc<Peer>, messages: Vec<Message>) {
        for message in messages.into_iter().filter(|_| !peer.is_mute()) {
            let to = message.to;
            if message.kind == MessageKind::Snapshot {
                self.send_snapshot(peer, message);
                continue;
            }
            match self.addressed(peer, message) {
                Some((core, message)) => self.send_message(core, message),
                None => peer.report_unreachable(to),
            }
        }
    }

    /// Addresses a message of a peer, and returns the core that it is for. `None` if the receiver's
    /// store is not known.
    pub(crate) fn addressed(
        &self,
        peer: &Peer,
        message: Message,
    ) -> Option<(CoreId, RegionMessage)> {
        let to = peer.member(message.to)?;
        let region = peer.region();
        let (start, end) = match is_initial(&message) || message.kind == MessageKind::Snapshot {
            true => (region.start.clone(), region.end.clone()),
            false => (Vec::new(), Vec::new()),
        };
        let addressed = RegionMessage {
            region: peer.id(),
            epoch: region.epoch,
            from: peer.peer(),
            to,
            start,
            end,
            from_core: self.0.core,
            gone: false,
            message,
        };
        Some((peer.core_of(to.id), addressed))
    }

    /// A message to this peer of a region was lost.
    pub(crate) fn message_lost(&self, region: RegionId, to: PeerId) {
        if let Some(peer) = self.peer(region) {
            peer.report_unreachable(to);
        }
    }

    /// Takes messages of another store. Passes those for other cores on.
    pub(crate) fn receive_messages(&self, messages: Vec<RegionMessage>) {
        let mut elsewhere: BTreeMap<CoreId, Vec<RegionMessage>> = BTreeMap::new();
        for message in messages.into_iter().filter(|message| self.is_credible(message)) {
            let core = self.core_of(message.region);
            if core == self.0.core {
                self.receive_message(message);
            } else {
                elsewhere.entry(core).or_default().push(message);
            }
        }
        for (core, messages) in elsewhere {
            // If the core's mailbox is full the messages are lost, as they may be in a network.
            self.try_tell(core, move |shard| shard.receive_messages_here(messages));
        }
    }

    /// The core of this store that has a region, or that would create its peer.
    pub(crate) fn core_of(&self, region: RegionId) -> CoreId {
        let cores = self.0.mailbox.cores();
        let home = self.0.homes.borrow().get(&region).copied();
        // Regions of cores that no longer exist move to other cores.
        home.filter(|core| usize::from(core.0) < cores).unwrap_or_else(|| {
            // Ids have gaps of equal length: a region takes some for its peers.
            let spread = region.0.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
            let core = spread % cores as u64;
            CoreId(u16::try_from(core).expect("cores are counted in u16"))
        })
    }

    /// Takes messages for regions of this core.
    pub(crate) fn receive_messages_here(&self, messages: Vec<RegionMessage>) {
        for message in messages {
            self.receive_message(message);
        }
    }

    /// Takes a message for a region of this core.
    pub(crate) fn receive_message(&self, message: RegionMessage) {
        if message.to.store != self.0.store || self.0.stopping.get() {
            return;
        }
        let Some(peer) = self.peer(message.region) else { return self.receive_for_nobody(message) };
        if is_inquiry(&message) {
            return self.answer_inquiry(&peer, &message);
        }
        if peer.is_silent() {
            return;
        }
        let (own, conf_ver) = (peer.peer().id, peer.region().epoch.conf_ver);
        // Nobody removes the only voter without its vote. A leader applies its removal itself, or
        // asks when it has lost its quorum.
        let may_be_removed = || {
            let is_credible = peer.has_member(message.from.id) || !peer.knows_all_members();
            is_credible && !peer.is_only_voter() && !peer.is_leader()
        };
        if message.to.id != own {
            // This store has a later peer of the region by now. The present one was removed and has
            // not heard of it.
            if message.to.id > own && message.epoch.conf_ver > conf_ver && may_be_removed() {
                self.destroy(&peer);
            }
            return;
        }
        if message.gone {
            if may_be_removed() && (message.epoch.conf_ver > conf_ver || !peer.has_member(own)) {
                self.destroy(&peer);
            }
            return;
        }
        let is_removed = !peer.is_uninitialized()
            && message.epoch.conf_ver < conf_ver
            && !peer.has_member(message.from.id);
        if is_removed {
            return self.tell_removed(&peer, message.from, message.from_core);
        }
        if !may_be_member(&peer, &message) {
            return log::debug!(
                "region {}: peer {} is no member, and is not heard",
                peer.id(),
                message.from.id
            );
        }
        if !message.message.entries.is_empty() && self.is_behind(&peer) {
            return;
        }
        if self.0.ending.get() && message.message.kind == MessageKind::TimeoutNow {
            // The sender does not know yet that this store stops, and wants it to lead.
            return;
        }
        if !peer.hears(message.from.id) {
            return;
        }
        let from = Sender {
            peer: message.from,
            core: message.from_core,
            conf_ver: message.epoch.conf_ver,
        };
        let may_commit = message.message.kind == MessageKind::AppendResponse && peer.is_leader();
        peer.step(from, message.message);
        if may_commit {
            // A turn would wait for the log, which may be writing the next entries.
            self.0.metrics.turn_at.set(pinion_runtime::now());
            return self.advance(&peer);
        }
        self.enqueue(&peer);
    }

    /// Tells a peer that it is no longer a member.
    pub(crate) fn tell_removed(&self, peer: &Peer, removed: pinion_types::Peer, core: CoreId) {
        if removed.store == self.0.store {
            return;
        }
        let message = RegionMessage {
            region: peer.id(),
            epoch: peer.region().epoch,
            from: peer.peer(),
            to: removed,
            from_core: self.0.core,
            gone: true,
            ..RegionMessage::default()
        };
        self.send_message(core, message);
    }

    /// Handles a message for a region that is not on this store. It may create the peer.
    fn receive_for_nobody(&self, message: RegionMessage) {
        let (region, to) = (message.region, message.to.id);
        let buried = self.0.tombstones.borrow().get(&region).copied().unwrap_or_default().peer;
        if message.gone || to <= buried {
            return;
        }
        // The message may have been sent by an outdated route, or another core may not have
        // reported yet that it has the region.
        if !self.knows_all_regions() || self.core_of(region) != self.0.core {
            return;
        }
        if !is_initial(&message.message) {
            // Its sender leads. If the store had this peer and has forgotten it, the leader must
            // replace it.
            let is_forgotten = to < self.0.doubts.borrow().forgotten_below;
            if is_forgotten && !self.0.in_transition.borrow().contains(&region) {
                self.0.links.forgotten.borrow_mut().insert(to);
            }
            return;
        }
        let waiting = self.peers().iter().filter(|peer| peer.is_uninitialized()).count();
        if waiting + self.0.in_transition.borrow().len() >= UNINITIALIZED_MAX {
            return log::debug!("region {region} gets no peer yet: {waiting} wait for snapshots");
        }
        let is_early = self.has_keys_of(region, &message.start, &message.end);
        if is_early || !self.0.in_transition.borrow_mut().insert(region) {
            return self.keep_early_request(message);
        }
        let shard = self.clone();
        pinion_runtime::spawn(async move {
            match shard.create_uninitialized(region, to, message.epoch).await {
                Ok(()) => shard.receive_message(message),
                Err(error) => shard.fail(&error),
            }
        });
    }

    /// Keeps a request for a vote until this store has the region's peer. The store that applies a
    /// split first asks for votes at once. Without them the new region would have no leader until
    /// the next election, a second later.
    fn keep_early_request(&self, message: RegionMessage) {
        log::debug!("core {}: region {} is not here yet", self.0.core, message.region);
        let bytes = message.start.len() + message.end.len() + message.message.context.len();
        if bytes > EARLY_REQUEST_BYTES_MAX || message.message.snapshot.is_some() {
            return;
        }
        let mut early = self.0.early_requests.borrow_mut();
        early.insert(message.region, message);
        if early.len() > EARLY_REQUESTS_MAX {
            early.pop_first();
        }
    }

    /// Passes on the request that came before a region's peer, if there was one.
    pub(crate) fn deliver_early_request(&self, region: RegionId) {
        let early = self.0.early_requests.borrow_mut().remove(&region);
        if let Some(message) = early {
            self.receive_messages(vec![message]);
        }
    }

    /// Whether another region of this store has keys in this range.
    pub(crate) fn has_keys_of(&self, id: RegionId, start: &[u8], end: &[u8]) -> bool {
        let range = Region { start: start.to_vec(), end: end.to_vec(), ..Region::default() };
        self.router().overlapping(&range).any(|route| route.region.id != id)
    }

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
        let generation = self.next_generation(region);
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
            self.0.engine.create_region(new, nowhere, (Term(0), 0, LogIndex(0))).await
        };
        let what = format_args!("region {region}: making its peer");
        let patience = self.0.engine.patience();
        let made = patience.wait_for(what, || self.0.ending.get(), create).await?;
        let peer = self.recover_peer(made, Past::None).await?;
        log::debug!("core {}: peer {own} of region {region} waits for a snapshot", self.0.core);
        // The store may have had this peer before, and have forgotten what it promised.
        self.doubt_again(&peer);
        self.hold_peer(&peer);
        self.settle(region);
        self.0.in_transition.borrow_mut().remove(&region);
        Ok(())
    }

    /// Deletes a peer that is no longer a member, with its data and its log. A tombstone remains,
    /// so that the peer never comes back.
    pub(crate) fn destroy(&self, peer: &Rc<Peer>) {
        if !peer.set_removed() {
            return;
        }
        let (region, own) = (peer.id(), peer.peer().id);
        log::info!("core {}: peer {own} of region {region} was removed", self.0.core);
        self.0.in_transition.borrow_mut().insert(region);
        self.remove_peer(region);
        self.forget_doubts(peer);
        let tombstone = Tombstone { region, peer: own, generation: peer.generation() };
        peer.abandon(true);
        let (shard, peer) = (self.clone(), peer.clone());
        pinion_runtime::spawn(async move {
            while peer.is_applying() || peer.is_installing() {
                pinion_runtime::sleep(APPLYING_WAIT).await;
            }
            // This must not happen while a split is being applied: until then the route prevents
            // that a message creates the region that the split is about to create.
            shard.bury(tombstone);
            let remove = async || shard.0.engine.remove_region(region, tombstone.encode()).await;
            let what = format_args!("region {region}: removing its peer");
            let patience = shard.0.engine.patience();
            match patience.wait_for(what, || shard.0.ending.get(), remove).await {
                Ok(()) => {
                    shard.0.in_transition.borrow_mut().remove(&region);
                    // The directory must be free first, because another core may create the
                    // region's next peer as soon as it knows of the removal.
                    shard.tell_others(move |shard| shard.bury(tombstone));
                }
                Err(error) => shard.fail(&error.into()),
            }
        });
    }

    /// The generation for a new peer of a region on this store.
    fn next_generation(&self, region: RegionId) -> u64 {
        self.0.tombstones.borrow().get(&region).map_or(0, |buried| buried.generation + 1)
    }

    /// Records that a peer of this store was removed, and forgets its route.
    pub(crate) fn bury(&self, tombstone: Tombstone) {
        let Tombstone { region, peer, .. } = tombstone;
        self.0.homes.borrow_mut().remove(&region);
        let mut tombstones = self.0.tombstones.borrow_mut();
        let there = tombstones.entry(region).or_default();
        *there = there.later(tombstone);
        let mut router = self.0.router.borrow_mut();
        let is_own = |route: &crate::core::router::Route| {
            route.region.peer_on(self.0.store).is_none_or(|own| own.id <= peer)
        };
        if router.get(region).is_some_and(is_own) {
            router.remove(region);
        }
    }
}

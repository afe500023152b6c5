//! Messages that arrive from the peers of other stores.
//!
//! An incoming link may end on any core of the store, which passes each message to the core of its
//! region. If the region is not on this store, a message can create its peer, provided that the
//! sender names this store as a member. Such a peer is *uninitialized*: it votes, and waits for a
//! snapshot.
//!
//! A peer is never created if the store has removed it before, or if another region of this store
//! has keys of its range. That region has not applied a split yet.

use crate::cluster::message_checks::may_be_member;
use crate::cluster::stale_peer::{answer_for_merged, is_inquiry};
use crate::driver::Driver;
use crate::replica::{Peer, Sender, is_initial};
use pinion_capnp_server::link::RegionMessage;
use pinion_raft::MessageKind;
use pinion_types::CoreId;
use pinion_types::small_map::SmallMap;
use std::rc::Rc;

/// Peers of a core that wait for their first snapshot. A message creates no further one until some
/// have got theirs. Its sender tries again.
const UNINITIALIZED_MAX: usize = 1024;

impl Driver {
    /// Takes messages of another store. Passes those for other cores on.
    pub(crate) fn receive_messages(&self, mut messages: Vec<RegionMessage>) {
        messages.retain(|message| self.cluster.is_credible(message));
        let mut elsewhere: SmallMap<CoreId, Vec<RegionMessage>> = SmallMap::new();
        for message in messages.extract_if(.., |it| self.core.core_of(it.region) != self.core.id())
        {
            elsewhere.entry(self.core.core_of(message.region)).or_default().push(message);
        }
        self.receive_messages_here(messages);
        for (core, mut messages) in elsewhere {
            let passing = self.core.transport().relay().admit(core, &mut messages);
            // If the core's mailbox is full the messages are lost, as they may be in a network.
            self.core.try_tell(core, move |driver: &Driver| {
                driver.receive_messages_here(messages);
                drop(passing);
            });
        }
    }

    /// Takes messages for regions of this core.
    pub(crate) fn receive_messages_here(&self, messages: Vec<RegionMessage>) {
        if messages.is_empty() {
            return;
        }
        self.core.work_queue().read_clock();
        let mut committing = Vec::with_capacity(messages.len());
        let mut messages = messages.into_iter();
        while let Some(message) = messages.next() {
            if let Some(next) = messages.as_slice().first() {
                self.core.regions().prefetch(next.region);
            }
            self.receive_message(message, &mut committing);
        }
        // An iteration would wait for the log, which may be writing the next entries.
        self.advance(&committing);
    }

    /// Takes a message for a region of this core. Adds a leader to `committing` if the message may
    /// have committed entries.
    fn receive_message(&self, message: RegionMessage, committing: &mut Vec<Rc<Peer>>) {
        if message.to.store != self.core.store() || self.core.shutdown().is_stopping() {
            return;
        }
        let Some(peer) = self.core.peer(message.region) else {
            return self.receive_for_nobody(message);
        };
        if is_inquiry(&message) {
            return match message.message.kind {
                MessageKind::PreVote => self.cluster.answer_inquiry(&peer, &message),
                _ => super::copies::receive(self, &peer, message),
            };
        }
        if peer.is_silent() {
            return self.changes.departures().keep(message);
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
                self.changes.destroy(&peer);
            }
            return;
        }
        if message.gone {
            if may_be_removed() && (message.epoch.conf_ver > conf_ver || !peer.has_member(own)) {
                self.changes.destroy(&peer);
            }
            return;
        }
        let is_removed = !peer.is_uninitialized()
            && message.epoch.conf_ver < conf_ver
            && !peer.has_member(message.from.id);
        if is_removed {
            return self.cluster.tell_removed(&peer, message.from);
        }
        if !may_be_member(&peer, &message) {
            return log::debug!(
                "region {}: peer {} is no member, and is not heard",
                peer.id(),
                message.from.id
            );
        }
        if !message.message.entries.is_empty() && self.is_behind(&peer, &message.message) {
            return;
        }
        if self.core.shutdown().is_ending() && message.message.kind == MessageKind::TimeoutNow {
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
            heard: self.core.work_queue().now(),
        };
        let may_commit = message.message.kind == MessageKind::AppendResponse && peer.is_leader();
        if message.message.kind == MessageKind::Heartbeat {
            self.cluster.catch_up().hear(&self.core, &peer, &message.message);
        }
        peer.step(from, message.message);
        // Raft may also have asked its storage for entries or for a snapshot.
        match peer.has_work() || peer.waits_for_storage() {
            true if may_commit => committing.push(peer),
            true => self.core.work_queue().enqueue(&peer),
            false => {}
        }
    }

    /// Handles a message for a region that is not on this store. It may create the peer.
    fn receive_for_nobody(&self, message: RegionMessage) {
        let (region, to) = (message.region, message.to.id);
        if is_inquiry(&message) {
            return answer_for_merged(&self.cluster, &message);
        }
        if message.gone || self.core.regions().is_buried(region, to) {
            return;
        }
        // The message may have been sent by an outdated route, or another core may not have
        // reported yet that it has the region.
        if !self.core.knows_all_regions() || self.core.core_of(region) != self.core.id() {
            return;
        }
        if !is_initial(&message.message) {
            // Its sender leads. If the store had this peer and has forgotten it, the leader must
            // replace it.
            if !self.core.regions().is_in_transition(region) {
                self.core.repair().doubts().note_missing(to);
            }
            return;
        }
        if self.core.regions().has_keys_of(region, &message.start, &message.end) {
            return self.core.regions().keep_early_request(message);
        }
        let waiting =
            self.core.regions().awake().iter().filter(|peer| peer.is_uninitialized()).count();
        if waiting + self.core.regions().transitions() >= UNINITIALIZED_MAX {
            return log::debug!("region {region} gets no peer yet: {waiting} wait for snapshots");
        }
        if !self.core.regions().begin_transition(region) {
            return self.core.regions().keep_early_request(message);
        }
        let driver = self.clone();
        pinion_runtime::spawn(async move {
            match driver.changes.create_uninitialized(region, to, message.epoch).await {
                Ok(()) => driver.receive_messages_here(vec![message]),
                Err(error) => driver.core.fail(&error),
            }
        });
    }
}

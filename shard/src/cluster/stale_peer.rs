//! How a peer finds out that it was removed while nobody could tell it.
//!
//! A peer without a leader may have been removed. A learner never campaigns, so nobody answers it.
//! A voter asks its members for votes, but they may all have been removed since. So such a peer
//! asks every store whether the region still has it.
//!
//! The question is addressed to peer 0, which does not exist. So no peer takes it for a Raft
//! message, and no peer is created for it. A peer that knows a later configuration without the
//! sender answers that the sender was removed; this is final, because peer ids are never reused. An
//! uninitialized peer asks with the epoch in which another peer knew it as a member.
//!
//! A region that was merged has no peer left to answer. Any store does that knows of the merge.

use crate::cluster::ClusterState;
use crate::replica::Peer;
use pinion_capnp_server::link::RegionMessage;
use pinion_raft::{Message, MessageKind};
use pinion_types::{Epoch, PeerId};

/// The receiver of a question: no peer.
const NOBODY: PeerId = PeerId(0);

/// Whether a message asks if its sender is still a member.
pub(crate) fn is_inquiry(message: &RegionMessage) -> bool {
    message.to.id == NOBODY && !message.gone
}

/// Answers a question about a region that this store does not have, if the region was merged.
pub(crate) fn answer_for_merged(cluster: &ClusterState, question: &RegionMessage) {
    let RegionMessage { region, epoch, from, .. } = *question;
    if cluster.core.regions().was_merged(region, &question.start, epoch.version) {
        let gone = RegionMessage {
            region,
            epoch: Epoch { conf_ver: epoch.conf_ver + 1, ..epoch },
            from: pinion_types::Peer { store: cluster.core.store(), ..from },
            to: from,
            from_core: cluster.core.id(),
            gone: true,
            ..RegionMessage::default()
        };
        cluster.send_message(gone);
    }
}

impl ClusterState {
    /// Asks every store whether a peer is still a member of its region.
    pub(crate) fn inquire(&self, peer: &Peer) {
        log::debug!(
            "core {}: peer {} of region {} hears of no leader",
            self.core.id(),
            peer.peer().id,
            peer.id()
        );
        for store in self.core.transport().stores().others() {
            let question = RegionMessage {
                region: peer.id(),
                epoch: peer.region().epoch,
                from: peer.peer(),
                to: pinion_types::Peer { id: NOBODY, store, ..Default::default() },
                start: peer.region().start.clone(),
                from_core: self.core.id(),
                message: Message {
                    kind: MessageKind::PreVote,
                    from: peer.peer().id,
                    to: NOBODY,
                    term: peer.term(),
                    ..Message::default()
                },
                ..RegionMessage::default()
            };
            self.send_message(question);
        }
    }

    /// Tells the sender that it was removed, if that is certain.
    pub(crate) fn answer_inquiry(&self, peer: &Peer, question: &RegionMessage) {
        let asker = question.from.id;
        if peer.is_leader() && peer.has_member(asker) {
            // The member needs a heartbeat.
            peer.wake();
        }
        if peer.is_uninitialized() || peer.is_silent() || peer.has_member(asker) {
            return;
        }
        if question.epoch.conf_ver <= peer.region().epoch.conf_ver {
            self.tell_removed(peer, question.from);
        }
    }
}

//! Addressing the messages of a peer to the other members of its region. They leave by the links of
//! the peer's core.

use crate::cluster::ClusterState;
use crate::replica::{Peer, is_initial};
use pinion_capnp_server::link::RegionMessage;
use pinion_raft::{Message, MessageKind};

impl ClusterState {
    /// Addresses a message of a peer. `None` if the receiver's store is not known.
    pub(crate) fn addressed(&self, peer: &Peer, mut message: Message) -> Option<RegionMessage> {
        let to = peer.member(message.to)?;
        peer.annotate_hibernation(to, &mut message);
        if message.kind == MessageKind::Heartbeat {
            self.catch_up.review(&self.core, peer);
            peer.mark_needed(&mut message);
        }
        let region = peer.region();
        let (start, end) = match is_initial(&message) || message.kind == MessageKind::Snapshot {
            true => (region.start.clone(), region.end.clone()),
            false => (Vec::new(), Vec::new()),
        };
        Some(RegionMessage {
            region: peer.id(),
            epoch: region.epoch,
            from: peer.peer(),
            to,
            start,
            end,
            from_core: self.core.id(),
            gone: false,
            message,
        })
    }

    /// Sends a message to the receiver's store. If the store is not known yet, the message is lost:
    /// Raft sends it again with the next heartbeat.
    pub(crate) fn send_message(&self, message: RegionMessage) {
        match self.core.transport().link(message.to.store) {
            Some(link) => {
                link.reserve_for_regions(self.core.regions().count());
                link.send(message);
            }
            None => log::debug!("store {} is not known yet", message.to.store),
        }
    }

    /// Tells a peer that it is no longer a member.
    pub(crate) fn tell_removed(&self, peer: &Peer, removed: pinion_types::Peer) {
        if removed.store == self.core.store() {
            return;
        }
        let message = RegionMessage {
            region: peer.id(),
            epoch: peer.region().epoch,
            from: peer.peer(),
            to: removed,
            from_core: self.core.id(),
            gone: true,
            ..RegionMessage::default()
        };
        self.send_message(message);
    }
}

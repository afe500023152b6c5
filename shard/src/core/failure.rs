//! Errors after which a core, or one of its peers, cannot go on.

use crate::core::Shard;
use crate::error::ShardError;
use crate::replica::Peer;

impl Shard {
    /// Why this core has stopped serving; `None` while it serves.
    pub fn failure(&self) -> Option<String> {
        self.0.shutdown.failure()
    }

    /// Waits until this core stops serving because of an error. Returns the error. Only one task
    /// may wait.
    pub async fn until_failed(&self) -> String {
        self.0.shutdown.until_failed().await
    }

    /// Takes a peer out of its region, because its data is damaged.
    pub(crate) fn doubt_damaged(&self, peer: &Peer) {
        let (region, own) = (peer.id(), peer.peer().id);
        self.tell_all(move |shard| shard.0.repair.doubts().list(region, own));
        if !peer.is_doubted() {
            peer.doubt();
        }
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.0.shutdown.has_failed()
    }

    /// Handles an error that keeps a peer from going on. If its data is damaged, that peer alone
    /// ends.
    pub(crate) fn fail_peer(&self, peer: &Peer, error: &ShardError) {
        if !error.is_damage() {
            return self.fail(error);
        }
        log::error!("region {}: this store's replica ends: {error}", peer.id());
        self.stop_peer(peer);
    }

    /// Stops a damaged peer until its region's leader replaces it, or an administrator lets it go
    /// on.
    pub(crate) fn stop_peer(&self, peer: &Peer) {
        peer.set_broken();
        self.doubt_damaged(peer);
    }

    /// Stops serving after an error that the core cannot handle, and reports it. Acknowledged data
    /// stays as it is.
    pub(crate) fn fail(&self, error: &ShardError) {
        // The cores of a stopping store stop one after the other. The next start completes what
        // waited for a stopped core, or for something that was short.
        if self.0.shutdown.is_ending() && error.may_pass() {
            return log::debug!(
                "core {} stops, and does without what it waited for: {error}",
                self.0.core
            );
        }
        log::error!("core {} stops serving: {error}", self.0.core);
        self.0.shutdown.fail(error.to_string());
        for peer in self.peers() {
            peer.abandon(false);
        }
    }
}

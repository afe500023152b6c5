//! Errors after which a core, or one of its peers, cannot go on.

use crate::core::Core;
use crate::error::ShardError;
use crate::replica::Peer;
use pinion_types::Refusal;

impl Core {
    /// Why this core has stopped serving; `None` while it serves.
    pub(crate) fn failure(&self) -> Option<String> {
        self.shutdown.failure()
    }

    /// Takes a peer out of its region, because its data is damaged.
    pub(crate) fn doubt_damaged(&self, peer: &Peer) {
        let (region, own) = (peer.id(), peer.peer().id);
        self.tell_all(move |core: &Core| core.repair.doubts().list(region, own));
        if !peer.is_doubted() {
            peer.doubt();
        }
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.shutdown.has_failed()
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
        if self.shutdown.is_ending() && error.may_pass() {
            return log::debug!(
                "core {} stops, and does without what it waited for: {error}",
                self.id
            );
        }
        log::error!("core {} stops serving: {error}", self.id);
        self.shutdown.fail(error.to_string());
        for peer in self.peers() {
            peer.abandon(false);
        }
    }

    /// Refuses a call when the core has failed.
    pub(crate) fn check_failure(&self) -> Result<(), Refusal> {
        match self.failure() {
            Some(failure) => {
                Err(Refusal::Internal(format!("core {} stopped serving: {failure}", self.id)))
            }
            None => Ok(()),
        }
    }

    /// Refuses a write that the disk has no space for, or that the log cannot take, and says why.
    pub(crate) fn check_writes(&self) -> Result<(), Refusal> {
        self.engine.check_writes().map_err(|error| ShardError::from(error).refusal())
    }

    /// Whether this core should lead regions: it can write, and does not stop.
    pub(crate) fn is_fit_to_lead(&self) -> bool {
        self.engine.accepts_writes()
            && !self.transport.reachability().is_withdrawn()
            && !self.shutdown.is_ending()
    }
}

//! Whether a peer remembers everything that it has promised. If its store has lost part of its log,
//! the peer may have forgotten a vote, or an entry that it acknowledged.

use super::Peer;
use pinion_types::{LogIndex, PeerId, Refusal, Term};

/// Whether the peer's votes and acknowledgements count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trust {
    /// The peer's votes and acknowledgements count.
    Whole,
    /// The peer may have forgotten promises, or tables of it are damaged. It is silent until the
    /// leader of its region replaces it.
    Doubted,
    /// Too few voters of the region are trusted for a quorum, so the region goes on from the newest
    /// log. This peer supports only the voter that has it. When the peer has applied an entry of a
    /// later term than all entries that existed before, it has everything that is left, and is
    /// trusted again.
    Follows {
        /// The voter with the newest log.
        newest: PeerId,
        /// The term of the last entry of that log.
        last_term: Term,
    },
    /// Damaged data keeps the peer from applying its log. It is silent until the leader of its
    /// region replaces it, or an administrator lets it go on alone.
    Broken,
    /// The peer remembers its promises, but entries that it must apply are damaged. It is silent
    /// like a broken one, and is opened again if other members send it these entries.
    Lacking,
}

impl Peer {
    /// The store has lost part of its log, or of this peer's tables: the peer takes no part in the
    /// region until it is replaced.
    pub(crate) fn doubt(&self) {
        self.wake();
        self.trust.set(Trust::Doubted);
        self.node.borrow_mut().step_down();
        self.abandon(true);
    }

    /// The peer cannot apply its log, because of damaged data.
    pub(crate) fn set_broken(&self) {
        self.wake();
        self.trust.set(Trust::Broken);
        self.node.borrow_mut().step_down();
        self.abandon(true);
        self.stop_applying();
    }

    /// The peer cannot apply its log until it has copies of its damaged entries.
    pub(crate) fn set_lacking(&self) {
        self.set_broken();
        self.trust.set(Trust::Lacking);
    }

    pub(crate) fn is_lacking(&self) -> bool {
        self.trust.get() == Trust::Lacking
    }

    /// Whether damage keeps the peer from applying its log.
    pub(crate) fn is_broken(&self) -> bool {
        matches!(self.trust.get(), Trust::Broken | Trust::Lacking)
    }

    /// The answer to every call, if damage has stopped the region's only replica.
    #[cold]
    pub(crate) fn refusal_if_stopped(&self) -> Option<Refusal> {
        (self.is_broken() && self.is_alone()).then(|| Refusal::Corruption {
            file: format!("regions/{}", self.id),
            offset: 0,
            message: format!(
                "region {} has stopped, because its only replica is damaged. The store's log names \
                 the file. See `pinion cluster recover`",
                self.id
            ),
        })
    }

    /// Whether the peer's own log may be compacted through `index` now.
    pub(crate) fn may_compact(&self, index: LogIndex) -> bool {
        let is_idle = self.is_driven() && !self.is_silent() && !self.is_applying();
        is_idle && index <= self.node.borrow().applied().min(self.applied.get().0)
    }

    /// Trusts a peer that was doubted only because the store did not know which ids were new.
    pub(crate) fn trust_again(&self) {
        self.trust.set(Trust::Whole);
    }

    /// Whether the peer may have forgotten promises.
    pub(crate) fn is_doubted(&self) -> bool {
        self.trust.get() != Trust::Whole
    }

    /// Whether the peer sends nothing to the others.
    pub(crate) fn is_mute(&self) -> bool {
        matches!(self.trust.get(), Trust::Doubted | Trust::Broken | Trust::Lacking)
    }

    /// Whether the peer supports the voter with the newest log.
    pub(crate) fn is_following(&self) -> bool {
        matches!(self.trust.get(), Trust::Follows { .. })
    }

    /// Whether the peer must neither campaign nor lead.
    pub(crate) fn is_passive(&self) -> bool {
        match self.trust.get() {
            Trust::Whole => false,
            Trust::Doubted | Trust::Broken | Trust::Lacking => true,
            Trust::Follows { newest, .. } => newest != self.replica.id,
        }
    }

    /// Whether the peer accepts messages of `from`.
    pub(crate) fn hears(&self, from: PeerId) -> bool {
        match self.trust.get() {
            Trust::Whole => true,
            Trust::Doubted | Trust::Broken | Trust::Lacking => false,
            Trust::Follows { newest, .. } => newest == from || newest == self.replica.id,
        }
    }

    /// Supports the voter that has the newest log. If that is this peer, it starts an election.
    pub(crate) fn follow_newest(&self, newest: PeerId, last_term: Term) {
        if !self.is_doubted() || self.is_broken() {
            return;
        }
        let last_term = match self.trust.get() {
            // The newest log may have grown by an entry of its new leader.
            Trust::Follows { last_term: before, .. } => before.min(last_term),
            _ => last_term,
        };
        self.trust.set(Trust::Follows { newest, last_term });
        if newest == self.replica.id {
            self.lead();
        }
    }

    /// Trusts the peer again if it has applied an entry of the leader that was elected from the
    /// newest log. Returns whether that has just happened.
    pub(crate) fn regains_trust(&self) -> bool {
        let is_whole = matches!(
            self.trust.get(),
            Trust::Follows { last_term, .. } if self.applied.get().1 > last_term
        );
        if is_whole {
            self.trust.set(Trust::Whole);
        }
        is_whole
    }
}

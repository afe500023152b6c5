//! Checks of a node's invariants. No message can break one, whatever it contains.

use super::Raft;
use crate::{HardState, MessageKind, NO_PEER, RawNode, Role, Storage, confchange};

impl<S: Storage> RawNode<S> {
    /// Panics if the node breaks an invariant. It takes time in proportion to the entries in
    /// memory, and does not ask the storage.
    pub fn check_invariants(&self) {
        let raft = self.raft();
        raft.log.check_invariants();
        raft.check_configuration();
        raft.check_messages();
        if raft.role == Role::Leader {
            raft.check_leader();
        } else {
            raft.check_other_role();
        }
    }
}

impl<S: Storage> Raft<S> {
    fn check_configuration(&self) {
        let configuration = &self.tracker.configuration;
        let checked = confchange::check_invariants(configuration, &self.tracker.progress);
        assert!(checked.is_ok(), "the configuration and the progress agree: {checked:?}");
        if let Some(snapshot) = self.log.unstable().snapshot() {
            assert!(
                snapshot.metadata.conf_state.is_equivalent(&configuration.to_conf_state()),
                "the configuration is that of the snapshot until the snapshot is installed"
            );
        }
    }

    fn check_messages(&self) {
        for message in &self.messages {
            assert!(
                !matches!(message.kind, MessageKind::AppendResponse | MessageKind::VoteResponse),
                "a vote or an acknowledgement waits until its write is durable"
            );
            assert!(message.commit <= self.log.committed, "a message commits nothing by itself");
        }
    }

    fn check_leader(&self) {
        let last = self.log.last();
        assert_eq!(self.leader, self.id, "a leader follows nobody else");
        assert_eq!(last.term, self.term, "a leader's log ends in its own term");
        assert!(self.term_start <= last.index, "a leader has the first entry of its term");
        for (_, progress) in self.tracker.progress.iter() {
            progress.check_invariants(last.index);
        }
        if self.log.committed < self.term_start {
            assert!(
                self.read_only.is_empty(),
                "a leader chooses no read index before it has committed in its term"
            );
        }
    }

    fn check_other_role(&self) {
        assert!(!self.holds_lease(), "only a leader holds a lease");
        assert!(self.read_only.is_empty(), "only a leader confirms reads");
        assert_eq!(self.transferee, NO_PEER, "only a leader transfers leadership");
        if self.role == Role::Candidate {
            assert_eq!(self.vote, self.id, "a candidate has voted for itself");
        }
    }
}

/// Guards a hard state that is about to replace `stored` on disk.
#[inline]
pub(crate) fn check_hard_state(stored: HardState, next: HardState) {
    assert!(next.term >= stored.term, "a term never goes back");
    assert!(next.commit >= stored.commit, "a commit index never goes back");
    assert!(
        next.term > stored.term || stored.vote == NO_PEER || next.vote == stored.vote,
        "a node votes once in a term"
    );
}

//! Continues a node in another one of the same process, without an election.
//!
//! A restarted leader must not lead in its old term: it may have sent entries that its log has
//! lost, and would take answers to its old heartbeats for answers to new ones. A handover avoids
//! both. It is made only when the whole log is durable, and it carries the numbers of the rounds
//! and the stamps of the lease. To the other members the node has only paused.

use pinion_types::{LogIndex, PeerId};

use super::Raft;
use crate::lease::{Lease, LeaseStamps};
use crate::log::EntryId;
use crate::read_only::{ReadOnly, ReadRequest};
use crate::tracker::Tracker;
use crate::{HardState, RawNode, Role, SoftState, Storage};

/// The state that a node keeps only in memory. It can be sent to another thread.
#[derive(Debug)]
pub struct Handover {
    id: PeerId,
    hard_state: HardState,
    soft_state: SoftState,
    last: EntryId,
    tracker: Tracker,
    transferee: PeerId,
    pending_conf_index: LogIndex,
    term_start: LogIndex,
    announced_through: LogIndex,
    lease: Option<LeaseStamps>,
    read_only: ReadOnly,
    reads_before_commit: Vec<ReadRequest>,
    election_elapsed: usize,
}

impl<S: Storage> RawNode<S> {
    /// The state for [`RawNode::take_over`]. `None` while the node has anything to write, send or
    /// apply. Only one of the two nodes may get messages, ticks or proposals afterwards.
    pub fn handover(&self) -> Option<Handover> {
        let raft = self.raft();
        let is_still = !self.has_ready()
            && raft.log.unstable().len() == 0
            && raft.log.unstable().snapshot().is_none()
            && raft.log.applied == raft.log.committed;
        is_still.then(|| Handover {
            id: raft.id,
            hard_state: raft.hard_state(),
            soft_state: raft.soft_state(),
            last: raft.log.last(),
            tracker: raft.tracker.clone(),
            transferee: raft.transferee,
            pending_conf_index: raft.pending_conf_index,
            term_start: raft.term_start,
            announced_through: raft.announced_through,
            lease: raft.lease.as_ref().map(Lease::stamps),
            read_only: raft.read_only.clone(),
            reads_before_commit: raft.reads_before_commit.clone(),
            election_elapsed: raft.election_elapsed,
        })
    }

    /// Continues where another node has stopped. This node must have just started, from a copy of
    /// that node's storage and with the same clock. Snapshots in transfer count as failed.
    ///
    /// Returns `false` and stays a follower if the two nodes differ in what is stored.
    pub fn take_over(&mut self, handover: Handover) -> bool {
        let raft = self.raft_mut();
        let fits = (raft.id, raft.hard_state(), raft.log.last())
            == (handover.id, handover.hard_state, handover.last)
            && raft.tracker.configuration == handover.tracker.configuration;
        if fits {
            raft.take_over(handover);
        }
        fits
    }
}

impl<S: Storage> Raft<S> {
    fn take_over(&mut self, handover: Handover) {
        SoftState { leader: self.leader, role: self.role } = handover.soft_state;
        self.tracker = handover.tracker;
        self.transferee = handover.transferee;
        self.pending_conf_index = handover.pending_conf_index;
        self.term_start = handover.term_start;
        self.announced_through = handover.announced_through;
        self.read_only = handover.read_only;
        self.reads_before_commit = handover.reads_before_commit;
        self.election_elapsed = handover.election_elapsed;
        if let Some((lease, stamps)) = self.lease.as_mut().zip(handover.lease) {
            lease.set_stamps(stamps);
        }
        if self.role == Role::Leader {
            self.log.charge_from(self.log.last_index().next());
            let members: Vec<PeerId> = self.tracker.progress.iter().map(|(id, _)| id).collect();
            for member in members {
                self.report_snapshot(member, false);
            }
            self.broadcast_heartbeat();
        }
    }
}

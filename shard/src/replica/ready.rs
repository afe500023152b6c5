//! A peer's part in an iteration of the core: what Raft has to write and send, and what follows
//! when the write is durable.
//!
//! Raft writes asynchronously: the log may be writing several parts at once. A committed entry may
//! be applied before this store's own log has it durably. This is safe for the tree: the record of
//! a flush follows the entries in the same log, so it cannot be durable before they are.

use super::{Peer, ProposalRound};
use crate::replica::storage::kind_byte;
use pinion_engine::log::Record;
use pinion_raft::{Entry, Message, Role, Snapshot, Work, Write};
use pinion_runtime::Instant;
use pinion_types::{LogIndex, RegionId};
use std::ops::Range;
use std::rc::Rc;

/// What a peer writes to the log in one iteration.
pub(crate) struct PeerWrite {
    /// Raft's request: entries, hard state, and the messages to send when they are durable.
    append: Write,
    /// Of the proposals among its entries.
    times: Option<Rc<ProposalRound>>,
    /// Its entries in the list of the iteration. A write with a snapshot has its own list.
    entries: Range<usize>,
}

impl PeerWrite {
    /// Whether the write must be synced before the peer goes on.
    pub(crate) fn must_sync(&self) -> bool {
        self.append.must_sync()
    }

    /// The snapshot that has to be installed first, if any.
    pub(crate) fn snapshot(&self) -> Option<&Snapshot> {
        self.append.snapshot.as_deref()
    }

    /// Adds the records of this write to `to`.
    pub(crate) fn records<'a>(
        &'a self,
        stream: RegionId,
        all_entries: &'a [Entry],
        to: &mut Vec<Record<'a>>,
    ) {
        if let Some(state) = self.append.hard_state {
            to.push(Record::HardState {
                stream,
                term: state.term,
                vote: state.vote.0,
                commit: state.commit,
            });
        }
        let entries = self.append.entries.iter().chain(&all_entries[self.entries.clone()]);
        to.extend(entries.map(|entry| Record::Entry {
            stream,
            index: entry.index,
            term: entry.term,
            kind: kind_byte(entry.kind),
            payload: &entry.data,
        }));
    }
}

impl Peer {
    /// Gives Raft the queued commands and reads.
    pub(crate) fn collect(&self, round: &Rc<ProposalRound>) {
        self.propose_pending(round);
        self.ask_reads();
    }

    /// Takes from Raft what is to be written and applied. The messages, and a commit index that is
    /// not part of the write, are left in `work`.
    pub(crate) fn take_work(
        &self,
        work: &mut Work,
        all_entries: &mut Vec<Entry>,
    ) -> Option<PeerWrite> {
        let start = all_entries.len();
        let write = self.node.borrow_mut().take_work_into(work, all_entries);
        if !work.committed_entries.is_empty() {
            self.queue_committed(work.committed_entries.drain(..));
        }
        if !work.read_states.is_empty() {
            self.take_read_states(work.read_states.drain(..));
        }
        if work.soft_state.is_some() {
            self.roster.role_changed.notify();
        }
        if work.soft_state.is_some_and(|state| state.role != Role::Leader) {
            self.drop_reads();
            self.forget_compaction();
        } else if work.soft_state.is_some() {
            self.roster.elections_won.update(|count| count + 1);
        }
        let (mut append, mut entries) = (write?, start..all_entries.len());
        if append.snapshot.is_some() {
            (append.entries, entries) = (all_entries.split_off(start), 0..0);
        }
        self.writing.set(self.writing.get() + 1);
        Some(PeerWrite { append, times: self.round_times.take(), entries })
    }

    /// Tells the followers the commit index in the next iteration, even without new entries.
    pub(crate) fn announce_commit(&self) {
        self.node.borrow_mut().announce_commit();
    }

    /// A write is durable since `now`. Raft commits the entries that a quorum has. Adds the
    /// messages for other peers to `to`.
    pub(crate) fn persisted(&self, persist: PeerWrite, now: Instant, to: &mut Vec<Message>) {
        if let Some(times) = &persist.times {
            times.set_durable(now);
        }
        self.writing.set(self.writing.get() - 1);
        self.node.borrow_mut().written_into(persist.append, to);
    }

    /// Whether Raft has accepted the snapshot at `index`, and it is not installed yet.
    pub(crate) fn awaits_snapshot(&self, index: LogIndex) -> bool {
        self.node.borrow().pending_snapshot() == Some(index)
    }

    /// Reports to Raft how far its entries are applied. Returns whether that is further now.
    pub(crate) fn acknowledge_applied(&self) -> bool {
        self.node.borrow_mut().report_applied(self.applied.get().0)
    }

    /// Whether the peer has work for another iteration.
    pub(crate) fn has_work(&self) -> bool {
        self.is_due.get() || self.has_unasked_reads() || self.node.borrow().has_ready()
    }

    /// Whether Raft lacks entries or a snapshot. An iteration starts the task that gets them.
    pub(crate) fn waits_for_storage(&self) -> bool {
        self.node.borrow().storage().lacks_something()
    }

    /// Marks the peer as queued. Returns `false` if it was queued already.
    pub(crate) fn enqueue(&self) -> bool {
        !self.queued.replace(true)
    }

    /// The loop has taken the peer from its queue.
    pub(crate) fn dequeued(&self) {
        self.queued.set(false);
    }
}

//! A peer's part in a turn of the core: what Raft has to write and send, and what follows when the
//! write is durable.
//!
//! Raft writes asynchronously: the log may be writing several parts at once. A committed entry may
//! be applied before this store's own log has it durably. This is safe for the tree: the record of
//! a flush follows the entries in the same log, so it cannot be durable before they are.

use super::Peer;
use super::propose::TurnTimes;
use crate::replica::storage::kind_byte;
use pinion_engine::log::Record;
use pinion_raft::{APPEND_THREAD, APPLY_THREAD, Message, Role, Snapshot};
use pinion_runtime::Instant;
use pinion_types::{LogIndex, RegionId};
use std::rc::Rc;

/// What a peer writes to the log in one turn.
pub(crate) struct Persist {
    /// Raft's request: entries, hard state, and the messages to send when they are durable.
    append: Message,
    must_sync: bool,
    /// Of the proposals among its entries.
    times: Option<Rc<TurnTimes>>,
}

/// The result of one turn of a peer.
#[derive(Default)]
pub(crate) struct Turn {
    /// What to write to the log.
    pub(crate) persist: Option<Persist>,
    /// Messages for other peers that may be sent at once.
    pub(crate) messages: Vec<Message>,
}

impl Persist {
    /// Whether the write must be synced before the peer goes on.
    pub(crate) fn must_sync(&self) -> bool {
        self.must_sync
    }

    /// The snapshot that has to be installed first, if any.
    pub(crate) fn snapshot(&self) -> Option<&Snapshot> {
        self.append.snapshot.as_deref()
    }

    /// Adds the records of this write to `to`.
    pub(crate) fn records<'a>(&'a self, stream: RegionId, to: &mut Vec<Record<'a>>) {
        if let Some(state) = self.append.hard_state() {
            to.push(Record::HardState {
                stream,
                term: state.term,
                vote: state.vote.0,
                commit: state.commit,
            });
        }
        to.extend(self.append.entries.iter().map(|entry| Record::Entry {
            stream,
            index: entry.index,
            term: entry.term,
            kind: kind_byte(entry.kind),
            payload: &entry.data,
        }));
    }
}

impl Peer {
    /// Runs the peer's part of a turn: proposes the queued commands, and takes from Raft what is to
    /// be written and sent. The turn began at `now`.
    pub(crate) fn collect(&self, now: Instant) -> Option<Turn> {
        self.propose_pending(now);
        self.ask_reads();
        self.take_ready()
    }

    /// Takes from Raft what is to be written, sent and applied, without new proposals.
    pub(crate) fn take_ready(&self) -> Option<Turn> {
        let mut node = self.node.borrow_mut();
        if !node.has_ready() {
            return None;
        }
        let mut ready = node.ready();
        let mut turn = Turn::default();
        for mut message in ready.messages.drain(..) {
            match message.to {
                APPEND_THREAD => {
                    // A commit index alone needs no sync. Responses wait for earlier writes anyway.
                    let must_sync = ready.must_sync || message.snapshot.is_some();
                    self.writing.set(self.writing.get() + 1);
                    let times = self.turn_times.take();
                    turn.persist = Some(Persist { append: message, must_sync, times });
                }
                APPLY_THREAD => {
                    self.queue_committed(message.entries.drain(..));
                    self.to_acknowledge.borrow_mut().append(&mut message.responses);
                }
                _ => turn.messages.push(message),
            }
        }
        let lost_leadership = ready.soft_state.is_some_and(|state| state.role != Role::Leader);
        let read_states = std::mem::take(&mut ready.read_states);
        node.recycle(ready);
        drop(node);
        self.take_read_states(read_states.into_iter());
        if lost_leadership {
            self.drop_reads();
            self.forget_compaction();
        }
        Some(turn)
    }

    /// A write is durable since `now`. Raft commits the entries that a quorum has. Returns the
    /// messages for other peers.
    pub(crate) fn persisted(&self, persist: Persist, now: Instant) -> Vec<Message> {
        if let Some(times) = &persist.times {
            times.set_durable(now);
        }
        self.writing.set(self.writing.get() - 1);
        let mut node = self.node.borrow_mut();
        let mut for_others = persist.append.responses;
        let own = for_others.extract_if(.., |response| response.to == self.replica.id);
        for response in own {
            // Raft refuses a response that belongs to an earlier term. That is no error.
            let _ = node.step_local(response);
        }
        for_others
    }

    /// Whether Raft has accepted the snapshot at `index`, and it is not installed yet.
    pub(crate) fn awaits_snapshot(&self, index: LogIndex) -> bool {
        self.node.borrow().pending_snapshot() == Some(index)
    }

    /// Reports to Raft how far its entries are applied. Returns whether that is further now.
    pub(crate) fn acknowledge_applied(&self) -> bool {
        let applied = self.applied.get().0;
        let mut waiting = self.to_acknowledge.borrow_mut();
        let done = waiting.partition_point(|response| response.index <= applied);
        if done > 0 {
            let mut node = self.node.borrow_mut();
            for response in waiting.drain(..done) {
                let _ = node.step_local(response);
            }
        }
        done > 0
    }

    /// Whether the peer has work for another turn.
    pub(crate) fn has_work(&self) -> bool {
        self.is_due.get() || self.has_unasked_reads() || self.node.borrow().has_ready()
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

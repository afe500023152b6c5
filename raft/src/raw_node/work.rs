//! Asynchronous writes for a driver that has many nodes and their storage on one thread.
//!
//! The protocol is that of [`crate::Config::async_storage_writes`], with calls in place of the
//! messages to the storage threads. All nodes share the buffers of one [`Work`], and a commit index
//! alone is no write. The driver takes the work, makes each [`Write`] durable in order, and reports
//! back with [`RawNode::written`] and [`RawNode::report_applied`].

use pinion_types::{LogIndex, PeerId};

use super::{RawNode, ReadState, SoftState, changed};
use crate::log::EntryId;
use crate::raft::{Appended, check_hard_state};
use crate::{Entry, HardState, Message, MessageKind, Snapshot, Storage};

/// Work that does not wait for a write. The driver empties the lists before it uses them again.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Work {
    /// The node's role and leader, if one of them has changed.
    pub soft_state: Option<SoftState>,
    /// A new commit index that no [`Write`] contains. It may be stored later, or never.
    pub commit: Option<LogIndex>,
    /// Messages to send at once.
    pub messages: Vec<Message>,
    /// Entries to apply.
    pub committed_entries: Vec<Entry>,
    /// Reads whose index is known now.
    pub read_states: Vec<ReadState>,
}

/// State to make durable. A write without any still waits for the writes before it.
pub struct Write {
    /// A snapshot that replaces the log and the state machine.
    pub snapshot: Option<Box<Snapshot>>,
    /// Term, vote and commit index, if one of them has changed.
    pub hard_state: Option<HardState>,
    /// Entries to append.
    pub entries: Vec<Entry>,
    /// Whether the write has entries in the driver's list.
    has_listed_entries: bool,
    responses: Vec<Message>,
    /// The last response, if it is a plain acknowledgement. Most writes have no other one.
    acknowledgement: Option<(PeerId, EntryId)>,
    own_acknowledgement: Option<EntryId>,
    appended: Option<Appended>,
}

impl Write {
    /// Whether the write has any state. Then it must be synced.
    pub fn must_sync(&self) -> bool {
        self.has_listed_entries
            || !self.entries.is_empty()
            || self.hard_state.is_some()
            || self.snapshot.is_some()
    }
}

impl<S: Storage> RawNode<S> {
    /// Takes the work that has come up, in place of [`RawNode::ready`].
    pub fn take_work(&mut self, work: &mut Work) -> Option<Write> {
        let mut entries = Vec::new();
        self.take_work_into(work, &mut entries).map(|write| Write {
            entries,
            has_listed_entries: false,
            ..write
        })
    }

    /// The same, but the entries of the write are appended to a list that all nodes share.
    pub fn take_work_into(&mut self, work: &mut Work, entries: &mut Vec<Entry>) -> Option<Write> {
        assert!(self.async_storage_writes, "work is taken with asynchronous writes only");
        assert!(work.committed_entries.is_empty(), "entries of another node were not applied");
        let raft = &mut self.raft;
        if !raft.messages.is_empty() {
            work.messages.append(&mut raft.messages);
        }
        if raft.appends_due {
            // The driver's list is in the processor's cache, and the node's own is not.
            std::mem::swap(&mut raft.messages, &mut work.messages);
            raft.send_due_appends();
            std::mem::swap(&mut raft.messages, &mut work.messages);
        }
        work.soft_state = changed(raft.soft_state(), &mut self.previous_soft);
        let must_sync = raft.log.unstable().has_next_entries()
            || raft.log.unstable().next_snapshot().is_some()
            || (raft.term, raft.vote) != (self.previous_hard.term, self.previous_hard.vote);
        check_hard_state(self.previous_hard, raft.hard_state());
        let hard_state = changed(raft.hard_state(), &mut self.previous_hard);
        work.commit = hard_state.filter(|_| !must_sync).map(|state| state.commit);
        raft.log.next_committed_into(self.apply_unstable, &mut work.committed_entries);
        if !raft.read_states.is_empty() {
            work.read_states.append(&mut raft.read_states);
        }
        if !must_sync && raft.messages_after_append.is_empty() && raft.own_acknowledgement.is_none()
        {
            return None;
        }
        let has_listed_entries = raft.log.unstable().has_next_entries();
        raft.log.unstable().next_entries_into(entries);
        let acknowledgement = raft.messages_after_append.pop_if(|last| {
            last.kind == MessageKind::AppendResponse && !last.reject && last.to != raft.id
        });
        let responses = match raft.messages_after_append.is_empty() {
            true => Vec::new(),
            false => std::mem::take(&mut raft.messages_after_append),
        };
        let snapshot = raft.log.unstable().next_snapshot().cloned().map(Box::new);
        raft.log.accept_unstable();
        Some(Write {
            hard_state: hard_state.filter(|_| must_sync),
            entries: Vec::new(),
            has_listed_entries,
            responses,
            acknowledgement: acknowledgement
                .map(|it| (it.to, EntryId { term: it.term, index: it.index })),
            own_acknowledgement: raft.own_acknowledgement.take(),
            appended: self.appended(snapshot.as_deref()),
            snapshot,
        })
    }

    /// A write is durable, and so are all before it. Returns the messages that may be sent now.
    pub fn written(&mut self, write: Write) -> Vec<Message> {
        let mut messages = Vec::new();
        self.written_into(write, &mut messages);
        messages
    }

    /// The same, but the messages are appended to a list that all nodes share.
    pub fn written_into(&mut self, write: Write, messages: &mut Vec<Message>) {
        let from = self.raft.id;
        for mut response in write.responses {
            match response.to == from {
                // The node ignores its own response if a new term has made it obsolete.
                true => _ = self.raft.step(&mut response),
                false => messages.push(response),
            }
        }
        if let Some((to, EntryId { term, index })) = write.acknowledgement {
            let kind = MessageKind::AppendResponse;
            messages.push(Message { kind, to, from, term, index, ..Message::default() });
        }
        if let Some(id) = write.own_acknowledgement {
            self.raft.acknowledged_own(id);
        }
        // This comes after the node's own acknowledgements, which still need the entries in memory.
        if let Some(appended) = &write.appended {
            self.raft.append_done(appended);
        }
    }

    /// The entries that were handed out are applied up to `index`. Returns whether that is new.
    pub fn report_applied(&mut self, index: LogIndex) -> bool {
        let index = index.min(self.raft.log.applying);
        let is_new = index > self.raft.log.applied;
        if is_new {
            self.raft.applied_to(index);
        }
        is_new
    }
}

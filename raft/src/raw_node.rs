//! The node as its driver sees it: messages and ticks go in, and work comes out.
//!
//! The driver handles a [`Ready`] in this order:
//! 1. It may send `messages` at once.
//! 2. It writes `snapshot`, then `entries` and `hard_state`. It syncs the write if `must_sync` says
//!    so or if there is a snapshot.
//! 3. When the write is done, it sends `messages_after_persist`.
//! 4. It applies `committed_entries`.
//! 5. It gives the `Ready` back with [`RawNode::advance`].
//!
//! With [`Config::async_storage_writes`], steps 2 to 4 are messages instead: see
//! [`MessageKind::StorageAppend`] and [`MessageKind::StorageApply`]. Each of the two storage
//! threads handles its messages in order, and none may be lost. Responses to this node go to
//! [`RawNode::step_local`], the others to the network.

mod work;

pub use work::{Work, Write};

use std::time::Duration;

use bytes::Bytes;
use pinion_types::{LogIndex, PeerId, Term};

use crate::lease::Lease;
use crate::log::EntryId;
use crate::raft::{Appended, Raft, check_hard_state};
use crate::tracker::Tracker;
use crate::{
    APPEND_THREAD, APPLY_THREAD, ApplyAhead, ConfChange, ConfState, Config, Entry, HardState,
    Message, MessageKind, RaftError, Snapshot, Status, Storage, StorageError,
};

/// Capacity up to which a vector is kept for the next [`Ready`].
const KEPT_CAPACITY_MAX: usize = 1024;

/// What a node does in its group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Role {
    /// The node follows a leader, or waits for one.
    #[default]
    Follower,
    /// The node asks for votes.
    Candidate,
    /// The node is the leader.
    Leader,
    /// The node asks whether it would get votes. See pre-vote in the Raft thesis, 9.6.
    PreCandidate,
}

/// State that need not survive a crash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SoftState {
    /// The leader that the node follows: itself if it leads, [`crate::NO_PEER`] if it knows none.
    pub leader: PeerId,
    /// The node's role.
    pub role: Role,
}

/// A read that may be served as soon as `index` is applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadState {
    /// The index that must be applied.
    pub index: LogIndex,
    /// The context that [`RawNode::read_index`] was given.
    pub context: Bytes,
}

/// Work for the driver. The module's documentation has the order.
#[derive(Debug, Default)]
pub struct Ready {
    /// Set when it has changed.
    pub soft_state: Option<SoftState>,
    /// The node's role and leader, if one of them has changed.
    pub hard_state: Option<HardState>,
    /// Term, vote and commit index, if one of them has changed.
    pub entries: Vec<Entry>,
    /// A snapshot that replaces the log and the state machine. `None` with asynchronous writes.
    pub snapshot: Option<Snapshot>,
    /// Entries to apply, after `snapshot`. Empty with asynchronous writes.
    pub committed_entries: Vec<Entry>,
    /// Messages to send at once. With asynchronous writes, also those to the two storage threads.
    pub messages: Vec<Message>,
    /// Messages to send when `snapshot`, `entries` and `hard_state` are durable. Empty with
    /// asynchronous writes.
    pub messages_after_persist: Vec<Message>,
    /// Reads whose index is known now.
    pub read_states: Vec<ReadState>,
    /// Whether the write must be synced, because entries, term or vote have changed. A commit index
    /// alone need not be synced: see [`HardState::commit`].
    pub must_sync: bool,
}

/// A member of a Raft group.
pub struct RawNode<S: Storage> {
    raft: Raft<S>,
    async_storage_writes: bool,
    /// Whether committed entries may be applied before this node's own log holds them durably.
    apply_unstable: bool,
    previous_soft: SoftState,
    previous_hard: HardState,
    /// The node's own votes and acknowledgements. They count when the outstanding `Ready` is done.
    steps_on_advance: Vec<Message>,
    /// The leader's own acknowledgement, if it is not among `steps_on_advance`.
    acknowledged_on_advance: Option<EntryId>,
    /// What is durable when the outstanding `Ready` is done.
    appended_on_advance: Option<Appended>,
    applied_on_advance: Option<LogIndex>,
    /// Whether the driver still has a `Ready` to give back.
    awaits_advance: bool,
    /// A `Ready` that was given back, kept for the memory of its vectors.
    spare: Option<Box<Ready>>,
}

impl<S: Storage> RawNode<S> {
    /// Starts a node from its storage. Reads all entries above the commit index once, page by page.
    ///
    /// Returns [`RaftError::Config`] if the configuration makes no sense, and
    /// [`RaftError::Inconsistent`], [`RaftError::ConfChange`] or [`RaftError::Storage`] if the
    /// stored state does not.
    pub fn new(config: Config, storage: S) -> Result<Self, RaftError> {
        let async_storage_writes = config.async_storage_writes;
        let apply_unstable = !async_storage_writes || config.apply_unpersisted == ApplyAhead::Yes;
        let raft = Raft::new(config, storage)?;
        Ok(Self {
            previous_soft: raft.soft_state(),
            previous_hard: raft.hard_state(),
            raft,
            async_storage_writes,
            apply_unstable,
            steps_on_advance: Vec::new(),
            acknowledged_on_advance: None,
            appended_on_advance: None,
            applied_on_advance: None,
            awaits_advance: false,
            spare: None,
        })
    }

    /// One tick of the driver's clock has passed.
    pub fn tick(&mut self) {
        self.raft.tick();
    }

    /// The driver ticks the node again after a time without ticks. A leader sends heartbeats at
    /// once, and steps down unless a quorum answers within an election timeout. A follower sends
    /// its leader a response to no heartbeat, so that the leader's driver resumes too.
    ///
    /// With `is_leader_lost`, a follower counts the least election timeout as passed. Promises and
    /// leases go by the clock, so a time without ticks does not affect them.
    pub fn resume(&mut self, is_leader_lost: bool) {
        self.raft.resume(is_leader_lost);
    }

    /// From now on a new commit index waits for the next append or heartbeat. It still gets a
    /// message of its own for the first entry of a term, for a configuration change, for a read on
    /// a follower, and after [`RawNode::announce_commit`]. Needs [`Config::batch_append`].
    pub fn hold_back_commits(&mut self) {
        self.raft.announced_through = LogIndex(0);
    }

    /// From now on the leader asks a quorum for each [read index](RawNode::read_index), also for
    /// those of followers and while it holds a lease. The node still makes and keeps promises.
    pub fn distrust_lease(&mut self) {
        self.raft.trusts_lease = false;
    }

    /// Tells the followers a commit index that is held back.
    pub fn announce_commit(&mut self) {
        self.raft.announce_commit();
    }

    /// Starts an election if the node may campaign: it is a voter, does not lead, and has applied
    /// all configuration changes.
    pub fn campaign(&mut self) {
        self.raft.start_election();
    }

    /// Proposes a command. A follower forwards it to the leader unless that is disabled; it may be
    /// lost on the way.
    ///
    /// Returns [`RaftError::ProposalDropped`] with the reason if the command was not taken.
    pub fn propose(&mut self, data: Bytes) -> Result<(), RaftError> {
        if self.raft.role == Role::Leader {
            return self.raft.propose_one(data);
        }
        self.propose_entries(vec![Entry { data, ..Entry::default() }])
    }

    /// Proposes several entries. They get consecutive indexes, or none is taken.
    pub fn propose_entries(&mut self, entries: Vec<Entry>) -> Result<(), RaftError> {
        if self.raft.role == Role::Leader {
            return self.raft.take_proposals(entries);
        }
        let from = self.raft.id;
        self.raft.step(&mut Message {
            kind: MessageKind::Propose,
            from,
            entries,
            ..Message::default()
        })
    }

    /// Proposes a configuration change. If it does not fit the configuration in force, an empty
    /// entry is appended instead.
    pub fn propose_conf_change(&mut self, change: &ConfChange) -> Result<(), RaftError> {
        let entry = Entry { kind: change.entry_kind, data: change.encode()?, ..Entry::default() };
        self.propose_entries(vec![entry])
    }

    /// Puts a committed configuration change into force. The driver calls this when it applies the
    /// entry. It may skip the call to refuse the change, provided that all members do.
    ///
    /// Returns [`RaftError::ConfChange`] if the change does not fit; then nothing changes, on any
    /// member. Returns [`RaftError::Superseded`] if a snapshot has arrived in the meantime; its
    /// configuration is in force already.
    pub fn apply_conf_change(&mut self, change: &ConfChange) -> Result<ConfState, RaftError> {
        self.raft.apply_conf_change(change)
    }

    /// Takes a message of another peer.
    ///
    /// An error means that the message was dropped. It is never the fault of this node, which goes
    /// on.
    pub fn step(&mut self, mut message: Message) -> Result<(), RaftError> {
        self.raft.step_remote(&mut message)
    }

    /// Takes a response of the node's own storage: one that came with a
    /// [`MessageKind::StorageAppend`] or [`MessageKind::StorageApply`] and is addressed to this
    /// node. Such a message never comes from the network.
    pub fn step_local(&mut self, mut message: Message) -> Result<(), RaftError> {
        self.raft.step(&mut message)
    }

    /// Whether there is work for the driver.
    pub fn has_ready(&self) -> bool {
        let raft = &self.raft;
        let hard_state = raft.hard_state();
        raft.appends_due
            || !raft.messages.is_empty()
            || !raft.messages_after_append.is_empty()
            || raft.own_acknowledgement.is_some()
            || raft.log.unstable().has_next_entries()
            || raft.log.has_next_committed(self.apply_unstable)
            || hard_state != self.previous_hard
            || raft.soft_state() != self.previous_soft
            || !raft.read_states.is_empty()
            || raft.log.unstable().next_snapshot().is_some()
    }

    /// Returns the work that has come up. Without asynchronous writes, call [`RawNode::advance`]
    /// before the next call.
    ///
    /// The `Ready` is boxed because it is large. [`RawNode::advance`] takes the box back for reuse.
    pub fn ready(&mut self) -> Box<Ready> {
        assert!(!self.awaits_advance, "a Ready was taken before the last one was given back");
        let mut ready = self.spare.take().unwrap_or_default();
        let raft = &mut self.raft;
        raft.send_due_appends();
        ready.soft_state = changed(raft.soft_state(), &mut self.previous_soft);
        let previous_hard = self.previous_hard;
        check_hard_state(previous_hard, raft.hard_state());
        ready.hard_state = changed(raft.hard_state(), &mut self.previous_hard);
        raft.log.unstable().next_entries_into(&mut ready.entries);
        ready.snapshot = raft.log.unstable().next_snapshot().cloned();
        raft.log.next_committed_into(self.apply_unstable, &mut ready.committed_entries);
        std::mem::swap(&mut ready.messages, &mut raft.messages);
        std::mem::swap(&mut ready.read_states, &mut raft.read_states);
        ready.must_sync = !ready.entries.is_empty()
            || raft.term != previous_hard.term
            || raft.vote != previous_hard.vote;
        if self.async_storage_writes {
            self.address_storage(&mut ready);
        } else {
            self.prepare_advance(&mut ready);
        }
        self.raft.log.accept_unstable();
        ready
    }

    /// Turns everything that is to be written and applied into messages to the two storage threads.
    fn address_storage(&mut self, ready: &mut Ready) {
        let from = self.raft.id;
        let after_append =
            !self.raft.messages_after_append.is_empty() || self.raft.own_acknowledgement.is_some();
        let writes =
            !ready.entries.is_empty() || ready.hard_state.is_some() || ready.snapshot.is_some();
        if writes || after_append {
            let mut responses = std::mem::take(&mut self.raft.messages_after_append);
            responses.extend(self.raft.own_acknowledgement.take().map(|id| Message {
                kind: MessageKind::AppendResponse,
                to: from,
                from,
                term: id.term,
                index: id.index,
                ..Message::default()
            }));
            // This response comes after the node's own acknowledgements, which still need the
            // entries in memory.
            responses.extend(self.appended(ready.snapshot.as_ref()).map(|appended| Message {
                kind: MessageKind::StorageAppendResponse,
                to: from,
                from: APPEND_THREAD,
                term: appended.term,
                log_term: appended.last.term,
                index: appended.last.index,
                snapshot: ready.snapshot.clone().map(Box::new),
                ..Message::default()
            }));
            let HardState { term, vote, commit } = ready.hard_state.unwrap_or_default();
            ready.messages.push(Message {
                kind: MessageKind::StorageAppend,
                to: APPEND_THREAD,
                from,
                term,
                vote,
                commit,
                entries: std::mem::take(&mut ready.entries),
                snapshot: ready.snapshot.take().map(Box::new),
                responses,
                ..Message::default()
            });
        }
        if let Some(last) = ready.committed_entries.last() {
            let response = Message {
                kind: MessageKind::StorageApplyResponse,
                to: from,
                from: APPLY_THREAD,
                index: last.index,
                ..Message::default()
            };
            ready.messages.push(Message {
                kind: MessageKind::StorageApply,
                to: APPLY_THREAD,
                from,
                entries: std::mem::take(&mut ready.committed_entries),
                responses: vec![response],
                ..Message::default()
            });
        }
    }

    /// Keeps the messages of the node to itself until the `Ready` is done.
    fn prepare_advance(&mut self, ready: &mut Ready) {
        let id = self.raft.id;
        let waiting = &mut self.raft.messages_after_append;
        // Almost always all messages go the same way: a leader acknowledges to itself, a follower
        // to its leader.
        if waiting.iter().all(|message| message.to == id) {
            std::mem::swap(waiting, &mut self.steps_on_advance);
        } else if waiting.iter().all(|message| message.to != id) {
            std::mem::swap(waiting, &mut ready.messages_after_persist);
        } else {
            let own = waiting.extract_if(.., |message| message.to == id);
            self.steps_on_advance.extend(own);
            ready.messages_after_persist.append(waiting);
        }
        self.acknowledged_on_advance = self.raft.own_acknowledgement.take();
        self.appended_on_advance = self.appended(ready.snapshot.as_ref());
        self.applied_on_advance = ready.committed_entries.last().map(|entry| entry.index);
        self.awaits_advance = true;
    }

    /// What will be durable when everything that is unstable now is.
    ///
    /// The result names the last unstable entry, which may be later than the last entry of this
    /// `Ready`, and the current term. An acknowledgement of an earlier term is ignored, since
    /// entries may have been replaced and restored in between. Every change of the term causes
    /// another write, so some acknowledgement always counts.
    fn appended(&self, snapshot: Option<&Snapshot>) -> Option<Appended> {
        let log = &self.raft.log;
        let unstable = log.unstable().len() > 0;
        if !unstable && snapshot.is_none() {
            return None;
        }
        Some(Appended {
            term: self.raft.term,
            last: if unstable { log.last() } else { EntryId::default() },
            snapshot: snapshot.map(|snapshot| snapshot.metadata.index),
        })
    }

    /// The work is done: everything is durable, sent and applied. Not used with asynchronous
    /// writes.
    pub fn advance(&mut self, ready: Box<Ready>) {
        assert!(
            !self.async_storage_writes,
            "with asynchronous writes the storage's responses take advance's place"
        );
        assert!(self.awaits_advance, "a Ready was given back twice");
        self.awaits_advance = false;
        let mut steps = std::mem::take(&mut self.steps_on_advance);
        for message in &mut steps {
            // These messages are the node's own. If a new term has made one obsolete, the node
            // ignores it.
            let _ = self.raft.step(message);
        }
        steps.clear();
        self.steps_on_advance = steps;
        if let Some(id) = self.acknowledged_on_advance.take() {
            self.raft.acknowledged_own(id);
        }
        // This comes after the node's own acknowledgements, which still need the entries in memory.
        if let Some(appended) = self.appended_on_advance.take() {
            self.raft.append_done(&appended);
        }
        if let Some(index) = self.applied_on_advance.take() {
            self.raft.applied_to(index);
        }
        self.recycle(ready);
    }

    /// Gives a `Ready` back so that its memory can be reused. Only useful with asynchronous writes,
    /// and optional there.
    pub fn recycle(&mut self, mut ready: Box<Ready>) {
        fn empty<T>(vector: &mut Vec<T>) {
            vector.clear();
            if vector.capacity() > KEPT_CAPACITY_MAX {
                vector.shrink_to(KEPT_CAPACITY_MAX);
            }
        }
        empty(&mut ready.entries);
        empty(&mut ready.committed_entries);
        empty(&mut ready.messages);
        empty(&mut ready.messages_after_persist);
        empty(&mut ready.read_states);
        ready.snapshot = None;
        self.spare = Some(ready);
    }

    /// Asks which index must be applied before a read sees everything that has been acknowledged
    /// until now. The answer arrives in [`Ready::read_states`] with this context. It never arrives
    /// if leadership changes: ask again after a while.
    pub fn read_index(&mut self, context: Bytes) -> Result<(), RaftError> {
        let from = self.raft.id;
        self.raft.step(&mut Message {
            kind: MessageKind::ReadIndex,
            from,
            context,
            ..Message::default()
        })
    }

    /// Returns the index that must be applied before a read that begins now may be answered, by the
    /// lease alone. Returns `None` if this node does not lead, has not committed an entry in its
    /// term, or cannot rule out that another leader was elected. Then use [`RawNode::read_index`].
    /// Reads the clock.
    pub fn lease_read_index(&self) -> Option<LogIndex> {
        self.raft.lease_read_index()
    }

    /// The time of the lease's clock at which every promise ends that this node has made. It is for
    /// [`crate::History::Promised`], after this node has processed its last message. Without a
    /// lease it is 0.
    pub fn promised_until(&self) -> Duration {
        self.raft.lease.as_ref().map_or(Duration::ZERO, Lease::promised_until)
    }

    /// Transfers leadership to a voter. A follower asks its leader to do it. The transfer is given
    /// up after an election timeout.
    pub fn transfer_leader(&mut self, transferee: PeerId) {
        // No role returns an error for this message.
        let _ = self.raft.step(&mut Message {
            kind: MessageKind::TransferLeader,
            from: transferee,
            ..Message::default()
        });
    }

    /// Forgets the leader without starting a new term. The follower then votes as soon as it is
    /// asked.
    pub fn forget_leader(&mut self) {
        self.raft.forget_leader();
    }

    /// Reports that the last message to this peer was probably lost.
    pub fn report_unreachable(&mut self, id: PeerId) {
        self.raft.report_unreachable(id);
    }

    /// Reports whether the snapshot for this peer has arrived.
    pub fn report_snapshot(&mut self, id: PeerId, succeeded: bool) {
        self.raft.report_snapshot(id, succeeded);
    }

    /// Sends heartbeats now, if the node leads.
    pub fn ping(&mut self) {
        if self.raft.role == Role::Leader {
            self.raft.broadcast_heartbeat();
        }
    }

    /// Reports that entries or terms can be read now for which the storage returned
    /// [`StorageError::TemporarilyUnavailable`].
    pub fn entries_available(&mut self) {
        self.raft.entries_available();
    }

    /// Why the node returns no committed entries: they are being fetched, or the storage has
    /// failed.
    pub fn storage_error(&self) -> Option<StorageError> {
        self.raft.log.blocked()
    }

    /// A copy of the node's state.
    pub fn status(&self) -> Status {
        Status::of(&self.raft)
    }

    /// The node's id.
    pub fn id(&self) -> PeerId {
        self.raft.id
    }

    /// The node's role and its leader.
    pub fn soft_state(&self) -> SoftState {
        self.raft.soft_state()
    }

    /// Term, vote and commit index, persisted or not.
    pub fn hard_state(&self) -> HardState {
        self.raft.hard_state()
    }

    /// The last entry's index, persisted or not. After a successful [`RawNode::propose`] on the
    /// leader, this is the index of the new entry.
    pub fn last_index(&self) -> LogIndex {
        self.raft.log.last_index()
    }

    /// Makes the node a follower that knows no leader, in its present term. For a node whose
    /// storage may have forgotten a promise.
    pub fn step_down(&mut self) {
        let term = self.raft.term;
        self.raft.become_follower(term, crate::NO_PEER);
    }

    /// The last entry's term, persisted or not.
    pub fn last_term(&self) -> Term {
        self.raft.log.last().term
    }

    /// The index of a snapshot that the node has accepted and that is not known to be durable.
    pub fn pending_snapshot(&self) -> Option<LogIndex> {
        self.raft.log.unstable().snapshot().map(|snapshot| snapshot.metadata.index)
    }

    /// The index up to which the driver has reported the log as applied.
    pub fn applied(&self) -> LogIndex {
        self.raft.log.applied
    }

    /// The configuration and, on a leader, the progress of its members.
    pub fn tracker(&self) -> &Tracker {
        &self.raft.tracker
    }

    /// The storage that the node reads.
    pub fn storage(&self) -> &S {
        self.raft.log.storage()
    }

    pub(crate) fn raft_mut(&mut self) -> &mut Raft<S> {
        &mut self.raft
    }

    pub(crate) fn raft(&self) -> &Raft<S> {
        &self.raft
    }
}

/// Stores a value, and returns it if it has changed.
fn changed<T: Copy + PartialEq>(now: T, before: &mut T) -> Option<T> {
    (now != *before).then(|| {
        *before = now;
        now
    })
}

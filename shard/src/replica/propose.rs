//! Proposals. Commands wait for the core's next iteration, which combines them into one log entry.

use super::Peer;
use super::compaction::Compaction;
use super::results::ResultSender;
use super::round::{ProposalRound, RoundEntry};
use crate::records::command::{self, CommandsBuilder, CompareAndSwap, Header, NewRegion};
use crate::records::merge::MergeEntry;
use crate::replica::storage::PeerStorage;
use bytes::Bytes;
use pinion_engine::log::Log;
use pinion_raft::{ConfChange, RaftError, RawNode};
use pinion_runtime::Instant;
use pinion_runtime::mailbox::oneshot;
use pinion_txn::latches::LatchGuard;
use pinion_types::{Epoch, LogIndex, Outcome, Oversized, PeerId, Refusal, StoreId, Term};

use std::collections::VecDeque;
use std::rc::Rc;

/// Size at which a shared entry is full, unless a segment of the log is smaller.
const SHARED_ENTRY_BYTES_MAX: usize = 1 << 20;
/// The most that an entry and its record add to the bytes of a call.
const ENTRY_OVERHEAD_BYTES: usize = 1024;

/// What a call was checked against. The proposal is refused if the region's range or the leader's
/// term has changed by the time it is made: another leader may have changed what the call relied
/// on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Basis {
    pub(crate) epoch: Epoch,
    pub(crate) term: Term,
}

/// What may be proposed.
pub(crate) enum Proposal {
    /// An encoded write batch.
    Write(Vec<u8>),
    /// A conditional change of one key.
    CompareAndSwap(CompareAndSwap),
    /// A split at the starts of these regions.
    Split(Vec<NewRegion>),
    /// A step of a merge.
    Merge(MergeEntry),
    /// Compaction of the log through a position.
    Compact(LogIndex, Term),
    /// A change of members, and where the peers sit that it names.
    Change(ConfChange, Vec<(PeerId, StoreId)>),
}

impl Proposal {
    /// Bytes that come from the caller.
    pub(crate) fn byte_len(&self) -> usize {
        match self {
            Self::Write(batch) => batch.len(),
            Self::CompareAndSwap(command) => {
                let values = command.expected.iter().chain(&command.new);
                command.key.len() + values.map(Bytes::len).sum::<usize>()
            }
            Self::Split(new) => {
                new.iter().map(|region| region.start.len() + 8 * (region.peers.len() + 4)).sum()
            }
            Self::Merge(_) | Self::Compact(..) | Self::Change(..) => 0,
        }
    }
}

/// The largest call whose entry fits the log and a message to a follower, in bytes.
pub(super) fn entry_bytes_max(log: &Log) -> usize {
    log.append_bytes_max().min(pinion_capnp::ENTRY_BYTES_MAX).saturating_sub(ENTRY_OVERHEAD_BYTES)
}

/// When the entry of a proposal got how far.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EntryTimes {
    /// When it was given to Raft.
    pub(crate) taken: Instant,
    /// When this store had it on disk, if it was not applied before that.
    pub(crate) durable: Option<Instant>,
    /// When the core turned to applying it.
    pub(crate) applying: Instant,
}

/// What became of a proposal.
pub(crate) struct ProposalResult {
    pub(crate) outcome: Outcome,
    /// `None` if its entry was not applied.
    pub(crate) times: Option<EntryTimes>,
}

/// A caller that waits for its command, and the latches that the command holds until it is applied
/// or refused. The caller may go; its latches stay for as long as its command is on the way.
pub(super) struct ProposalWaiter {
    answer: Caller,
    latches: Option<LatchGuard>,
    times: Option<EntryTimes>,
}

/// The way to the call that has proposed a command.
enum Caller {
    Own(oneshot::Sender<ProposalResult>),
    Shared(ResultSender),
}

impl ProposalWaiter {
    pub(super) fn is_transaction(&self) -> bool {
        self.latches.is_some()
    }

    /// Whether its command rests on the writes of one that was refused.
    fn is_outdated(&self) -> bool {
        self.latches.as_ref().is_some_and(LatchGuard::is_outdated)
    }

    /// Tells the caller what became of its command, and releases the latches.
    pub(super) fn send(self, outcome: Outcome) {
        let Self { answer, latches, times } = self;
        if let (Some(latches), Outcome::Done) = (&latches, &outcome) {
            latches.set_applied();
        }
        match answer {
            // The caller may have gone; ignore the error.
            Caller::Own(sender) => drop(sender.send(ProposalResult { outcome, times })),
            Caller::Shared(mut sender) => sender.send(ProposalResult { outcome, times }),
        }
        drop(latches);
    }
}

/// An entry that is being built, and what its commands were checked against.
struct PendingEntry {
    basis: Basis,
    entry_builder: EntryBuilder,
}

/// An entry that is being built, with the callers that wait for it.
enum EntryBuilder {
    Commands { builder: CommandsBuilder, waiters: Vec<ProposalWaiter> },
    Split { new: Vec<NewRegion>, waiter: ProposalWaiter },
    Merge { entry: MergeEntry, waiter: ProposalWaiter },
    Compact { index: LogIndex, term: Term },
    Change { change: ConfChange, peer_stores: Vec<(PeerId, StoreId)>, waiter: ProposalWaiter },
}

/// Commands that wait for the core's next iteration, in order.
#[derive(Default)]
pub(super) struct Pending {
    entries: VecDeque<PendingEntry>,
    /// Whether the core's next round lists the peer.
    is_in_round: bool,
    /// The memory of an earlier entry, for the next one.
    spare_builder: CommandsBuilder,
    pub(super) spare_waiters: Vec<ProposalWaiter>,
}

/// Entries that wait to be applied, in the order of their indexes. An index may occur several
/// times: a leader that was deposed and elected again may propose at an index that it has used
/// before. Only when an entry is applied at that index is it known which one it is, since the
/// earlier entry may still exist on another member.
#[derive(Default)]
pub(super) struct AwaitedEntries {
    entries: VecDeque<ProposedEntry>,
    /// The term of the last entry that was applied.
    applied_term: Term,
}

impl AwaitedEntries {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    #[inline]
    pub(super) fn check_invariants(&self, applied: LogIndex) {
        let indexes = self.entries.iter().map(|entry| entry.index);
        assert!(
            [applied].into_iter().chain(indexes).is_sorted(),
            "callers wait in the order of the log, for entries that are not applied"
        );
        assert!(
            self.entries.iter().all(|entry| entry.term >= self.applied_term),
            "no caller waits for an entry that a later term has replaced"
        );
    }

    fn push(&mut self, proposed: ProposedEntry) {
        let at = match self.entries.back() {
            Some(last) if last.index > proposed.index => {
                self.entries.partition_point(|there| there.index <= proposed.index)
            }
            _ => self.entries.len(),
        };
        self.entries.insert(at, proposed);
    }

    /// Removes and returns the callers that wait for the entry at `index`, which is applied now.
    /// Callers whose entry was replaced there are told that nothing was done.
    pub(super) fn take(
        &mut self,
        index: LogIndex,
        term: Term,
        applying: Instant,
    ) -> Vec<ProposalWaiter> {
        let mut found = Vec::new();
        while let Some(first) = self.entries.pop_front_if(|first| first.index <= index) {
            if (first.index, first.term) == (index, term) {
                let times = first.round.times(applying);
                found = first.waiters;
                for waiter in &mut found {
                    waiter.times = Some(times);
                }
                continue;
            }
            first.refuse();
        }
        self.refuse_before(term);
        found
    }

    /// An entry of `term` was applied, so waiting entries of earlier terms never will be: terms in
    /// a log never decrease. Refuses them now, because an idle log may never reach their indexes.
    fn refuse_before(&mut self, term: Term) {
        if std::mem::replace(&mut self.applied_term, term) < term {
            let (lost, kept): (VecDeque<_>, _) =
                self.entries.drain(..).partition(|there| there.term < term);
            self.entries = kept;
            lost.into_iter().for_each(ProposedEntry::refuse);
        }
    }

    /// Removes and returns the callers that wait for entries up to `index`.
    fn take_through(&mut self, index: LogIndex) -> Vec<ProposalWaiter> {
        let count = self.entries.partition_point(|there| there.index <= index);
        self.entries.drain(..count).flat_map(|proposed| proposed.waiters).collect()
    }
}

/// An entry that waits to be applied, with its callers.
pub(super) struct ProposedEntry {
    pub(super) index: LogIndex,
    pub(super) term: Term,
    pub(super) waiters: Vec<ProposalWaiter>,
    round: RoundEntry,
}

impl ProposedEntry {
    /// Tells the callers that the entry will never be applied.
    fn refuse(self) {
        for waiter in self.waiters {
            waiter.send(Outcome::Refused(Refusal::StaleCommand));
        }
    }
}

impl EntryBuilder {
    /// The callers of the entry.
    fn into_waiters(self) -> Vec<ProposalWaiter> {
        match self {
            Self::Commands { waiters, .. } => waiters,
            Self::Split { waiter, .. }
            | Self::Merge { waiter, .. }
            | Self::Change { waiter, .. } => vec![waiter],
            Self::Compact { .. } => Vec::new(),
        }
    }

    fn empty() -> Self {
        Self::Commands { builder: CommandsBuilder::default(), waiters: Vec::new() }
    }
}

impl Pending {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    fn push(
        &mut self,
        proposal: Proposal,
        basis: Basis,
        waiter: ProposalWaiter,
        shared_bytes_max: usize,
    ) {
        match proposal {
            Proposal::Write(batch) => {
                let (builder, waiters) = self.shared_entry(batch.len(), basis, shared_bytes_max);
                builder.write(&batch);
                waiters.push(waiter);
            }
            // A compare-and-swap is alone in its entry. After a crash, part of an entry may be
            // applied a second time with the same result. With several conditions that depend on
            // each other, the result could differ.
            Proposal::CompareAndSwap(command) => {
                let mut builder = CommandsBuilder::default();
                builder.compare_and_swap(&command);
                self.make(basis, EntryBuilder::Commands { builder, waiters: vec![waiter] });
                self.make(basis, EntryBuilder::empty());
            }
            Proposal::Split(new) => self.make(basis, EntryBuilder::Split { new, waiter }),
            Proposal::Merge(entry) => self.make(basis, EntryBuilder::Merge { entry, waiter }),
            Proposal::Change(change, peer_stores) => {
                self.make(basis, EntryBuilder::Change { change, peer_stores, waiter });
            }
            Proposal::Compact(index, term) => {
                self.make(basis, EntryBuilder::Compact { index, term });
                waiter.send(Outcome::Done);
            }
        }
    }

    fn make(&mut self, basis: Basis, entry_builder: EntryBuilder) {
        self.entries.push_back(PendingEntry { basis, entry_builder });
    }

    /// Removes and returns what was checked in another term than this one.
    fn take_stale(&mut self, term: Term) -> Vec<EntryBuilder> {
        let is_stale = |entry: &PendingEntry| entry.basis.term != term;
        if !self.entries.iter().any(is_stale) {
            return Vec::new();
        }
        let (stale, current): (VecDeque<_>, _) = self.entries.drain(..).partition(is_stale);
        self.entries = current;
        stale.into_iter().map(|entry| entry.entry_builder).collect()
    }

    /// The entry that unconditional writes share.
    fn shared_entry(
        &mut self,
        bytes: usize,
        basis: Basis,
        bytes_max: usize,
    ) -> (&mut CommandsBuilder, &mut Vec<ProposalWaiter>) {
        let fits = match self.entries.back() {
            Some(PendingEntry {
                basis: there,
                entry_builder: EntryBuilder::Commands { builder, .. },
            }) => {
                *there == basis && (builder.count() == 0 || builder.byte_len() + bytes <= bytes_max)
            }
            _ => false,
        };
        if !fits {
            let builder = std::mem::take(&mut self.spare_builder);
            let waiters = std::mem::take(&mut self.spare_waiters);
            self.make(basis, EntryBuilder::Commands { builder, waiters });
        }
        match self.entries.back_mut() {
            Some(PendingEntry {
                entry_builder: EntryBuilder::Commands { builder, waiters },
                ..
            }) => (builder, waiters),
            _ => unreachable!("an entry for commands was just put there"),
        }
    }
}

impl Peer {
    /// What a call that is checked now may rely on.
    pub(crate) fn basis(&self) -> Basis {
        Basis { epoch: self.region.borrow().epoch, term: self.term() }
    }

    /// Queues a proposal for the core's next iteration. The receiver gets the outcome; dropping it
    /// does not undo anything.
    ///
    /// The proposal is refused if leadership is lost before that iteration, even if it is won
    /// again; if the region's epoch is different when the entry is applied; or if the proposal is
    /// too large for the log.
    pub(crate) fn propose(&self, proposal: Proposal) -> oneshot::Receiver<ProposalResult> {
        let outcome = self.propose_latched(proposal, None);
        self.end_deferral();
        outcome
    }

    /// Proposes a batch as a [notice](Header::is_notice). Once it is applied, the outcome is
    /// `EpochNotMatch`.
    pub(crate) fn propose_notice(&self, batch: Vec<u8>) -> oneshot::Receiver<ProposalResult> {
        let (sender, outcome) = oneshot::channel();
        let waiter = ProposalWaiter { answer: Caller::Own(sender), latches: None, times: None };
        let basis = Basis { epoch: Epoch { version: 0, conf_ver: 0 }, term: self.term() };
        self.pending.borrow_mut().push(Proposal::Write(batch), basis, waiter, 0);
        self.end_deferral();
        outcome
    }

    /// Makes the queued commands part of the next iteration. Returns whether there are any.
    pub(crate) fn end_deferral(&self) -> bool {
        self.is_due.set(!self.pending.borrow().is_empty());
        self.is_due.get()
    }

    /// Marks the peer as part of the core's next round. Returns `false` if it was already.
    pub(crate) fn join_round(&self) -> bool {
        !std::mem::replace(&mut self.pending.borrow_mut().is_in_round, true)
    }

    /// That round begins. Returns whether the peer still has commands for it.
    pub(crate) fn begin_round(&self) -> bool {
        self.pending.borrow_mut().is_in_round = false;
        self.end_deferral()
    }

    /// Frees the memory that is kept for the next entry, so that only busy peers have any.
    pub(crate) fn release_buffers(&self) {
        let pending = &mut *self.pending.borrow_mut();
        pending.entries.shrink_to_fit();
        (pending.spare_builder, pending.spare_waiters) = Default::default();
    }

    /// Queues a proposal that holds latches until it is applied or refused. It is deferred until
    /// [`Self::end_deferral`] is called for it or for a later one.
    pub(crate) fn propose_latched(
        &self,
        proposal: Proposal,
        latches: Option<LatchGuard>,
    ) -> oneshot::Receiver<ProposalResult> {
        self.check_latches(latches.as_ref());
        let (sender, outcome) = oneshot::channel();
        let answer = Caller::Own(sender);
        let waiter = ProposalWaiter { answer, latches, times: None };
        let (got, limit) = (proposal.byte_len(), self.entry_bytes_max);
        let is_possible = got <= pinion_capnp::ENTRY_BYTES_MAX - ENTRY_OVERHEAD_BYTES;
        if got > limit && !(is_possible && super::one_key::is_for_one_key(&proposal)) {
            let what = format!("the bytes of what is written at once to region {}", self.id);
            let what = Oversized::other(what);
            let refused = Refusal::TooLarge { what, limit: limit as u64, got: got as u64 };
            waiter.send(Outcome::Refused(refused));
            return outcome;
        }
        let shared_bytes_max = SHARED_ENTRY_BYTES_MAX.min(limit);
        self.pending.borrow_mut().push(proposal, self.basis(), waiter, shared_bytes_max);
        outcome
    }

    /// Whether an encoded write batch is small enough for [`Self::propose_part`].
    pub(crate) fn takes_part(&self, batch: &[u8]) -> bool {
        batch.len() <= self.entry_bytes_max
    }

    /// Like [`Self::propose_latched`] for an encoded write batch, without a channel of its own.
    pub(crate) fn propose_part(
        &self,
        batch: &[u8],
        result: ResultSender,
        latches: Option<LatchGuard>,
    ) {
        assert!(self.takes_part(batch), "the caller has checked the size");
        self.check_latches(latches.as_ref());
        let mut pending = self.pending.borrow_mut();
        let bytes_max = SHARED_ENTRY_BYTES_MAX.min(self.entry_bytes_max);
        let (builder, waiters) = pending.shared_entry(batch.len(), self.basis(), bytes_max);
        builder.write(batch);
        waiters.push(ProposalWaiter { answer: Caller::Shared(result), latches, times: None });
    }

    /// Turns the queued commands into entries and gives them to Raft.
    pub(crate) fn propose_pending(&self, round: &Rc<ProposalRound>) {
        if !self.is_due.take() {
            return;
        }
        let pending = &mut *self.pending.borrow_mut();
        self.round_times.replace(Some(round.clone()));
        for entry_builder in pending.take_stale(self.term()) {
            self.refuse_stale(entry_builder);
        }
        for PendingEntry { basis, entry_builder } in pending.entries.drain(..) {
            let header = Header { stamp: self.stamp.tick(), epoch: basis.epoch };
            let (data, waiters) = match entry_builder {
                EntryBuilder::Commands { builder, .. } if builder.count() == 0 => continue,
                // Raft may refuse a large entry and accept a smaller one after it. If a command
                // rests on refused writes, its whole entry is refused here.
                EntryBuilder::Commands { ref waiters, .. }
                    if waiters.iter().any(ProposalWaiter::is_outdated) =>
                {
                    self.refuse_stale(entry_builder);
                    continue;
                }
                EntryBuilder::Commands { mut builder, waiters } => {
                    let data = builder.finish(header);
                    pending.spare_builder = builder;
                    (data, waiters)
                }
                EntryBuilder::Split { new, waiter } => {
                    (command::encode_split(header, &new), vec![waiter])
                }
                EntryBuilder::Merge { entry, waiter } => (entry.encode(header), vec![waiter]),
                EntryBuilder::Compact { index, term } => {
                    let data = command::encode_compact(header, index, term);
                    if !self.propose_by(round, Vec::new(), |node| node.propose(data)) {
                        // The compaction is still due, but Raft would refuse it again now.
                        self.compaction.set(Compaction::Refused);
                    }
                    continue;
                }
                EntryBuilder::Change { mut change, peer_stores, waiter } => {
                    change.context = command::encode_members(header, &peer_stores);
                    self.propose_by(round, vec![waiter], |node| node.propose_conf_change(&change));
                    continue;
                }
            };
            self.propose_by(round, waiters, |node| node.propose(data));
        }
    }

    /// Refuses commands that were checked in an earlier term, or against refused writes.
    fn refuse_stale(&self, entry_builder: EntryBuilder) {
        if matches!(entry_builder, EntryBuilder::Compact { .. }) {
            self.forget_compaction();
        }
        for waiter in entry_builder.into_waiters() {
            let refusal = if self.is_leader() { Refusal::StaleCommand } else { self.not_leader() };
            waiter.send(Outcome::Refused(refusal));
        }
    }

    /// Gives up all callers that wait. Commands that were not proposed were not done, so their
    /// callers may try elsewhere if `sends_elsewhere` is set. For proposed entries the outcome is
    /// unknown.
    pub(crate) fn abandon(&self, sends_elsewhere: bool) {
        let pending = self.pending.take().entries;
        for waiter in pending.into_iter().flat_map(|entry| entry.entry_builder.into_waiters()) {
            if sends_elsewhere {
                waiter.send(Outcome::Refused(Refusal::RegionNotFound(self.id)));
            }
        }
        for waiter in self.proposed.take().take_through(LogIndex(u64::MAX)) {
            if sends_elsewhere {
                waiter.send(Outcome::Refused(Refusal::Undetermined));
            }
        }
        self.drop_all_reads();
        self.tell_all_waiting();
        debug_assert!(
            self.has_answered_all() && self.reads.borrow().is_empty(),
            "nobody waits for a peer that applies nothing more"
        );
    }

    /// Gives up the callers that wait for entries up to `index`, which a snapshot covers. Whether
    /// the snapshot contains their writes is unknown.
    pub(super) fn abandon_through(&self, index: LogIndex) {
        for waiter in self.proposed.borrow_mut().take_through(index) {
            waiter.send(Outcome::Refused(Refusal::Undetermined));
        }
    }

    /// Answers waiting callers after a snapshot at this position. For entries that it covers the
    /// outcome is unknown. Entries beyond it are refused if they are of an earlier term.
    pub(super) fn answer_after_snapshot(&self, (index, term): (LogIndex, Term)) {
        self.abandon_through(index);
        self.proposed.borrow_mut().refuse_before(term);
    }

    /// Gives an entry to Raft and records its callers. Returns whether Raft accepted it.
    fn propose_by(
        &self,
        round: &Rc<ProposalRound>,
        waiters: Vec<ProposalWaiter>,
        propose: impl FnOnce(&mut RawNode<PeerStorage>) -> Result<(), RaftError>,
    ) -> bool {
        debug_assert!(
            !waiters.iter().flat_map(|waiter| &waiter.latches).any(LatchGuard::is_outdated),
            "no command is proposed that rests on the writes of a refused one"
        );
        let mut node = self.node.borrow_mut();
        match propose(&mut node) {
            Ok(()) => {
                let (index, term) = (node.last_index(), node.hard_state().term);
                let round = round.add_entry(!self.is_only_voter());
                self.proposed.borrow_mut().push(ProposedEntry { index, term, waiters, round });
                true
            }
            Err(refused) => {
                drop(node);
                for waiter in waiters {
                    waiter.send(Outcome::Refused(self.refusal(&refused)));
                }
                false
            }
        }
    }
}

#[cfg(test)]
mod tests;

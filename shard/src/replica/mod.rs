//! A region's replica on this store: its Raft node, its tree, and the callers that wait for it.
//!
//! - [`propose`]: commands wait for the core's next iteration; many of them share a log entry;
//! - `one_key`: entries that may be larger than others;
//! - [`apply`]: committed entries change the tree in order, and then the callers get their answers;
//! - `batched_apply`: a follower applies many small entries at once;
//! - [`read`]: reads from the tree; `barrier`: when a read may be answered;
//! - `closed`: up to which timestamp a follower reads transactional keys by itself;
//! - `group` and `members`: the other peers of the region;
//! - `hibernation`: an idle region gets no ticks; `roster`: which peers of the core are awake;
//! - `compaction`: how much of the log is kept for them;
//! - `states`: the peer's life cycle, and what it is busy with;
//! - `handover`: what the peer takes along to another core;
//! - `leadership` and `locks`: what transactions need;
//! - [`feed`]: what watches need;
//! - `work`: what the core does for each region, for its load;
//! - `log_loss`: whether the peer remembers all that it has promised;
//! - `invariants` and `witness`: what tests check of a peer, and between the peers of a region.
//!
//! Invariants: no caller gets an answer before its entry is applied. No entry is applied before a
//! quorum has stored it durably. The applied index is part of the tree and changes together with
//! it.

mod apply;
mod barrier;
mod batched_apply;
pub(crate) mod clock;
mod closed;
mod compaction;
pub(crate) mod feed;
mod group;
mod handover;
mod hibernation;
mod invariants;
mod leadership;
pub(crate) mod locks;
mod log_loss;
mod members;
mod one_key;
mod propose;
mod read;
mod ready;
mod recover;
pub(crate) mod results;
mod retention;
pub(crate) mod roster;
mod round;
mod scan;
mod stamp;
mod states;
pub(crate) mod storage;
pub(crate) mod witness;
mod work;

pub(crate) use apply::{Applying, LARGE_MISMATCH, SMALL_ANSWER_BYTES_MAX, SlowEntry};
pub(crate) use closed::{ClosedTimestamp, WaitingRead};
pub(crate) use group::{PENDING_LAG, Sender, is_initial};
pub(crate) use handover::Handover;
pub(crate) use leadership::Leadership;
pub(crate) use locks::is_transactional;
pub(crate) use members::MemberChange;
pub(crate) use propose::{Basis, EntryTimes, Proposal, ProposalResult};
pub(crate) use read::ReadValue;
pub(crate) use ready::PeerWrite;
pub(crate) use recover::PeerHistory;
pub(crate) use results::{ProposalResults, ResultSender, ResultSink};
pub(crate) use round::ProposalRound;
pub(crate) use scan::ScanLimits;

use crate::records::merge::MergeState;
use crate::records::meta::Meta;
use crate::replica::stamp::Stamp;
use crate::replica::storage::{PeerStorage, SnapshotCache, WantedEntries};
use barrier::WaitingReads;
use compaction::{Compaction, Growth};
use feed::Feed;
use group::PeerLocations;
use hibernation::Hibernation;
use locks::Locks;
use log_loss::Trust;
use pinion_engine::tree::Tree;
use pinion_raft::{Entry, RawNode};
use pinion_txn::LockTable;
use pinion_types::{LogIndex, Region, RegionId, Term};
use propose::{AwaitedEntries, Pending};
use roster::Roster;
use states::{Busy, Lifecycle};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

/// The replica of one region on this core.
pub(crate) struct Peer {
    id: RegionId,
    replica: pinion_types::Peer,
    region: RefCell<Region>,
    /// The number of times that the region has moved to another core.
    generation: u64,
    node: RefCell<RawNode<PeerStorage>>,
    wanted: WantedEntries,
    snapshots: SnapshotCache,
    /// A snapshot replaces the tree.
    tree: RefCell<Tree>,
    stamp: Stamp,
    /// The last entry whose change of members or range is contained in `region`.
    changed_at: Cell<LogIndex>,
    merge_state: Cell<MergeState>,
    /// The last merge that this peer has applied.
    pub(crate) merged_at: Cell<LogIndex>,
    locations: RefCell<PeerLocations>,
    /// How long a member may be silent and still count as reachable.
    silence_max: Duration,
    /// Ticks since this peer lost leadership while callers waited for its entries.
    orphaned_ticks: Cell<u32>,
    /// The transfers of leadership that wait for their successors.
    waiting_transfers: pinion_runtime::Semaphore,
    /// Ticks since the peer last heard from a leader.
    silent_ticks: Cell<u32>,
    reads: RefCell<WaitingReads>,
    /// The largest proposal, in bytes.
    entry_bytes_max: usize,
    pending: RefCell<Pending>,
    /// Whether a pending command is not deferred. The deferred ones share its entry.
    is_due: Cell<bool>,
    proposed: RefCell<AwaitedEntries>,
    /// Of the proposals that the next write to the log will have.
    round_times: RefCell<Option<Rc<ProposalRound>>>,
    /// Callers whose entries were applied since the core last asked.
    answered: Cell<usize>,
    to_apply: RefCell<VecDeque<Entry>>,
    /// The last entry that was allowed to wait in `to_apply`.
    put_off_through: Cell<LogIndex>,
    /// The last entry that was applied.
    applied: Cell<(LogIndex, Term)>,
    compaction: Cell<Compaction>,
    growth: Growth,
    /// Parts of iterations that the log is writing.
    writing: Cell<usize>,
    hibernation: Hibernation,
    needed: retention::NeededEntries,
    roster: Rc<Roster>,
    /// Whether the peer is in the queue of the core's loop.
    queued: Cell<bool>,
    lifecycle: Cell<Lifecycle>,
    trust: Cell<Trust>,
    busy: Cell<Busy>,
    locks: Locks,
    pub(crate) feed: Feed,
    /// What the peer keeps for transactions while it leads.
    leadership: RefCell<Option<Rc<Leadership>>>,
}

impl Peer {
    /// The region's id.
    pub(crate) fn id(&self) -> RegionId {
        self.id
    }

    /// The region, as this peer knows it.
    pub(crate) fn region(&self) -> std::cell::Ref<'_, Region> {
        self.region.borrow()
    }

    /// The number of times that the region has moved to another core.
    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    /// This peer, as a member of the region.
    pub(crate) fn peer(&self) -> pinion_types::Peer {
        self.replica
    }

    /// The region's tree.
    pub(crate) fn tree(&self) -> Tree {
        self.tree.borrow().clone()
    }

    /// Whether this peer leads its group.
    pub(crate) fn is_leader(&self) -> bool {
        self.node.borrow().soft_state().role == pinion_raft::Role::Leader
    }

    /// Ticks since the peer has led, or has heard from a leader.
    pub(crate) fn ticks_without_leader(&self) -> usize {
        self.silent_ticks.get() as usize
    }

    /// The index and term of the last applied entry.
    pub(crate) fn applied(&self) -> (LogIndex, Term) {
        self.applied.get()
    }

    /// The peer's term.
    pub(crate) fn term(&self) -> Term {
        self.node.borrow().hard_state().term
    }

    /// The peer's state as text, for people.
    pub(crate) fn state(&self) -> String {
        let node = self.node.borrow();
        let hard_state = node.hard_state();
        format!(
            "{:?}, {:?}, {:?}, term {}, last index {}, commit {}, applied {} of term {}, {} to \
             apply{}{}{}{}",
            node.soft_state().role,
            self.lifecycle.get(),
            self.busy.get(),
            hard_state.term,
            node.last_index(),
            hard_state.commit,
            self.applied.get().0,
            self.applied.get().1,
            self.to_apply.borrow().len(),
            if self.writing.get() > 0 { ", writing" } else { "" },
            if self.queued.get() { ", queued" } else { "" },
            if self.is_hibernating() { ", hibernating" } else { "" },
            if self.is_merging() { ", frozen for a merge" } else { "" },
        )
    }

    /// Whether the caller should start to load the entries that Raft needs. `false` if a task loads
    /// them already.
    pub(crate) fn begins_loading(&self) -> bool {
        self.wanted.begin_loading()
    }

    /// The task that loads entries has ended.
    pub(crate) fn ends_loading(&self) {
        self.wanted.end_loading();
    }

    /// The next piece of entries to load for Raft, after the piece that began at `after`.
    pub(crate) fn wanted_entries(&self, after: LogIndex) -> Option<(LogIndex, LogIndex)> {
        self.wanted.next(after)
    }

    /// The region's snapshots.
    pub(crate) fn snapshots(&self) -> &SnapshotCache {
        &self.snapshots
    }

    /// Term and index of the last entry in the log, durable or not.
    pub(crate) fn last_entry(&self) -> (Term, LogIndex) {
        let node = self.node.borrow();
        let index = node.last_index();
        (node.last_term(), index)
    }

    /// Raft's hard state, durable or not.
    pub(crate) fn hard_state(&self) -> pinion_raft::HardState {
        self.node.borrow().hard_state()
    }

    /// The last entry whose change of members or range is in the region's description.
    pub(crate) fn changed_at(&self) -> LogIndex {
        self.changed_at.get()
    }

    /// A snapshot has replaced the tree and the log.
    pub(crate) fn restored(
        &self,
        tree: Tree,
        locks: LockTable,
        meta: Meta,
        position: (LogIndex, Term),
    ) {
        self.restart_feed(position.0);
        *self.tree.borrow_mut() = tree;
        self.reads.borrow_mut().closed = None;
        self.set_locks(locks);
        self.change_region(meta.region, meta.changed_at);
        self.forget_strangers();
        self.stamp.raise(meta.stamp);
        self.to_apply.borrow_mut().clear();
        self.applied.set(position);
        self.compaction.set(Compaction::None);
        self.answer_after_snapshot(position);
        self.release_reads();
    }

    /// Entries that Raft needs are in memory now. Raft asks again for those that are still missing.
    pub(crate) fn entries_loaded(&self) {
        self.wanted.clear();
        self.node.borrow_mut().entries_available();
    }

    /// Whether the peer has nothing to propose, write or apply.
    pub(crate) fn is_drained(&self) -> bool {
        self.applied.get().0 == self.node.borrow().last_index()
            && self.pending.borrow().is_empty()
            && self.proposed.borrow().is_empty()
            && self.to_apply.borrow().is_empty()
            && self.writing.get() == 0
            && !self.is_applying()
    }

    /// Whether nothing is being written or applied, and no caller waits. What Raft has for a silent
    /// peer is never sent, and a doubted peer leaves its committed entries in the log.
    pub(crate) fn is_still(&self) -> bool {
        (self.is_mute() || (!self.has_work() && self.to_apply.borrow().is_empty()))
            && self.proposed.borrow().is_empty()
            && self.writing.get() == 0
            && !self.is_applying()
            && !self.is_installing()
    }

    /// Whether no caller waits for an entry.
    pub(crate) fn has_answered_all(&self) -> bool {
        self.pending.borrow().is_empty() && self.proposed.borrow().is_empty()
    }

    pub(crate) fn merge_state(&self) -> MergeState {
        self.merge_state.get()
    }

    pub(crate) fn set_merge_state(&self, state: MergeState) {
        self.merge_state.set(state);
    }

    /// Whether the region is frozen for a merge. Its neighbour may have its keys already.
    pub(crate) fn is_merging(&self) -> bool {
        self.merge_state.get().frozen.is_some()
    }

    /// Whether the peer may execute calls.
    pub(crate) fn serves(&self) -> bool {
        self.leads() && !self.is_merging()
    }

    /// Whether the peer leads, has applied an entry of its own term, and stays on this core. Before
    /// that entry is applied, the tree may lack writes that an earlier leader has acknowledged.
    pub(crate) fn leads(&self) -> bool {
        !self.is_leaving()
            && !self.is_gone()
            && !self.is_doubted()
            && self.is_leader()
            && self.applied.get().1 == self.term()
    }
}

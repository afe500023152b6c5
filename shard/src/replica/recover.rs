//! Opening a peer with the state that the engine has of it.

use super::Peer;
use super::barrier::WaitingReads;
use super::compaction::Compaction;
use super::hibernation::Hibernation;
use super::locks::{Locks, is_transactional};
use super::log_loss::Trust;
use super::members::conf_state;
use super::propose::{Pending, entry_bytes_max};
use super::retention::NeededEntries;
use super::roster::Roster;
use super::states::{Busy, Lifecycle};
use crate::error::ShardError;
use crate::options::RaftTiming;
use crate::records::command;
use crate::records::meta::Meta;
use crate::replica::stamp::Stamp;
use crate::replica::storage::{PeerStorage, raft_entry};
use pinion_engine::RecoveredRegion;
use pinion_engine::log::Log;
use pinion_raft::{
    ApplyAhead, Config, DropReason, HardState, History, LeaseConfig, RaftError, RawNode,
};
use pinion_types::{Epoch, LogIndex, PeerId, Refusal, Region, RegionId, RegionStamp, StoreId};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

/// When a caller should come back because the region waits for its followers.
const UNCOMMITTED_WAIT: Duration = Duration::from_millis(20);
/// Bytes of entries in flight to one follower, and bytes of entries that wait for a quorum: they
/// bound the memory that a region uses on its core. Too small: a distant follower falls behind.
const INFLIGHT_BYTES_MAX: u64 = 8 << 20;
const UNCOMMITTED_BYTES_MAX: u64 = 32 << 20;
/// Bytes of entries that are read from the log at a time.
const REPLAY_BYTES_MAX: usize = 4 << 20;

/// Whether a peer may have promised something before it was opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerHistory {
    /// No: the peer was just created.
    None,
    /// Possibly: the peer may have run before.
    Unknown,
    /// Yes, on another core of this store; but nothing that lasts longer than this time, counted as
    /// [`pinion_runtime::now`] is.
    Until(Duration),
}

impl Peer {
    /// Opens the peer of a region that the engine has found or created, and starts its Raft node.
    /// Committed entries that the tree lacks are still to be applied.
    pub(crate) async fn open(
        store: StoreId,
        log: &Log,
        timing: &RaftTiming,
        found: RecoveredRegion,
        past: PeerHistory,
        roster: Rc<Roster>,
    ) -> Result<Rc<Self>, ShardError> {
        let id = found.id;
        let (meta, merge_state) = Meta::decode_with(found.meta)
            .map_err(|source| ShardError::MalformedMeta { region: id, source })?;
        let own = pinion_types::Peer { id: meta.own, store, ..Default::default() };
        let (term, vote, commit) = found.hard_state;
        let hard_state = HardState { term, vote: PeerId(vote), commit };
        let storage = PeerStorage::new(log.clone(), id, hard_state, conf_state(&meta.region));
        let (wanted, snapshots) = (storage.wanted(), storage.snapshots());
        let mut config = raft_config(own.id, timing, history(past, &meta.region));
        config.applied = commit.max(found.tree.applied().0);
        log::debug!(
            "region {id} {} generation {}, flushed {}, commit {commit}, log {} to {}, term {term}",
            range_text(&meta.region),
            found.generation,
            found.tree.flushed().0,
            log.first_index(id),
            log.last_index(id),
        );
        log.applied(id, found.tree.applied().0);
        load_uncommitted(log, id, commit).await?;
        let mut node = RawNode::new(config, storage).map_err(|error| raft_error(id, &error))?;
        node.hold_back_commits();
        if roster.has_quorum_reads() {
            node.distrust_lease();
        }
        Ok(Rc::new(Self {
            id,
            replica: own,
            region: RefCell::new(meta.region),
            generation: found.generation,
            node: RefCell::new(node),
            wanted,
            snapshots,
            applied: Cell::new(found.tree.applied()),
            feed: super::Feed::new(found.tree.applied().0),
            tree: RefCell::new(found.tree),
            changed_at: Cell::new(meta.changed_at),
            merge_state: Cell::new(merge_state),
            merged_at: Cell::default(),
            locations: RefCell::default(),
            silence_max: timing.promise(),
            silent_ticks: Cell::new(0),
            orphaned_ticks: Cell::new(0),
            waiting_transfers: pinion_runtime::Semaphore::default(),
            reads: RefCell::new(WaitingReads::new()),
            stamp: Stamp::new(meta.stamp, roster.clock.clone()),
            entry_bytes_max: entry_bytes_max(log),
            pending: RefCell::new(Pending::default()),
            is_due: Cell::new(false),
            growth: super::Growth::default(),
            proposed: RefCell::default(),
            round_times: RefCell::default(),
            answered: Cell::new(0),
            to_apply: RefCell::new(VecDeque::new()),
            put_off_through: Cell::default(),
            compaction: Cell::new(Compaction::None),
            writing: Cell::new(0),
            hibernation: Hibernation::default(),
            needed: NeededEntries::default(),
            queued: Cell::new(false),
            lifecycle: Cell::new(Lifecycle::Active),
            trust: Cell::new(Trust::Whole),
            busy: Cell::new(Busy::Idle),
            locks: Locks::new(roster.clone()),
            roster,
            leadership: RefCell::default(),
        }))
    }

    /// What the engine has of this peer, to open it again.
    pub(crate) fn as_recovered(&self, log: &Log) -> RecoveredRegion {
        RecoveredRegion {
            id: self.id,
            generation: self.generation,
            tree: self.tree(),
            meta: self.encoded_meta(),
            hard_state: log.hard_state(self.id),
            damaged: Vec::new(),
        }
    }

    /// Raises the region's stamp to that of the last applied entry, since a stamp never goes back.
    pub(crate) async fn recover_stamp(&self, log: &Log) -> Result<(), ShardError> {
        let last_applied = self.applied.get().0;
        if last_applied < log.first_index(self.id) || last_applied > log.last_index(self.id) {
            return Ok(());
        }
        let entries = log.entries(self.id, last_applied, last_applied.next(), REPLAY_BYTES_MAX);
        let entries = match entries.await {
            // The tables have what it wrote, and the metadata have an earlier stamp.
            Err(error) if error.damage().is_some() => return Ok(()),
            entries => entries?,
        };
        for entry in entries {
            if let Ok((header, _)) = command::decode(&entry.payload) {
                self.stamp.raise(header.stamp);
                if !is_transactional(&self.region()) {
                    self.tree.borrow().set_watermark(header.stamp.ms());
                }
            }
        }
        Ok(())
    }

    /// Queues the next committed entries that the tree lacks, some megabytes at a time. Returns
    /// `false` if the tree has all of them.
    pub(crate) async fn queue_replay(&self, log: &Log) -> Result<bool, ShardError> {
        let (applied, commit) = (self.applied.get().0, self.hard_state().commit);
        if applied >= commit {
            return Ok(false);
        }
        let entries = log
            .entries_for_replay(self.id, applied.next(), commit.next(), REPLAY_BYTES_MAX)
            .await?;
        assert!(!entries.is_empty(), "the log holds what is committed and not in the tree");
        let entries = entries.into_iter().map(|entry| raft_entry(self.id, entry));
        self.queue_committed(entries.collect::<Result<Vec<_>, _>>()?);
        Ok(true)
    }

    /// Starts an election unless the peer leads already. A single voter wins it at once.
    pub(crate) fn lead(&self) {
        if !self.is_leader() {
            self.node.borrow_mut().campaign();
        }
    }

    /// When every promise ends that the peer has made. It makes no more once it is silent.
    pub(crate) fn promised_until(&self) -> Duration {
        self.node.borrow().promised_until()
    }

    /// Whether calls that begin or judge a time to live must wait for a moment.
    #[inline]
    pub(crate) fn is_unsure_of_time(&self) -> bool {
        self.stamp.clock().is_unsure()
    }

    /// How far the region's stamp is ahead of the cluster's time.
    pub(crate) fn stamp_lead(&self) -> std::time::Duration {
        self.stamp.tick().lead_over(self.stamp.clock().latest())
    }

    /// The region's stamp, after raising it to the clock.
    pub(crate) fn stamp(&self) -> RegionStamp {
        self.stamp.tick()
    }

    /// The time at which a time to live begins now.
    pub(crate) fn ttl_start(&self) -> RegionStamp {
        self.stamp.ttl_start()
    }

    pub(crate) fn raise_stamp(&self, stamp: RegionStamp) {
        self.stamp.raise(stamp);
    }

    /// The present metadata of the peer, as they are stored.
    pub(crate) fn encoded_meta(&self) -> bytes::Bytes {
        self.meta_of(&self.region()).encode_with(self.merge_state())
    }

    /// The metadata of a region, with this peer's stamp.
    pub(crate) fn meta_of(&self, region: &Region) -> Meta {
        Meta {
            region: region.clone(),
            stamp: self.stamp.get(),
            changed_at: self.changed_at.get(),
            own: self.replica.id,
        }
    }

    /// The refusal for a caller with another epoch.
    pub(crate) fn epoch_not_match(&self) -> Refusal {
        Refusal::EpochNotMatch { current: vec![self.region.borrow().clone()] }
    }

    /// The refusal for a caller whose proposal Raft did not accept.
    pub(super) fn refusal(&self, error: &RaftError) -> Refusal {
        match error {
            RaftError::ProposalDropped(DropReason::Uncommitted { .. }) => {
                Refusal::ServerBusy { retry_after: UNCOMMITTED_WAIT }
            }
            RaftError::ProposalDropped(_) => self.not_leader(),
            other => Refusal::Internal(other.to_string()),
        }
    }
}

/// Raft searches the entries that may be uncommitted for changes of members, so they have to be in
/// memory.
async fn load_uncommitted(log: &Log, id: RegionId, commit: LogIndex) -> Result<(), ShardError> {
    let (mut next, last) = (commit.next(), log.last_index(id));
    while next <= last {
        next = log.load(id, next, last.next(), REPLAY_BYTES_MAX).await?.next();
    }
    Ok(())
}

fn raft_error(region: pinion_types::RegionId, error: &RaftError) -> ShardError {
    ShardError::Raft { region, what: error.to_string() }
}

/// What a peer may have promised. If the members of its region never changed
/// and it is the only one, there was nobody to promise anything to.
fn history(past: PeerHistory, region: &Region) -> History {
    let is_alone = region.peers.len() == 1 && region.epoch.conf_ver == Epoch::INITIAL.conf_ver;
    match past {
        PeerHistory::None => History::New,
        PeerHistory::Unknown if is_alone => History::Alone,
        PeerHistory::Unknown => History::Member,
        PeerHistory::Until(end) => History::Promised(end),
    }
}

/// The Raft configuration of every peer.
fn raft_config(own: PeerId, timing: &RaftTiming, history: History) -> Config {
    Config {
        election_tick: timing.election_ticks,
        heartbeat_tick: timing.heartbeat_ticks,
        async_storage_writes: true,
        apply_unpersisted: ApplyAhead::Yes,
        // A command contains the stamp and the epoch of the leader that received it, so it must not
        // be forwarded.
        disable_proposal_forwarding: true,
        max_inflight_bytes: INFLIGHT_BYTES_MAX,
        max_uncommitted_entries_size: UNCOMMITTED_BYTES_MAX,
        lease: Some(LeaseConfig {
            promise: timing.promise(),
            drift_max: timing.drift_max(),
            history,
            clock: Rc::new(|| Duration::from_nanos(pinion_runtime::now().as_nanos())),
        }),
        timeout_source: Box::new(|range| {
            let width = u64::try_from(range.len().max(1)).unwrap_or(1);
            range.start + usize::try_from(pinion_runtime::random_u64() % width).unwrap_or(0)
        }),
        ..Config::new(own)
    }
}

fn range_text(region: &pinion_types::Region) -> String {
    let [start, end] = [&region.start, &region.end].map(|key| String::from_utf8_lossy(key));
    format!("[{start:?}, {end:?})")
}

//! The configuration of a node.

use std::ops::Range;
use std::rc::Rc;

use pinion_types::{LogIndex, PeerId};

use crate::lease::LeaseConfig;
use crate::logger::{LogSink, Logger};
use crate::{APPEND_THREAD, APPLY_THREAD, NO_PEER, RaftError};

/// Draws a number of ticks from a range. A result outside the range is moved into it.
pub type TimeoutSource = Box<dyn FnMut(Range<usize>) -> usize>;

/// How a linearizable read finds out that this leader is still the leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadOnlyOption {
    /// The leader asks a quorum for each batch of reads. Safe whatever the clocks do.
    #[default]
    Safe,
    /// The leader trusts the quorum that it heard from within the last election timeout, counted in
    /// ticks. Needs [`Config::check_quorum`], and is only as safe as the ticks are regular.
    LeaseBased,
}

/// Whether committed entries may be applied before this node's own log holds them durably.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ApplyAhead {
    /// No. With synchronous writes each [`crate::Ready`] is persisted before it is applied, so this
    /// only matters for asynchronous writes.
    #[default]
    No,
    /// Yes. The state machine may then be ahead of the node's own log. So it must not make an entry
    /// durable before the log has. After a crash the leader sends such entries again.
    Yes,
}

/// The configuration of a node. [`Config::new`] has the defaults. Ticks are those of
/// [`crate::RawNode::tick`].
#[expect(clippy::struct_excessive_bools, reason = "each is a switch of its own")]
pub struct Config {
    /// The node's own id, neither 0 nor one of the two greatest numbers. etcd: `ID`.
    pub id: PeerId,
    /// Ticks without a leader until a follower campaigns; the timeout is drawn from
    /// `[election_tick, 2 · election_tick)`. Default 10. Too small: a busy disk or network deposes
    /// good leaders. Too large: a dead leader is missed late. Must exceed `heartbeat_tick`. etcd:
    /// `ElectionTick`.
    pub election_tick: usize,
    /// Ticks between two heartbeats of a leader. Default 1. Too small: idle groups cost messages.
    /// Too large: a single lost heartbeat brings an election near. etcd: `HeartbeatTick`.
    pub heartbeat_tick: usize,
    /// The index up to which the state machine had applied the log when the node starts. Default 0:
    /// the beginning of the log. Too small: entries are applied twice. Above the stored commit
    /// index: it replaces that index, since a crash may lose a commit index that was not synced.
    /// Above the last index: refused. etcd: `Applied`, which must not exceed the commit index.
    pub applied: LogIndex,
    /// Whether appends are sent only with the next [`crate::RawNode::ready`], so that several
    /// proposals and acknowledgements share a message. Default true. Off: a burst of proposals is a
    /// burst of messages. etcd always sends at once. TiKV's raft: `batch_append` (default off).
    pub batch_append: bool,
    /// Bytes of entries in one append message, as [`crate::Entry::size_bytes`] counts them. At
    /// least one entry is always sent. Default 1 MiB. Too small: catching up takes many messages.
    /// Too large: one message delays the heartbeats behind it. etcd: `MaxSizePerMsg`.
    pub max_size_per_message: u64,
    /// Bytes of committed entries that are handed out and not reported as applied yet. At least one
    /// entry is always handed out. Default 4 MiB. Too small: applying waits for round trips. Too
    /// large: memory, and long pauses while entries are applied. 0: the same as
    /// `max_size_per_message`. etcd: `MaxCommittedSizePerReady`.
    pub max_committed_size_per_ready: u64,
    /// Bytes of payload that a leader accepts before they are committed. Above this it drops
    /// proposals. An empty entry counts `Entry::OVERHEAD_BYTES`, except the first entry of
    /// a term. Default 64 MiB. Too small: it limits the throughput per round trip. Too large:
    /// memory when there is no quorum. 0: no limit. etcd: `MaxUncommittedEntriesSize`, which does
    /// not count empty entries.
    pub max_uncommitted_entries_size: u64,
    /// Append messages in flight to one follower. Default 256. Too small: a connection with a long
    /// delay runs empty. Too large: they fill the buffers of a slow follower. Must not be 0. etcd:
    /// `MaxInflightMsgs`.
    pub max_inflight_messages: usize,
    /// Bytes of payload in flight to one follower. Default 0: only the number of messages is
    /// limited. Too small: it limits the throughput to distant followers; less than
    /// `max_size_per_message` is refused. etcd: `MaxInflightBytes`.
    pub max_inflight_bytes: u64,
    /// Whether a leader steps down when it hears from no quorum for an election timeout, and
    /// whether a node refuses to vote while it hears from a leader. Default true. Off: a leader
    /// that was cut off keeps answering reads. etcd: `CheckQuorum` (default off).
    pub check_quorum: bool,
    /// Whether a node asks if it would be elected before it raises the term. Default true. Off: a
    /// node that comes back from a partition deposes a good leader. etcd: `PreVote` (default off).
    pub pre_vote: bool,
    /// How reads by index are made safe. Default [`ReadOnlyOption::Safe`]. etcd: `ReadOnlyOption`.
    pub read_only_option: ReadOnlyOption,
    /// Whether a follower drops proposals instead of forwarding them to the leader. Default false.
    /// etcd: `DisableProposalForwarding`.
    pub disable_proposal_forwarding: bool,
    /// Whether the leader skips the check of a configuration change against the configuration in
    /// force. Default false. On: the caller must propose one change after the other; a change that
    /// does not fit is refused when it is applied; and the commit index must survive a crash, see
    /// [`crate::HardState::commit`]. etcd: `DisableConfChangeValidation`.
    pub disable_conf_change_validation: bool,
    /// Whether a leader that is removed or becomes a learner steps down when it applies that
    /// change. Default true. Off: it goes on leading, without a vote, until another leader is
    /// elected. etcd: `StepDownOnRemoval` (default off).
    pub step_down_on_removal: bool,
    /// Whether the storage is written by messages to an append thread and an apply thread, which
    /// may lag behind. [`crate::RawNode::advance`] is then not called. Default false. etcd:
    /// `AsyncStorageWrites`.
    pub async_storage_writes: bool,
    /// Whether to apply entries that this node has not persisted, if storage writes are
    /// asynchronous. Default [`ApplyAhead::No`].
    pub apply_unpersisted: ApplyAhead,
    /// The node's priority in elections. A voter that could lead itself refuses a candidate of
    /// lower priority whose log is no newer than its own. Default 0. Different priorities keep
    /// leaders on preferred stores, but elections are slower when those are gone. TiKV's raft:
    /// `priority`, which also refuses a shorter log of a later term; two such voters never elect a
    /// leader.
    pub priority: i64,
    /// Leases by the clock. With them a leader answers reads without asking a quorum: see
    /// [`crate::RawNode::lease_read_index`]. Default `None`. etcd has no leases that are
    /// independent of ticks.
    pub lease: Option<LeaseConfig>,
    /// Draws the election timeout, in ticks. Default: always the least, which only works for a
    /// single voter. A group needs random timeouts, or its elections split. etcd: its global random
    /// source.
    pub timeout_source: TimeoutSource,
    /// Receives the node's log lines. Default `None`. etcd: `Logger`.
    pub logger: Option<Rc<dyn Logger>>,
}

impl Config {
    /// The defaults for this id.
    #[must_use]
    pub fn new(id: PeerId) -> Self {
        Self {
            id,
            election_tick: 10,
            heartbeat_tick: 1,
            applied: LogIndex(0),
            batch_append: true,
            max_size_per_message: 1 << 20,
            max_committed_size_per_ready: 4 << 20,
            max_uncommitted_entries_size: 64 << 20,
            max_inflight_messages: 256,
            max_inflight_bytes: 0,
            check_quorum: true,
            pre_vote: true,
            read_only_option: ReadOnlyOption::Safe,
            disable_proposal_forwarding: false,
            disable_conf_change_validation: false,
            step_down_on_removal: true,
            async_storage_writes: false,
            apply_unpersisted: ApplyAhead::No,
            priority: 0,
            lease: None,
            timeout_source: Box::new(|range| range.start),
            logger: None,
        }
    }

    /// Fills in the defaults that 0 stands for, and refuses settings that make no sense.
    pub(crate) fn validate(&mut self) -> Result<(), RaftError> {
        if [NO_PEER, APPEND_THREAD, APPLY_THREAD].contains(&self.id) {
            return Err(RaftError::Config("id is reserved: choose one from 1 to 2^64 - 3"));
        }
        if self.heartbeat_tick == 0 {
            return Err(RaftError::Config("heartbeat_tick must be greater than 0"));
        }
        if self.election_tick <= self.heartbeat_tick {
            return Err(RaftError::Config("election_tick must be greater than heartbeat_tick"));
        }
        if self.election_tick > usize::MAX / 4 {
            return Err(RaftError::Config("election_tick is too large"));
        }
        if self.max_uncommitted_entries_size == 0 {
            self.max_uncommitted_entries_size = u64::MAX;
        }
        if self.max_committed_size_per_ready == 0 {
            self.max_committed_size_per_ready = self.max_size_per_message;
        }
        if self.max_inflight_messages == 0 {
            return Err(RaftError::Config("max_inflight_messages must be greater than 0"));
        }
        if self.max_inflight_bytes == 0 {
            self.max_inflight_bytes = u64::MAX;
        } else if self.max_inflight_bytes < self.max_size_per_message {
            return Err(RaftError::Config(
                "max_inflight_bytes must be at least max_size_per_message",
            ));
        }
        if self.read_only_option == ReadOnlyOption::LeaseBased && !self.check_quorum {
            return Err(RaftError::Config("read_only_option LeaseBased needs check_quorum"));
        }
        self.lease.as_ref().map_or(Ok(()), LeaseConfig::validate)
    }

    pub(crate) fn log_sink(&self) -> LogSink {
        LogSink(self.logger.clone())
    }
}

//! What travels between peers, between a node and its storage, and what is kept on disk.
//!
//! The types are plain data; how they look on the wire and on disk is decided by the crates that
//! own these.

use bytes::Bytes;
use pinion_types::{LogIndex, PeerId, Term};

/// No peer: no leader known, no vote given.
pub const NO_PEER: PeerId = PeerId(0);
/// The receiver of [`MessageKind::StorageAppend`]: whoever makes the log durable.
pub const APPEND_THREAD: PeerId = PeerId(u64::MAX);
/// The receiver of [`MessageKind::StorageApply`]: whoever applies committed entries.
pub const APPLY_THREAD: PeerId = PeerId(u64::MAX - 1);
/// The greatest index and term that a message may carry. A message with a greater one is refused,
/// so that no sum in the algorithm can overflow.
pub const INDEX_MAX: u64 = u64::MAX / 4;

/// What an entry's data means to the log's owner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum EntryKind {
    /// A command of the application; empty for the entry that a new leader begins its term with.
    #[default]
    Normal,
    /// One change of the configuration, in the simple form of [`crate::ConfChange`].
    ConfChange,
    /// Any change of the configuration, joint ones included.
    ConfChangeV2,
}

impl EntryKind {
    /// Whether the entry changes the configuration.
    pub fn is_conf_change(self) -> bool {
        self != Self::Normal
    }
}

/// One entry of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    /// The term in which a leader appended it.
    pub term: Term,
    /// Its position.
    pub index: LogIndex,
    /// What the data means.
    pub kind: EntryKind,
    /// The command. Shared, not copied, when an entry is cloned.
    pub data: Bytes,
}

impl Entry {
    /// Bytes that an entry is taken to need beside its data, wherever a limit counts bytes.
    pub(crate) const OVERHEAD_BYTES: u64 = 12;

    /// The size that the limits on messages and on applied batches count.
    pub fn size_bytes(&self) -> u64 {
        self.payload_bytes() + Self::OVERHEAD_BYTES
    }

    /// The size that the limit on bytes in flight counts: an empty entry costs nothing.
    pub(crate) fn payload_bytes(&self) -> u64 {
        // A length always fits: usize is at most 64 bits wide on every target.
        u64::try_from(self.data.len()).unwrap_or(u64::MAX)
    }

    /// The size that the limit on uncommitted bytes counts: the payload, or a fixed charge for an
    /// empty entry, which takes memory too.
    pub(crate) fn charged_bytes(&self) -> u64 {
        if self.data.is_empty() { Self::OVERHEAD_BYTES } else { self.payload_bytes() }
    }
}

/// The sum of the entries' payloads.
pub(crate) fn payload_bytes(entries: &[Entry]) -> u64 {
    entries.iter().map(Entry::payload_bytes).sum()
}

/// The sum of what the entries are charged with.
pub(crate) fn charged_bytes(entries: &[Entry]) -> u64 {
    entries.iter().map(Entry::charged_bytes).sum()
}

/// The sum of the entries' sizes.
pub(crate) fn size_bytes(entries: &[Entry]) -> u64 {
    entries.iter().map(Entry::size_bytes).sum()
}

/// The state of a node that must survive a crash, besides its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// The latest term that the node knows.
    pub term: Term,
    /// Whom it voted for in that term; [`NO_PEER`] for nobody.
    pub vote: PeerId,
    /// The commit index. After a crash it may be lower than before, or 0. Applied entries are
    /// committed in any case, and so are all configuration changes in the log except the last one.
    /// The node finds out again what else is committed. If
    /// [`crate::Config::disable_conf_change_validation`] lets configuration changes overlap, the
    /// commit index must be synced. Term and vote must never be lost.
    pub commit: LogIndex,
}

impl HardState {
    /// Whether nothing is set, as before the first start.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A configuration in its stored form: voters, learners, and the change that is under way.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfState {
    /// The voters, in a joint configuration those of the incoming half.
    pub voters: Vec<PeerId>,
    /// Peers that receive the log and do not vote.
    pub learners: Vec<PeerId>,
    /// The voters of the outgoing half; empty when the configuration is not joint.
    pub voters_outgoing: Vec<PeerId>,
    /// Voters of the outgoing half that become learners when the joint configuration is left.
    pub learners_next: Vec<PeerId>,
    /// Whether the leader leaves the joint configuration by itself.
    pub auto_leave: bool,
}

impl ConfState {
    /// Whether two configurations are the same, whatever the order of their lists.
    pub fn is_equivalent(&self, other: &Self) -> bool {
        fn sorted(list: &[PeerId]) -> Vec<PeerId> {
            let mut list = list.to_vec();
            list.sort_unstable();
            list
        }
        self.auto_leave == other.auto_leave
            && sorted(&self.voters) == sorted(&other.voters)
            && sorted(&self.learners) == sorted(&other.learners)
            && sorted(&self.voters_outgoing) == sorted(&other.voters_outgoing)
            && sorted(&self.learners_next) == sorted(&other.learners_next)
    }
}

/// The position of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotMetadata {
    /// The configuration at `index`.
    pub conf_state: ConfState,
    /// The last entry that the snapshot covers.
    pub index: LogIndex,
    /// That entry's term.
    pub term: Term,
}

/// The state of the state machine at a position, or a description of where to get it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// The position of the snapshot, with its configuration.
    pub metadata: SnapshotMetadata,
    /// The application's data, which Raft does not read.
    pub data: Bytes,
}

impl Snapshot {
    /// Whether the snapshot has no position.
    pub fn is_empty(&self) -> bool {
        self.metadata.index == LogIndex(0)
    }
}

/// The kind of a message. Each kind lists the fields that it uses; the others are zero or empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum MessageKind {
    /// Entries that were proposed on a follower, on their way to the leader: `entries`. Has no
    /// term.
    #[default]
    Propose,
    /// Entries of the leader's log that follow the entry at `index` of term `log_term`: `entries`,
    /// `commit`.
    Append,
    /// Everything up to `index` is durable. With `reject`: the log does not match at `index`, and
    /// `reject_hint` and `log_term` say where to try next. With a higher term and otherwise empty:
    /// the receiver's term is over.
    AppendResponse,
    /// A candidate asks for a vote. Its log ends at `index` of `log_term`.
    ///
    /// If the leader asked for the election, `context` begins with `CampaignTransfer`, and `lease`
    /// is the stamp up to which that leader has given up its promises. The rest of `context` is the
    /// last entry that the candidate knows to be committed, as in [`MessageKind::VoteResponse`]: a
    /// voter may not have heard that it can be elected.
    Vote,
    /// A vote for the candidate whose log ends with the entry in `context`. A vote for another log
    /// does not count.
    ///
    /// With `reject` it is no vote. A node that refuses and cannot lead itself names the last entry
    /// that it knows to be committed in `context`: the candidate may be waiting for this vote
    /// without knowing that a configuration change has removed it. `context` is term and index, 8
    /// bytes each, little-endian, or empty.
    VoteResponse,
    /// Asks who would vote in `term`, which has not begun.
    PreVote,
    /// A promise to vote, or a refusal with `reject`. Uses the fields as
    /// [`MessageKind::VoteResponse`] does.
    PreVoteResponse,
    /// A snapshot that replaces entries that the leader no longer has: `snapshot`.
    Snapshot,
    /// The leader is alive, and the receiver may commit up to `commit`. `context` belongs to a
    /// read, and `lease` asks for a promise.
    Heartbeat,
    /// Answers a heartbeat with its `context`, and with its `lease` if the receiver makes the
    /// promise.
    HeartbeatResponse,
    /// Asks the leader to hand leadership to `from`.
    TransferLeader,
    /// The leader asks the receiver to campaign at once. It has given up its promises up to
    /// `lease`.
    TimeoutNow,
    /// Asks the leader for a read index; `context` names the read. Carries no term.
    ReadIndex,
    /// The read named by `context` may be served once `index` is applied.
    ReadIndexResponse,
    /// To [`APPEND_THREAD`]: make `entries`, the hard state (`term`, `vote`, `commit`; all zero if
    /// unchanged) and `snapshot` durable, then deliver `responses`. If there are no responses, the
    /// write need not be synced.
    StorageAppend,
    /// From [`APPEND_THREAD`]: everything up to `index` of `log_term`, and `snapshot`, is durable.
    StorageAppendResponse,
    /// To [`APPLY_THREAD`]: apply `entries`, then deliver `responses`.
    StorageApply,
    /// From [`APPLY_THREAD`]: everything up to `index` is applied.
    StorageApplyResponse,
}

impl MessageKind {
    /// Whether the message answers an earlier one of its receiver.
    pub fn is_response(self) -> bool {
        matches!(
            self,
            Self::AppendResponse
                | Self::VoteResponse
                | Self::PreVoteResponse
                | Self::HeartbeatResponse
                | Self::ReadIndexResponse
        )
    }

    /// Whether the message goes between a node and its own storage, and never over the network.
    pub(crate) fn is_storage(self) -> bool {
        matches!(
            self,
            Self::StorageAppend
                | Self::StorageAppendResponse
                | Self::StorageApply
                | Self::StorageApplyResponse
        )
    }

    /// Whether the message says something about the sender's log, term or lease, and so must carry
    /// the sender's term.
    pub(crate) fn needs_term(self) -> bool {
        !self.is_storage()
            && !matches!(self, Self::Propose | Self::ReadIndex | Self::TransferLeader)
    }
}

/// A message between two peers, or between a node and its storage. [`MessageKind`] lists the fields
/// in use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    /// What it is about.
    pub kind: MessageKind,
    /// Whether the answer is a refusal.
    pub reject: bool,
    /// The receiver.
    pub to: PeerId,
    /// The sender.
    pub from: PeerId,
    /// The sender's term. For votes it is the term of the election. 0 if the message belongs to no
    /// term.
    pub term: Term,
    /// The term of the entry at `index`.
    pub log_term: Term,
    /// A position in the log.
    pub index: LogIndex,
    /// The sender's commit index, as far as the receiver may use it.
    pub commit: LogIndex,
    /// The vote within a hard state to be written.
    pub vote: PeerId,
    /// Where a rejected append should be tried next.
    pub reject_hint: LogIndex,
    /// The candidate's priority, see [`crate::Config::priority`].
    pub priority: i64,
    /// When a heartbeat was sent, on its leader's clock, in nanoseconds. 0 if leases are not
    /// involved. See [`crate::LeaseConfig`].
    pub lease: u64,
    /// Entries to append, propose or apply, in order and without gaps.
    pub entries: Vec<Entry>,
    /// A snapshot, boxed because it is rare.
    pub snapshot: Option<Box<Snapshot>>,
    /// Identifies a read, the kind of an election, or an entry.
    pub context: Bytes,
    /// Messages that the storage delivers when its work is done.
    pub responses: Vec<Message>,
}

impl Message {
    /// The hard state that a [`MessageKind::StorageAppend`] asks to write, if any.
    pub fn hard_state(&self) -> Option<HardState> {
        let state = HardState { term: self.term, vote: self.vote, commit: self.commit };
        (self.kind == MessageKind::StorageAppend && !state.is_empty()).then_some(state)
    }

    /// Whether the message is to or from the node's own storage. Such a message must not be sent
    /// over the network, and must not be lost.
    pub fn is_local(&self) -> bool {
        self.kind.is_storage() || self.to == self.from
    }
}

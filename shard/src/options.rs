//! The settings of a core: its limits, the size of its regions, and the timing of their Raft
//! groups.

use crate::connection_limit::ConnectionLimit;
use pinion_capnp::Limits;
use std::time::Duration;

/// The limits of a core.
#[derive(Clone, Copy, Debug)]
pub struct ShardLimits {
    /// Calls in progress, by number and by bytes.
    pub admission: AdmissionLimits,
    /// Bytes that the locks of the core's regions take in memory; above them, new locks are
    /// refused. Default [`Self::locks_budget`]. Too small: large transactions cannot commit. Too
    /// large: the store takes more memory than it was given.
    pub locks_bytes_max: usize,
    /// Entries that a region's log keeps below its applied index before it is compacted. Default
    /// 16384. Too small: compaction runs often. Too large: memory for the log's index. Counterpart:
    /// TiKV's `raft-log-gc-count-limit`.
    pub log_entries_max: u64,
    /// Bytes of entries that a region's log keeps below its applied index before it is compacted.
    /// Default 16 MiB. Too small: compaction runs often. Too large: disk space. For a slow follower
    /// the log may grow to four times this. For the receiver of a snapshot it may also grow by
    /// twice the snapshot's size, and to 16 times the number of entries. Counterpart: TiKV's
    /// `raft-log-gc-size-limit`.
    pub log_bytes_max: u64,
    /// Bytes of the answer to a scan.
    pub scan_bytes_max: usize,
    /// Entries that one scan looks at, deleted and expired ones included. Default 2 million: some
    /// 0.3 s of work. Too small: a scan over a long deleted range takes many calls. Too large: one
    /// call works for long.
    pub scan_entries_max: u64,
    /// The rate at which the core sends each region snapshot, in bytes a second. Default 100 MB; 0
    /// means no limit. Too small: a new peer needs a long time to get its data. Too large: the disk
    /// and the network are busy when callers need them. Counterpart: TiKV's
    /// `snap-io-max-bytes-per-sec`.
    pub snapshot_bytes_per_second: u64,
    /// The size from which a region is split in two, in bytes. Superseded versions do not count.
    /// Default 256 MiB; 0 turns this off. Too small: many regions, each with a log, heartbeats and
    /// small tables of its own. Too large: one core and one leader do all the work, and a new peer
    /// waits long for its data. Counterpart: TiKV's `region-split-size`.
    pub region_split_bytes: u64,
    /// The number of keys from which a region is split in two. Each version of a transactional key
    /// counts. Default 2560000; 0 turns this off. Too small: many regions. Too large: one core and
    /// one leader do all the work. Counterpart: TiKV's `region-split-keys`.
    pub region_split_keys: u64,
    /// The number of stores that keep each region that this core leads, if there are that many.
    /// Default 3; 0 leaves the members to the operator. An odd number of them vote. Too small: no
    /// store may be lost (1 or 2), or only one (3 or 4). Too large: each write is stored more often
    /// and waits for more stores. Counterpart: PD's `max-replicas`.
    pub replicas: usize,
    /// How long transactions and snapshots may last, and so how long superseded versions of
    /// transactional keys are kept. Default 10 minutes. The setting of the store counts that leads
    /// the system region. Too short: long transactions and old snapshots are refused. Too long:
    /// disk space, for keys that are written often. Counterpart: TiDB's `tidb_gc_life_time`.
    pub retention: Duration,
    /// The timing of elections and heartbeats.
    pub raft: RaftTiming,
}

impl ShardLimits {
    /// The most that a store sets `locks_bytes_max` to.
    const LOCKS_BYTES_MAX: usize = 256 << 20;
    /// A budget with which a transaction locks 200,000 short keys, the most that it may change.
    const MANY_LOCKS_BYTES: usize = 64 << 20;
    /// Bytes of a transaction that a store runs, unless its messages are smaller.
    const SERVER_TXN_BYTES_MAX: usize = 16 << 20;
    /// The default of `scan_entries_max`.
    pub const SCAN_ENTRIES_MAX: u64 = 2_000_000;

    /// The `locks_bytes_max` of a core with so much memory, and with this limit on messages.
    pub fn locks_budget(core_bytes: usize, message_bytes_max: usize) -> usize {
        // The locks of a transaction that a store runs take up to 2.13 times its size, and one
        // transaction gets three quarters of the budget.
        let least = 3 * Self::server_txn_bytes_max(message_bytes_max);
        let for_many_keys = (core_bytes / 2).min(Self::MANY_LOCKS_BYTES);
        (core_bytes / 4).max(for_many_keys).clamp(least, Self::LOCKS_BYTES_MAX)
    }

    /// The size limit of a transaction that a store runs.
    pub(crate) fn server_txn_bytes_max(message_bytes_max: usize) -> usize {
        Self::SERVER_TXN_BYTES_MAX.min(message_bytes_max)
    }

    /// How often garbage of transactional keys is looked for: often enough that it stays for little
    /// longer than the retention.
    pub(crate) fn collect_every(&self) -> Duration {
        (self.retention / 20).clamp(Duration::from_millis(500), Duration::from_secs(10))
    }
}

/// How much of its log a core keeps for stores that are behind, beyond the log's other bounds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// Bytes for all regions together; 0 keeps nothing.
    pub bytes_max: u64,
    /// Nothing is kept for a member that lacks more entries of a region.
    pub region_entries_max: Option<u64>,
    /// The same in bytes.
    pub region_bytes_max: Option<u64>,
    /// Whether a core keeps only what its own log leaves of the bound on a replay.
    pub is_within_replay: bool,
}

/// What a core accepts connections with.
#[derive(Clone, Debug)]
pub struct AcceptLimits {
    /// What each connection may do.
    pub connection: Limits,
    /// Bytes of memory that all connections of the core may hold together. Too small: connections
    /// end that ask for much at once. Too large: the store takes more memory than it was given.
    pub connections_bytes_max: usize,
    /// The limit on the connections of all the store's cores.
    pub connection_limit: ConnectionLimit,
}

/// The limits of the calls in progress on a core. Above them a call is answered `serverBusy`.
#[derive(Clone, Copy, Debug)]
pub struct AdmissionLimits {
    /// The number of calls.
    pub calls_max: usize,
    /// Their size, in bytes.
    pub bytes_max: usize,
}

/// The timing of the regions' Raft groups. It must be the same on all stores of a cluster.
#[derive(Clone, Copy, Debug)]
pub struct RaftTiming {
    /// Time between two ticks. Default 50 ms. Too small: processor time for nothing. Too large: a
    /// dead leader is missed late. Counterpart: TiKV's `raft-base-tick-interval`.
    pub tick: Duration,
    /// Ticks without a leader after which a follower may campaign; the timeout is drawn from once
    /// to twice this. Default 12: 600 to 1200 ms. Too small: a busy processor or disk deposes good
    /// leaders. Too large: writes wait longer when a leader dies. Counterpart: TiKV's
    /// `raft-election-timeout-ticks`.
    pub election_ticks: usize,
    /// Ticks between two heartbeats of a leader. Default 2. Too small: idle regions cost messages.
    /// Too large: leases run out between two. Counterpart: TiKV's `raft-heartbeat-ticks`.
    pub heartbeat_ticks: usize,
}

impl Default for RaftTiming {
    fn default() -> Self {
        Self { tick: Duration::from_millis(50), election_ticks: 12, heartbeat_ticks: 2 }
    }
}

impl RaftTiming {
    /// How long a member that has answered a heartbeat gives no vote to another node: the least
    /// election timeout.
    pub fn promise(&self) -> Duration {
        self.tick * u32::try_from(self.election_ticks).unwrap_or(u32::MAX)
    }

    /// How far the clocks of two stores may differ after that time: a tenth of it. Real clocks
    /// differ by a hundredth of that.
    pub(crate) fn drift_max(&self) -> Duration {
        self.promise() / 10
    }
}

//! Settings made into what each core gets.
//!
//! Of a core's part of the memory, a sixth is the memtables' budget (which writers may pass by as
//! much again, ever more slowly), an eighth at most is for calls under way, and a sixteenth at most
//! for cached log entries. The block cache gets what is left, and two fifths at most.

use super::purger::announce_growth;
use super::topology::{SYSFS, physical_first};
use crate::config::{Config, Cpus, processors};
use pinion_capnp::{Limits, RequestLimits};
use pinion_engine::EngineOptions;
use pinion_engine::log::LogConfig;
use pinion_engine::table::Compression;
use pinion_engine::tree::TreeOptions;
use pinion_runtime::executor::ExecutorConfig;
use pinion_shard::{
    AcceptLimits, AdmissionLimits, ConnectionLimit, LiveLimits, MemoryLimit, RaftTiming,
    ShardLimits, SharedRate, TransferLimits,
};
use pinion_types::CoreId;
use std::time::Duration;

/// The resident code of the program, and the stacks, rings and fixed buffers of a core.
const PROGRAM_BYTES: usize = 16 << 20;
const CORE_BYTES: usize = 8 << 20;
/// A busy core needs at least so much for a compaction's buffers and the allocator's free blocks.
const UNCOUNTED_BYTES_MIN: usize = 14 << 20;
/// Bytes of a memtable at most, where no setting says otherwise.
const MEMTABLE_BYTES_MAX: usize = 64 << 20;
/// Bytes of cached log entries at most.
const ENTRY_CACHE_BYTES_MAX: usize = 16 << 20;
/// Manifest edits in the log before a tree's manifest file is written anew.
const EDITS_MAX: usize = 32;
/// A connection takes up to so many times the size of a message: its buffer grows by doubling.
const MESSAGE_FACTOR: usize = 3;
/// Snapshots that a store sends at their full rate, where no setting says otherwise. At the default
/// rate they take a third of 10 Gbit/s.
const FULL_RATE_SNAPSHOTS: u64 = 16;

/// Where the cores run.
pub(super) fn machine(config: &Config) -> ExecutorConfig {
    let cores = config.core_count();
    let pinned = |list: Vec<usize>| (0..cores).map(|core| list.get(core).copied()).collect();
    let cpus = match &config.cpus {
        Cpus::None => vec![None; cores],
        Cpus::List(list) => list.iter().copied().map(Some).take(cores).collect(),
        Cpus::Auto if shares_processors(cores) => {
            log::info!("the cores are not pinned, because the process has a processor quota");
            vec![None; cores]
        }
        Cpus::Auto => pinned(allowed_processors()),
        Cpus::Physical => pinned(physical_first(SYSFS.as_ref(), allowed_processors())),
    };
    ExecutorConfig { cpus }
}

/// Whether the store has a quota and uses only a part of its processors. The other containers of
/// the machine then see the same processors, and all would pin their cores to the first ones.
fn shares_processors(cores: usize) -> bool {
    let quota = pinion_runtime::resources::processor_quota();
    quota.is_some_and(|quota| quota.min(cores) < allowed_processors().len())
}

/// Warns if the cores can use more processor time than the process is allowed.
pub(super) fn warn_of_quota(config: &Config) {
    let (cores, quota) = (config.core_count(), pinion_runtime::resources::processor_quota_millis());
    if let Some(millis) = quota.filter(|millis| millis / 1000 < cores) {
        log::warn!(
            "cores is {cores}, but the processor quota is only {}.{:03}, so the kernel will pause \
             a busy store: allow a whole processor for each core",
            millis / 1000,
            millis % 1000
        );
    }
}

/// Warns if the store may take more memory than the process is allowed.
pub(super) fn warn_of_memory(config: &Config) {
    let budget = config.memory_bytes();
    let limit = pinion_runtime::resources::memory_bytes() / config.stores_in_process;
    if budget.0 > limit {
        log::warn!(
            "memory is {budget}, but the machine or its control group allows only {}M, so the \
             kernel may throttle or kill the store: lower --memory or --cores, or raise the limit",
            limit >> 20
        );
    }
}

/// The processors that this process may run on.
fn allowed_processors() -> Vec<usize> {
    let allowed = pinion_runtime::resources::allowed_processors();
    if allowed.is_empty() { (0..processors()).collect() } else { allowed }
}

/// What each core has of the memory; the mailboxes between the cores are taken off first.
fn part_of_core(config: &Config) -> usize {
    let cores = config.core_count();
    config.memory_bytes().bytes().saturating_sub(pinion_shard::mailbox_bytes(cores)) / cores
}

/// A core's part of the memory that an idle store has.
fn fixed_bytes(config: &Config) -> usize {
    PROGRAM_BYTES / config.core_count() + CORE_BYTES
}

/// What the counted shares of a core may have together. An eighth of its part is left for the
/// allocator's free blocks, and for the buffers of flushes, compactions and reads.
pub(super) fn memory(config: &Config) -> MemoryLimit {
    let part = part_of_core(config);
    let uncounted = (part / 8).max(UNCOUNTED_BYTES_MIN);
    MemoryLimit { bytes: part.saturating_sub(fixed_bytes(config) + uncounted), announce_growth }
}

/// The memory of which memtables and the log get their fractions. It is less than the core's part
/// in a small store, where they would leave the other shares too little of the limit.
fn part_for_writes(config: &Config) -> usize {
    let part = part_of_core(config);
    (memory(config).bytes / 2 * 3).clamp(part / 2, part)
}

/// The storage of one core.
pub(super) fn engine(config: &Config, core: CoreId) -> EngineOptions {
    let (part, for_writes) = (part_of_core(config), part_for_writes(config));
    let memtable_bytes = match config.tree.memtable_size.bytes() {
        0 => (part / 12).min(MEMTABLE_BYTES_MAX),
        set => set.min(for_writes / 6),
    };
    let compression = if config.tree.compress { Compression::Lz4 } else { Compression::None };
    EngineOptions {
        data_dir: config.data_dir.clone(),
        core,
        log: LogConfig {
            core,
            segment_bytes: config.log.segment_size.0,
            groups_in_flight_max: config.log.groups_in_flight,
            cache_bytes: (for_writes / 16).min(ENTRY_CACHE_BYTES_MAX),
            segments_kept: usize::try_from(config.log.replay_max.0 / config.log.segment_size.0)
                .unwrap_or(usize::MAX),
            ..LogConfig::default()
        },
        tree: TreeOptions {
            memtable_bytes,
            table_bytes: (memtable_bytes as u64).max(4 << 20),
            block_size_bytes: config.tree.block_size.bytes(),
            compression,
            compression_bottom: compression,
            ..TreeOptions::default()
        },
        cache_bytes: part / 5 * 2,
        memtables_bytes_max: for_writes / 6,
        replay_bytes_max: config.log.replay_max.0,
        edits_max: EDITS_MAX,
    }
}

/// What one core accepts.
pub(super) fn shard(config: &Config) -> ShardLimits {
    let limits = &config.limits;
    ShardLimits {
        admission: admission(config, message_bytes_max(config)),
        locks_bytes_max: ShardLimits::locks_budget(part_of_core(config), message_bytes_max(config)),
        log_entries_max: config.raft.log_entries_max,
        log_bytes_max: config.raft.log_size_max.0,
        scan_bytes_max: limits.scan_bytes_max.bytes(),
        scan_entries_max: ShardLimits::SCAN_ENTRIES_MAX,
        snapshot_bytes_per_second: config.raft.snapshot_rate.0,
        region_split_bytes: config.region.split_size.0,
        region_split_keys: config.region.split_keys,
        replicas: config.replicas,
        retention: Duration::from_secs(config.txn.retention_seconds),
        raft: RaftTiming::default(),
    }
}

fn admission(config: &Config, message_bytes_max: usize) -> AdmissionLimits {
    let bytes_max = config.limits.inflight_bytes_max.bytes().min(part_of_core(config) / 8);
    AdmissionLimits {
        calls_max: config.limits.inflight_calls_max,
        bytes_max: bytes_max.max(message_bytes_max),
    }
}

/// Returns a core's limits after a reload. The limit on messages stays that of the start, because
/// clients ask for it only when they connect.
pub(super) fn live(started: &Config, config: &Config) -> LiveLimits {
    let message_bytes_max = message_bytes_max(started);
    LiveLimits {
        admission: admission(config, message_bytes_max),
        connection: connection(config, message_bytes_max),
        snapshot_bytes_per_second: config.raft.snapshot_rate.0,
        store_snapshot_bytes_per_second: store_snapshot_rate(config),
        scrub_bytes_per_second: config.scrub.rate.0,
        scrub_interval: Duration::from_secs(config.scrub.interval_seconds),
    }
}

/// Whether a running store can take the keys, values and scans that `config` allows.
pub(super) fn fits_memory(started: &Config, config: &Config) -> bool {
    let mut sizes = config.clone();
    sizes.limits.inflight_bytes_max = started.limits.inflight_bytes_max;
    sizes.problems_anywhere().is_empty()
        && connections_bytes_max(config) <= connections_bytes_max(started)
}

fn store_snapshot_rate(config: &Config) -> u64 {
    match config.raft.store_snapshot_rate.0 {
        0 => config.raft.snapshot_rate.0.saturating_mul(FULL_RATE_SNAPSHOTS),
        set => set,
    }
}

/// What the cores send to other stores. Each core gets a clone.
pub(super) fn transfers(config: &Config) -> TransferLimits {
    TransferLimits {
        snapshot_rate: SharedRate::new(store_snapshot_rate(config)),
        snapshots_bytes_max: part_of_core(config) / 64,
        links_bytes_max: part_of_core(config) / 16,
    }
}

/// What the connections of a core may do.
pub(super) fn accept(config: &Config, connection_limit: ConnectionLimit) -> AcceptLimits {
    let connections_bytes_max = connections_bytes_max(config);
    let connection = connection(config, message_bytes_max(config));
    AcceptLimits { connection, connections_bytes_max, connection_limit }
}

/// Bytes that the connections of a core may hold. However small the memory is, the cores together
/// have memory for one message of the largest size, and each has memory for the largest value.
fn connections_bytes_max(config: &Config) -> usize {
    let limits = &config.limits;
    let of_message = MESSAGE_FACTOR * limits.message_max.bytes() / config.core_count();
    let pair = limits.value_max.bytes() + limits.key_max.bytes();
    let of_value = (MESSAGE_FACTOR + 1) * (pair + 4096).max(limits.scan_bytes_max.bytes());
    (part_of_core(config) / 6).max(of_message).max(of_value)
}

/// Bytes of a message at most: the setting, or what a core's connections have memory for.
pub(super) fn message_bytes_max(config: &Config) -> usize {
    config.limits.message_max.bytes().min(connections_bytes_max(config) / MESSAGE_FACTOR)
}

fn connection(config: &Config, message_bytes_max: usize) -> Limits {
    let limits = &config.limits;
    Limits {
        request: RequestLimits {
            key_bytes_max: limits.key_max.bytes(),
            value_bytes_max: limits.value_max.bytes(),
            txn_value_bytes_max: limits
                .value_max
                .bytes()
                .clamp(pinion_capnp::SMALL_TXN_VALUE_BYTES_MAX, pinion_capnp::TXN_VALUE_BYTES_MAX),
            scan_bytes_max: limits.scan_bytes_max.bytes(),
            ..RequestLimits::default()
        },
        message_bytes_max,
        busy_percent: limits.busy_percent,
        // A connection has no more numbers for its calls.
        calls_in_flight_max: limits.connection_calls_max.min(u32::MAX as usize),
        bytes_in_flight_max: message_bytes_max,
        idle_timeout: Duration::from_secs(limits.idle_seconds_max),
        ..Limits::default()
    }
}

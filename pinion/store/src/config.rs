//! Every setting of a store. A flag wins over the environment, the environment over the file, the
//! file over the default.

mod compression;
pub(crate) mod labels;
mod live;
pub mod ports;
mod problems;
mod retention;
mod sizing;
mod sources;
pub mod spelling;
mod store_list;

pub(crate) use compression::LastLevelCompression;
use labels::Labels;
pub use live::LIVE;
use pinion_console::size::Size;
use pinion_runtime::{executor, resources};
use pinion_security::JoinToken;
use ports::StatusAddress;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;
use store_list::StoreList;

/// The least memory that a store can be given, for each of its cores.
const MEMORY_PER_CORE_MIN: Size = Size(64 << 20);
/// Voters of a region at most that a store sees to by itself.
pub(crate) const REPLICAS_MAX: usize = 7;
/// Cores that a store may have.
pub(crate) const CORES_MAX: usize = 256;

/// The settings of a store, as its TOML file holds them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Where the store keeps its data. No default: a server must be told. One directory is one
    /// store's alone.
    pub data_dir: PathBuf,
    /// Address of core 0's listener; core n listens on the port n above. Port 0 picks free ports.
    /// Default 127.0.0.1:20160. An address beyond loopback needs certificates, or `insecure`.
    #[serde(deserialize_with = "spelling::address")]
    pub listen: SocketAddr,
    /// Whether a store without certificates may listen beyond loopback. Everybody who reaches it
    /// then has all the data. Default false. It has no effect on a store with certificates.
    /// Counterpart: CockroachDB's `--insecure`.
    #[serde(deserialize_with = "spelling::quoted")]
    pub insecure: bool,
    /// Host, a name or an IP address, under which other stores and clients reach this store.
    /// Default: that of `listen`. Must be set if `listen` is a wildcard (`0.0.0.0`) or an address
    /// that others do not reach. Counterpart: TiKV's `advertise-addr`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advertise: Option<String>,
    /// Address of the status pages: the live view at `/`, `/metrics` for Prometheus, `/healthz` and
    /// `/readyz`. Default: 127.0.0.1. An IP address alone gets port 20180, or 20159 if a core needs
    /// that, or any free port if `listen` has port 0. The pages show the cluster's layout and load,
    /// and never a value. Counterpart: TiKV's `status-addr`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<StatusAddress>,
    /// Whether the live view shows keys: the bounds of regions, and hot keys. Default false,
    /// because everybody who reaches the status port of a store without certificates sees it.
    #[serde(deserialize_with = "spelling::quoted")]
    pub status_keys: bool,
    /// The folder of the store's certificates. Default: `certs` in the data directory, if that is
    /// there. Counterpart: TiKV's `security.cert-path`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certs: Option<PathBuf>,
    /// What a new store gets its certificate for. It is spent then, so no file has it.
    #[serde(skip)]
    pub join_token: Option<JoinToken>,
    /// Stores of the cluster, `HOST:PORT` with commas in between. A new store joins their cluster;
    /// one that belongs to it looks for the others there if they have moved. The same list is right
    /// on every store and at every start. Default: none. Counterpart: etcd's `initial-cluster`.
    #[serde(skip_serializing_if = "StoreList::is_empty")]
    pub join: StoreList,
    /// Where the store stands, such as `zone=a,rack=7`. Each start sets these labels, and keeps
    /// those of other names. Default: none. Counterpart: TiKV's `server.labels`.
    #[serde(skip_serializing_if = "Labels::is_empty")]
    pub labels: Labels,
    /// How many stores of this size share the process and its limits, as in the demo.
    #[serde(skip)]
    pub stores_in_process: u64,
    /// Cores, each with a thread of its own. Default 0: as many as the machine has processors,
    /// or as `cpus`, the memory and the limit on open files allow.
    /// Fewer leave processors idle; more than the machine has are refused unless `cpus` is `none`,
    /// because pinned threads would wait for each other.
    #[serde(deserialize_with = "spelling::quoted")]
    pub cores: usize,
    /// `auto` pins core n to the nth processor that this process may use; `none` pins nothing; a
    /// list (`0,2,4-6`) names the processors. Default `auto`. Unpinned, latencies grow where the
    /// machine is busy; pinned, two stores on the same processors slow each other. So `auto` does
    /// not pin on processors that are shared under a quota. `physical` takes whole cores first.
    pub cpus: Cpus,
    /// How the cores do their input and output. Default `auto`: io_uring, or `portable` where the
    /// kernel refuses it. `uring` does not start there. `portable` uses epoll and a few threads for
    /// files; it also works on file systems without direct I/O.
    #[serde(deserialize_with = "spelling::choice")]
    pub io: Io,
    /// Whether a thread may interrupt other busy processes while they delay the log's writes.
    /// Default true. Without it, a write beside such a process can take 4 ms.
    #[serde(deserialize_with = "spelling::quoted")]
    pub ticker: bool,
    /// Memory of the whole process in bytes, shared out to memtables, caches and buffers. Default
    /// 0: a quarter of what the machine or the container has, and 64M a core at least. Less than
    /// 64M a core is refused. Too small: more reads go to disk and more flushes write smaller
    /// tables. Too large: the operating system kills the store. Counterpart: RocksDB's
    /// `block_cache` plus `db_write_buffer_size`.
    pub memory: Size,
    /// How many stores keep each region which this store leads, if there are as many. Default 3; at
    /// most 7; 0 leaves who keeps a region to `pinion cluster`. The same on every store of a
    /// cluster. An odd number of them vote, so that with two stores one has the only vote and the
    /// other a copy. Too small: no store may be lost (1 or 2), or only one (3 or 4). Too large:
    /// each write is made so many times, and waits for most of them. Counterpart: PD's
    /// `max-replicas`.
    #[serde(deserialize_with = "spelling::quoted")]
    pub replicas: usize,
    /// What is logged to stderr: `error`, `warn`, `info`, `debug` or `trace`. Default `info`.
    #[serde(deserialize_with = "spelling::choice")]
    pub log_level: LogLevel,
    /// How the log is written: `text` for people, `json` for programs, one object a line. Default
    /// `text`.
    #[serde(deserialize_with = "spelling::choice")]
    pub log_format: LogFormat,
    /// The log of each core.
    pub log: LogSection,
    /// The trees.
    pub tree: TreeSection,
    /// The regions' Raft groups.
    pub raft: RaftSection,
    /// The regions.
    pub region: RegionSection,
    /// Transactions.
    pub txn: TxnSection,
    /// The check of all tables in the background.
    pub scrub: ScrubSection,
    /// What callers may ask for.
    pub limits: LimitsSection,
}

/// Settings of each core's log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LogSection {
    /// Bytes of a segment. Default 64M; at least 1M, and at least four times `limits.value_max`.
    /// Too small: segments change often, each change costing two syncs. Too large: space comes back
    /// late. Counterpart: raft-engine's `target-file-size`.
    pub(crate) segment_size: Size,
    /// Groups written at the same time. Default 2. One waits for every sync; more than four split
    /// the groups without shortening the wait.
    #[serde(deserialize_with = "spelling::quoted")]
    pub(crate) groups_in_flight: usize,
    /// Bytes of log that a restart may have to replay, for each core. Default 256M. Too small:
    /// memtables are flushed before they are full. Too large: a restart takes longer. While a peer
    /// is sent a snapshot, up to twice the snapshot's bytes more are kept. Counterpart: RocksDB's
    /// `max_total_wal_size`.
    pub(crate) replay_max: Size,
    /// Bytes of log that each core keeps for stores that are away or behind, beyond the other
    /// bounds. Default 8G; 0 keeps none, and writes no archive. If `replay_max`,
    /// `raft.log_entries_max` or `raft.log_size_max` is changed from its default, it bounds this
    /// too. Too small: a store that restarts is sent its regions again. Too large: disk, but at
    /// most half of what is free. Counterpart: PostgreSQL's `max_slot_wal_keep_size`.
    pub(crate) retain_max: Size,
}

/// Settings of the trees.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TreeSection {
    /// Bytes of one region's memtable before it is flushed. Default 0: a twelfth of the core's
    /// memory, at most 64M. Too small: many small tables, more compaction. Too large: restarts and
    /// flushes take longer. Counterpart: RocksDB's `write_buffer_size`.
    pub(crate) memtable_size: Size,
    /// Bytes of a table block before compression. Default 4K. Small blocks make reads from disk
    /// cheap, large ones compress better. Counterpart: RocksDB's `block_size`.
    pub(crate) block_size: Size,
    /// Whether blocks are compressed. Default true. Costs processor time on writes, saves
    /// disk.
    #[serde(deserialize_with = "spelling::quoted")]
    pub(crate) compress: bool,
    /// How the last level is compressed. Default `auto`, which is zstd.
    /// Counterpart: RocksDB's `bottommost_compression`.
    #[serde(deserialize_with = "spelling::choice")]
    pub(crate) last_level_compression: LastLevelCompression,
}

/// Settings of the regions' Raft groups.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RaftSection {
    /// Entries that a region's log keeps below its applied index. Default 16384; at least 16. Too
    /// small: a follower that was away for a moment needs a snapshot. Too large: memory for the
    /// log's index. Counterpart: TiKV's `raft-log-gc-count-limit`.
    #[serde(deserialize_with = "spelling::quoted")]
    pub(crate) log_entries_max: u64,
    /// Bytes of entries that a region's log keeps below its applied index. Default 16M; at least
    /// 64K. As above, and too large: disk, and a restart takes longer. A slow follower is waited
    /// for up to four times as much, one that is sent a snapshot up to twice the snapshot's bytes
    /// more, and up to 16 times `log_entries_max`. Counterpart: TiKV's `raft-log-gc-size-limit`.
    pub(crate) log_size_max: Size,
    /// Bytes a second of each region snapshot that a core sends, two at a time. Default 25M; 0 is
    /// no bound, else at least 1M. Too small: a new peer, or one that was away for long, is of no
    /// use for long. Too large: disk, network and processors are busy with it when callers need
    /// them. Counterpart: TiKV's `snap-io-max-bytes-per-sec`.
    pub(crate) snapshot_rate: Size,
    /// Bytes a second of all region snapshots that the store sends, over all its cores. Default 0,
    /// which is 16 times `snapshot_rate`; else at least 1M. Too small: lost replicas are replaced
    /// late. Too large: snapshots fill the network.
    pub(crate) store_snapshot_rate: Size,
    /// How a leader makes sure that a read or a timestamp is the newest. Default `quorum`.
    /// Counterpart: etcd's `ReadOnlyOption`.
    #[serde(deserialize_with = "spelling::choice")]
    pub(crate) reads: Reads,
}

/// What a leader relies on when it answers a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Reads {
    /// Its lease, and so a clock that never stops.
    Lease,
    /// The answer of a quorum.
    Quorum,
}

/// The end of each warning about [`Reads::Lease`].
pub(crate) const LEASE_READS_RISK: &str = "lease reads (raft.reads = \"lease\"), so a paused \
    machine can return stale values; remove that setting unless the machines are never paused";

/// Settings of the regions; to be the same on all stores of a cluster, since a region's leader goes
/// by its own.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RegionSection {
    /// Bytes from which on a region is split in two, superseded versions not counted. Default 256M;
    /// at least 1M; 0 splits none by its size. Too small: many regions, each with a log, heartbeats
    /// and small tables of its own. Too large: one core and one leader have all the work, and a new
    /// peer waits long for its data. Counterpart: TiKV's `region-split-size`.
    pub(crate) split_size: Size,
    /// Keys from which on a region is split in two, every version of a transactional key counted.
    /// Default 2560000; at least 1000; 0 splits none by its keys. Too small and too large: as
    /// above. Counterpart: TiKV's `region-split-keys`.
    #[serde(deserialize_with = "spelling::quoted")]
    pub(crate) split_keys: u64,
}

/// Settings of transactions; to be the same on all stores of a cluster, since the one counts that
/// leads the system region.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TxnSection {
    /// Seconds that transactions and snapshots may last, and for which superseded versions of
    /// transactional keys are kept. Default 600; at least 10. Too small: long transactions and old
    /// snapshots are refused. Too large: disk space, for keys that are written often. Counterpart:
    /// TiDB's `tidb_gc_life_time`.
    #[serde(deserialize_with = "spelling::quoted")]
    pub retention_seconds: u64,
}

/// What callers may ask for.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LimitsSection {
    /// Bytes of a key. Default 4K, at most 16K. Longer keys can only be read and deleted.
    pub(crate) key_max: Size,
    /// Bytes of a value. Default 8M. Longer values are refused. At most a quarter of a log segment,
    /// and at most 60M together with `scan_bytes_max`. For transactional values, less than 64K
    /// counts as 64K, and more than 59M as 59M.
    pub(crate) value_max: Size,
    /// Bytes of one message of a connection. Default 32M. A longer one closes its connection. On
    /// several cores with less than 18 times as much memory each, the limit is lower.
    pub(crate) message_max: Size,
    /// Bytes of a scan's answer. Default 4M. A scan that would bring more ends there and names the
    /// key to go on from.
    pub(crate) scan_bytes_max: Size,
    /// Bytes of calls under way on one core before it answers `serverBusy`. Default 64M. Too small:
    /// bursts are refused. Too large: a burst waits long and takes memory.
    pub(crate) inflight_bytes_max: Size,
    /// Calls under way on one core before it answers `serverBusy`. Default 16384.
    #[serde(deserialize_with = "spelling::quoted")]
    pub(crate) inflight_calls_max: usize,
    /// Calls under way on one connection before it is not read any further. Default 1024.
    #[serde(deserialize_with = "spelling::quoted")]
    pub(crate) connection_calls_max: usize,
    /// Percent of the time that connections with many calls may run on a busy core while others
    /// with few calls are active. Default 70.
    #[serde(deserialize_with = "spelling::quoted")]
    pub(crate) busy_percent: u32,
    /// Seconds after which a connection without a call is closed. Default 3600. 0 keeps idle
    /// connections.
    #[serde(deserialize_with = "spelling::quoted")]
    pub(crate) idle_seconds_max: u64,
}

/// Settings of the scrub, which checks all tables of the store in the background.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ScrubSection {
    /// Bytes a second that it reads, for the whole store. Default 4M; 0 turns it off, else at least
    /// 64K. Too small: a pass outlasts the interval. Too large: callers wait for the disk.
    pub(crate) rate: Size,
    /// Seconds from the beginning of one pass to that of the next. Default 604800, a week; at least
    /// one. Too small: the disk never rests. Too large: damage stays hidden for longer.
    #[serde(deserialize_with = "spelling::quoted")]
    pub(crate) interval_seconds: u64,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            data_dir: PathBuf::new(),
            listen: SocketAddr::from(([127, 0, 0, 1], ports::FIRST_PORT)),
            insecure: false,
            advertise: None,
            status: None,
            status_keys: false,
            certs: None,
            join_token: None,
            join: StoreList::default(),
            labels: Labels::default(),
            stores_in_process: 1,
            cores: 0,
            cpus: Cpus::Auto,
            io: Io::Auto,
            ticker: true,
            memory: Size(0),
            replicas: 3,
            log_level: LogLevel::Info,
            log_format: LogFormat::Text,
            log: LogSection::default(),
            tree: TreeSection::default(),
            raft: RaftSection::default(),
            region: RegionSection::default(),
            txn: TxnSection::default(),
            scrub: ScrubSection::default(),
            limits: LimitsSection::default(),
        }
    }
}

impl Default for LogSection {
    fn default() -> Self {
        Self {
            segment_size: Size(64 << 20),
            groups_in_flight: 2,
            replay_max: Size(256 << 20),
            retain_max: Size(8 << 30),
        }
    }
}

impl Default for TreeSection {
    fn default() -> Self {
        Self {
            memtable_size: Size(0),
            block_size: Size(4 << 10),
            compress: true,
            last_level_compression: LastLevelCompression::Auto,
        }
    }
}

impl Default for RaftSection {
    fn default() -> Self {
        Self {
            log_entries_max: 16 << 10,
            log_size_max: Size(16 << 20),
            snapshot_rate: Size(25 << 20),
            store_snapshot_rate: Size(0),
            reads: Reads::Quorum,
        }
    }
}

impl Default for RegionSection {
    fn default() -> Self {
        Self { split_size: Size(256 << 20), split_keys: 2_560_000 }
    }
}

impl Default for TxnSection {
    fn default() -> Self {
        Self { retention_seconds: 600 }
    }
}

impl Default for ScrubSection {
    fn default() -> Self {
        Self { rate: Size(4 << 20), interval_seconds: 7 * 24 * 3600 }
    }
}

impl Default for LimitsSection {
    fn default() -> Self {
        Self {
            key_max: Size(4 << 10),
            value_max: Size(8 << 20),
            message_max: Size(32 << 20),
            scan_bytes_max: Size(4 << 20),
            inflight_bytes_max: Size(64 << 20),
            inflight_calls_max: 16 << 10,
            connection_calls_max: 1024,
            busy_percent: 70,
            idle_seconds_max: 3600,
        }
    }
}

/// What is logged.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    clap::ValueEnum,
)]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    /// What made something fail.
    Error,
    /// What somebody should look at.
    #[value(alias = "warning")]
    Warn,
    /// Start, stop, and what changed.
    #[default]
    Info,
    /// What happened on the way.
    Debug,
    /// Everything.
    Trace,
}

/// How the log is written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Lines for people.
    #[default]
    Text,
    /// A JSON object a line: `time`, `level`, `target` and `message`.
    Json,
}

/// How the cores do their input and output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Io {
    /// io_uring, or `portable` where the kernel refuses it.
    #[default]
    Auto,
    /// io_uring; an error where the kernel refuses it.
    Uring,
    /// epoll, and threads for files. It needs no direct I/O.
    Portable,
}

impl Io {
    /// The same choice as the runtime takes it.
    #[doc(hidden)]
    pub fn for_executor(self) -> executor::Io {
        match self {
            Self::Auto => executor::Io::Auto,
            Self::Uring => executor::Io::Uring,
            Self::Portable => executor::Io::Portable,
        }
    }
}

/// Which processors the cores run on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "toml::Value", into = "String")]
pub enum Cpus {
    /// Core n on the nth processor that the process may use.
    #[default]
    Auto,
    /// One thread of each physical core first, and then their siblings.
    Physical,
    /// Where the operating system puts them.
    None,
    /// Core n on the nth of these.
    List(Vec<usize>),
}

impl FromStr for Cpus {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let refused = || {
            format!("{text:?} is not `auto`, `physical`, `none` or a list of processors (0,2,4-6)")
        };
        match text.trim().to_ascii_lowercase().as_str() {
            "auto" => return Ok(Self::Auto),
            "physical" => return Ok(Self::Physical),
            "none" => return Ok(Self::None),
            _ => {}
        }
        let mut named = Vec::new();
        for range in text.split(',') {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let first: usize = first.trim().parse().map_err(|_| refused())?;
            let last: usize = last.trim().parse().map_err(|_| refused())?;
            if first > last || last - first >= CORES_MAX {
                return Err(refused());
            }
            named.extend(first..=last);
        }
        Ok(Self::List(named))
    }
}

impl TryFrom<toml::Value> for Cpus {
    type Error = String;

    fn try_from(value: toml::Value) -> Result<Self, String> {
        spelling::list(value)?.parse()
    }
}

impl From<Cpus> for String {
    fn from(cpus: Cpus) -> Self {
        match cpus {
            Cpus::Auto => "auto".to_owned(),
            Cpus::Physical => "physical".to_owned(),
            Cpus::None => "none".to_owned(),
            Cpus::List(list) => list.iter().map(usize::to_string).collect::<Vec<_>>().join(","),
        }
    }
}

/// Processors that this process may use fully, and at least one.
pub(crate) fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

/// Processors that this process may use at least in part: a quota of one and a half gives two.
fn processors_rounded_up() -> usize {
    let quota = resources::processor_quota_millis().map_or(0, |millis| millis.div_ceil(1000));
    processors().max(quota.min(resources::allowed_processors().len()))
}

impl Config {
    /// The host, a name or an IP address, under which others reach the store.
    pub(crate) fn advertised_host(&self) -> String {
        self.advertise.clone().unwrap_or_else(|| self.listen.ip().to_string())
    }

    /// Reads the text of a configuration file.
    #[inline]
    pub(crate) fn from_toml(text: &str) -> Result<Self, toml::de::Error> {
        toml::from_str(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_reads_back_from_its_own_text() {
        let text = toml::to_string(&Config::default()).unwrap();
        assert_eq!(Config::from_toml(&text).unwrap(), Config::default());
        assert_eq!(Config { cores: 1, ..Config::default() }.problems(), [""; 0]);
    }

    #[test]
    fn unknown_keys_are_refused() {
        assert!(Config::from_toml("memry = \"1G\"").is_err());
        assert!(Config::from_toml("[log]\nsegments = 3").is_err());
    }

    #[test]
    fn processors_are_read_as_lists_and_ranges() {
        assert_eq!("0,2,4-6".parse::<Cpus>().unwrap(), Cpus::List(vec![0, 2, 4, 5, 6]));
        assert!("6-4".parse::<Cpus>().is_err() && "x".parse::<Cpus>().is_err());
    }
}

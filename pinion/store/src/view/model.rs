//! A view of a cluster. Its JSON is `/view.json`, and the output of `pinion top --output json`.
//!
//! Rates count for each second. A figure that is not known is `None`, never zero. No string has a
//! control character.

use serde::Serialize;

/// A cluster at one moment.
#[derive(Debug, Default, Serialize)]
pub struct View {
    /// The cluster's id.
    pub cluster: String,
    /// Whether the view has keys.
    pub shows_keys: bool,
    /// Whether the cluster is healthy, and the view has no notices.
    pub is_well: bool,
    /// The lines of `pinion cluster status`.
    pub status: Vec<String>,
    /// The age of the status, the operators and the list of regions.
    pub status_age_seconds: u64,
    /// Each notice names a fault of a store, or a missing part of the view and the reason.
    pub notices: Vec<String>,
    /// The scheduler's store, if it answers.
    pub scheduler: Option<u64>,
    /// Calls of all kinds since the previous view.
    pub rate: Option<f64>,
    /// The latency of those calls, in microseconds.
    pub latency_us: Option<Percentiles>,
    /// The calls by kind.
    pub kinds: Vec<Kind>,
    /// The calls that stores have passed on to leaders since the previous view.
    pub forwarded: Option<f64>,
    /// The transactions since the previous view.
    pub transactions: Option<Transactions>,
    /// The keys with the most conflicts and lock waits, in that order.
    pub contended_keys: Vec<ContendedKey>,
    /// The cluster's stores.
    pub stores: Vec<Store>,
    /// In order of their keys.
    pub regions: Vec<Region>,
    /// The load of a region that gets the hottest colour.
    pub region_busy_max: f64,
    /// The busiest connections of clients, the busiest first.
    pub clients: Vec<Client>,
    /// The number of all connections of clients.
    pub client_count: u64,
    /// Those under way, then the latest that have ended.
    pub operators: Vec<Operator>,
    /// The length of the time axis.
    pub span_seconds: f64,
    /// The oldest point comes first.
    pub timeline: Vec<Point>,
    /// The load of key ranges over time.
    pub heat: Heat,
}

/// Percentiles of a latency.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Percentiles {
    /// The median.
    pub p50: f64,
    /// The 99th percentile.
    pub p99: f64,
    /// The 99.9th percentile.
    pub p999: f64,
}

/// The rates of transactions, on all stores that answer.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Transactions {
    /// Commits.
    pub commits: f64,
    /// Tries that have failed.
    pub aborts: f64,
    /// Those of them that another transaction has made fail.
    pub conflicts: f64,
    /// Tries after a transaction's first.
    pub retries: f64,
    /// Requests that have met a lock.
    pub lock_waits: f64,
    /// Cycles of waiting transactions.
    pub deadlocks: f64,
    /// From the start of a transaction's first try to its commit, in microseconds.
    pub latency_us: Option<Percentiles>,
}

/// A key at which transactions have met. The counts cover the last one or two minutes.
#[derive(Debug, Default, Serialize)]
pub struct ContendedKey {
    /// The key, if keys are shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Requests that were refused because it had changed.
    pub conflicts: u64,
    /// Requests that have met its lock.
    pub lock_waits: u64,
    /// The time of their waits together.
    pub waited_seconds: f64,
}

/// One kind of call, on all stores that answer.
#[derive(Debug, Serialize)]
pub struct Kind {
    /// The kind's name.
    pub name: String,
    /// Calls a second.
    pub rate: Option<f64>,
    /// Over the whole timeline.
    pub latency_us: Option<Percentiles>,
    /// Since the stores have started.
    pub total: u64,
}

/// A store of the cluster.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Store {
    /// Its id.
    pub id: u64,
    /// `up`, `down`, `draining` or `leaving`.
    pub state: String,
    /// Its address.
    pub address: String,
    /// The version of its program, if it answers.
    pub version: Option<String>,
    /// The time since its start, if it answers.
    pub uptime_seconds: Option<u64>,
    /// Each is `name=value`.
    pub labels: Vec<String>,
    /// The number of its replicas.
    pub replicas: usize,
    /// The number of regions that it leads.
    pub leads: usize,
    /// Calls a second.
    pub rate: Option<f64>,
    /// Calls a second that it passes on to leaders.
    pub forwarded: Option<f64>,
    /// Its cores, in order.
    pub cores: Vec<Core>,
}

/// A core of a store.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Core {
    /// The share of its time that the core works, from 0 to 1.
    pub busy: Option<f64>,
}

/// A region of the cluster.
#[derive(Debug, Default, Serialize)]
pub struct Region {
    /// Its id.
    pub id: u64,
    /// The zone of its keys.
    pub zone: &'static str,
    /// The start of its range, if keys are shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<String>,
    /// The end of its range, if keys are shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end: Option<String>,
    /// The leader's store.
    pub store: Option<u64>,
    /// The leader's core.
    pub core: u16,
    /// The stores of all replicas.
    pub peers: Vec<u64>,
    /// The approximate size of its data.
    pub bytes: u64,
    /// The approximate number of its keys.
    pub keys: u64,
    /// Its load, if that is known.
    pub load: Option<Load>,
}

/// The load of a region.
#[derive(Debug, Default, Serialize)]
pub struct Load {
    /// The share of a core that the leader takes.
    pub busy: f64,
    /// Reads a second.
    pub reads: f64,
    /// Writes a second.
    pub writes: f64,
    /// A key that gets a large share of the calls, if keys are shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hot_key: Option<String>,
}

/// A connection. Its JSON is also a line of `pinion cluster clients --output json`.
#[derive(Debug, Default, Serialize)]
pub struct Client {
    /// The connection's id.
    pub id: String,
    /// The client's address.
    pub address: Option<String>,
    /// The user that it has logged in as.
    pub user: Option<String>,
    /// The name that the client has given itself.
    pub name: Option<String>,
    /// The store that serves it.
    pub store: u64,
    /// The core that serves it.
    pub core: u16,
    /// The store that has opened it, unless a client has.
    pub from_store: Option<u64>,
    /// The time since it was opened.
    pub age_seconds: u64,
    /// The time since its last call.
    pub idle_seconds: u64,
    /// Calls that have no answer yet.
    pub calls_in_flight: u64,
    /// The store's memory that it takes.
    pub memory_bytes: u64,
    /// Calls a second.
    pub calls_per_s: u64,
    /// Bytes a second.
    pub bytes_per_s: u64,
    /// Its calls since it was opened.
    pub calls: u64,
    /// Its bytes since it was opened.
    pub bytes: u64,
    /// Whether its calls wait for those of others.
    pub is_low_priority: bool,
    /// Calls that its user's limit has delayed since it was opened.
    pub calls_delayed: u64,
    /// Calls that its user's limit has refused since it was opened.
    pub calls_refused: u64,
    /// 0 for an open connection. Otherwise this is the sum of so many closed ones of a program.
    pub closed_connections: u64,
}

/// A change of a region's placement that is under way.
#[derive(Debug, Serialize)]
pub struct Operator {
    /// The region's id.
    pub region: u64,
    /// Why the scheduler has begun it.
    pub reason: String,
    /// The placement before the change.
    pub from: String,
    /// The placement after the change.
    pub to: String,
    /// The time since it began.
    pub age_seconds: u64,
    /// Empty while it runs.
    pub ending: String,
}

/// The calls during `seconds`, until `ago` seconds before the view was made.
#[derive(Debug, Serialize)]
pub struct Point {
    /// Seconds from the end of the interval to the view.
    pub ago: f64,
    /// The length of the interval.
    pub seconds: f64,
    /// The rate of reads.
    pub reads: f64,
    /// Batches count as writes.
    pub writes: f64,
    /// The latency of the calls, in microseconds.
    pub latency_us: Option<Percentiles>,
    /// The transactions of the interval.
    pub transactions: Option<Transactions>,
}

/// A heat map of the load, by key range and time.
#[derive(Debug, Default, Serialize)]
pub struct Heat {
    /// The key ranges, in order.
    pub rows: Vec<HeatRow>,
    /// For each point of the timeline, the rate of reads and writes in each row.
    pub columns: Vec<Vec<Option<f64>>>,
    /// The rate that gets the hottest colour.
    pub max: f64,
}

/// A range of keys, which ends where the next row begins.
#[derive(Debug, Serialize)]
pub struct HeatRow {
    /// The zone of its keys.
    pub zone: &'static str,
    /// The start of the range, if keys are shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<String>,
    /// The region that has its first key now.
    pub first_region: Option<u64>,
    /// The region that has its last key now.
    pub last_region: Option<u64>,
}

/// A count, to calculate with.
#[expect(clippy::cast_precision_loss, reason = "a view shows a few digits")]
pub fn float(count: impl TryInto<u64>) -> f64 {
    count.try_into().unwrap_or(u64::MAX) as f64
}

//! A view of a cluster. Its JSON is `/view.json`, and the output of `pinion top --output json`.
//!
//! Rates count for each second. A figure that is not known is `None`, never zero. No string has a
//! control character.

use serde::Serialize;

#[derive(Debug, Default, Serialize)]
pub struct View {
    pub cluster: String,
    pub shows_keys: bool,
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
    pub latency_us: Option<Percentiles>,
    pub kinds: Vec<Kind>,
    pub stores: Vec<Store>,
    /// In order of their keys.
    pub regions: Vec<Region>,
    /// The load of a region that gets the hottest colour.
    pub region_busy_max: f64,
    /// The busiest connections of clients, the busiest first, and the number of all.
    pub clients: Vec<Client>,
    pub client_count: u64,
    /// Those under way, then the latest that have ended.
    pub operators: Vec<Operator>,
    /// The length of the time axis.
    pub span_seconds: f64,
    /// The oldest point comes first.
    pub timeline: Vec<Point>,
    pub heat: Heat,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Percentiles {
    pub p50: f64,
    pub p99: f64,
    pub p999: f64,
}

/// One kind of call, on all stores that answer.
#[derive(Debug, Serialize)]
pub struct Kind {
    pub name: String,
    pub rate: Option<f64>,
    /// Over the whole timeline.
    pub latency_us: Option<Percentiles>,
    /// Since the stores have started.
    pub total: u64,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Store {
    pub id: u64,
    /// `up`, `down`, `draining` or `leaving`.
    pub state: String,
    pub address: String,
    pub version: Option<String>,
    pub uptime_seconds: Option<u64>,
    /// Each is `name=value`.
    pub labels: Vec<String>,
    pub replicas: usize,
    pub leads: usize,
    pub rate: Option<f64>,
    pub cores: Vec<Core>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Core {
    /// The share of its time that the core works, from 0 to 1.
    pub busy: Option<f64>,
}

#[derive(Debug, Default, Serialize)]
pub struct Region {
    pub id: u64,
    pub zone: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end: Option<String>,
    /// The leader's store, and its core there.
    pub store: Option<u64>,
    pub core: u16,
    /// The stores of all replicas.
    pub peers: Vec<u64>,
    pub bytes: u64,
    pub keys: u64,
    pub load: Option<Load>,
}

#[derive(Debug, Default, Serialize)]
pub struct Load {
    /// The share of a core that the leader takes.
    pub busy: f64,
    pub reads: f64,
    pub writes: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hot_key: Option<String>,
}

/// A connection. Its JSON is also a line of `pinion cluster clients --output json`.
#[derive(Debug, Default, Serialize)]
pub struct Client {
    pub id: String,
    pub address: Option<String>,
    pub user: Option<String>,
    pub name: Option<String>,
    /// The store and the core that serve it.
    pub store: u64,
    pub core: u16,
    /// The store that has opened it, unless a client has.
    pub from_store: Option<u64>,
    pub age_seconds: u64,
    pub idle_seconds: u64,
    pub calls_in_flight: u64,
    pub memory_bytes: u64,
    pub calls_per_s: u64,
    pub bytes_per_s: u64,
    /// These two, and the calls that its user's limit has held back, count since it was opened.
    pub calls: u64,
    pub bytes: u64,
    pub is_low_priority: bool,
    pub calls_delayed: u64,
    pub calls_refused: u64,
    /// 0 for an open connection. Otherwise this is the sum of so many closed ones of a program.
    pub closed_connections: u64,
}

#[derive(Debug, Serialize)]
pub struct Operator {
    pub region: u64,
    pub reason: String,
    pub from: String,
    pub to: String,
    pub age_seconds: u64,
    /// Empty while it runs.
    pub ending: String,
}

/// The calls during `seconds`, until `ago` seconds before the view was made.
#[derive(Debug, Serialize)]
pub struct Point {
    pub ago: f64,
    pub seconds: f64,
    pub reads: f64,
    /// Batches count as writes.
    pub writes: f64,
    pub latency_us: Option<Percentiles>,
}

#[derive(Debug, Default, Serialize)]
pub struct Heat {
    pub rows: Vec<HeatRow>,
    /// For each point of the timeline, the rate of reads and writes in each row.
    pub columns: Vec<Vec<Option<f64>>>,
    /// The rate that gets the hottest colour.
    pub max: f64,
}

/// A range of keys, which ends where the next row begins.
#[derive(Debug, Serialize)]
pub struct HeatRow {
    pub zone: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<String>,
    /// The regions that have its first and its last key now.
    pub first_region: Option<u64>,
    pub last_region: Option<u64>,
}

/// A count, to calculate with.
#[expect(clippy::cast_precision_loss, reason = "a view shows a few digits")]
pub fn float(count: impl TryInto<u64>) -> f64 {
    count.try_into().unwrap_or(u64::MAX) as f64
}

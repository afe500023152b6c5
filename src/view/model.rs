//! A view of a cluster. Its JSON is `/view.json`, and the output of `pinion top --output json`.
//!
//! Rates count for each second. A figure that is not known is `None`, never zero. No string has a
//! control character.

use serde::Serialize;

#[derive(Debug, Default, Serialize)]
pub(crate) struct View {
    pub(crate) cluster: String,
    pub(crate) shows_keys: bool,
    pub(crate) is_well: bool,
    /// The lines of `pinion cluster status`.
    pub(crate) status: Vec<String>,
    /// The age of the status, the operators and the list of regions.
    pub(crate) status_age_seconds: u64,
    /// Each notice names a fault of a store, or a missing part of the view and the reason.
    pub(crate) notices: Vec<String>,
    /// The scheduler's store, if it answers.
    pub(crate) scheduler: Option<u64>,
    /// Calls of all kinds since the previous view.
    pub(crate) rate: Option<f64>,
    pub(crate) latency_us: Option<Percentiles>,
    pub(crate) kinds: Vec<Kind>,
    pub(crate) stores: Vec<Store>,
    /// In order of their keys.
    pub(crate) regions: Vec<Region>,
    /// The load of a region that gets the hottest colour.
    pub(crate) region_busy_max: f64,
    /// Those under way, then the latest that have ended.
    pub(crate) operators: Vec<Operator>,
    /// The length of the time axis.
    pub(crate) span_seconds: f64,
    /// The oldest point comes first.
    pub(crate) timeline: Vec<Point>,
    pub(crate) heat: Heat,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Percentiles {
    pub(crate) p50: f64,
    pub(crate) p99: f64,
    pub(crate) p999: f64,
}

/// One kind of call, on all stores that answer.
#[derive(Debug, Serialize)]
pub(crate) struct Kind {
    pub(crate) name: String,
    pub(crate) rate: Option<f64>,
    /// Over the whole timeline.
    pub(crate) latency_us: Option<Percentiles>,
    /// Since the stores have started.
    pub(crate) total: u64,
}

#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Store {
    pub(crate) id: u64,
    /// `up`, `down`, `draining` or `leaving`.
    pub(crate) state: String,
    pub(crate) address: String,
    pub(crate) version: Option<String>,
    pub(crate) uptime_seconds: Option<u64>,
    /// Each is `name=value`.
    pub(crate) labels: Vec<String>,
    pub(crate) replicas: usize,
    pub(crate) leads: usize,
    pub(crate) rate: Option<f64>,
    pub(crate) cores: Vec<Core>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Core {
    /// The share of its time that the core works, from 0 to 1.
    pub(crate) busy: Option<f64>,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct Region {
    pub(crate) id: u64,
    pub(crate) zone: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) start: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) end: Option<String>,
    /// The leader's store, and its core there.
    pub(crate) store: Option<u64>,
    pub(crate) core: u16,
    /// The stores of all replicas.
    pub(crate) peers: Vec<u64>,
    pub(crate) bytes: u64,
    pub(crate) keys: u64,
    pub(crate) load: Option<Load>,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct Load {
    /// The share of a core that the leader takes.
    pub(crate) busy: f64,
    pub(crate) reads: f64,
    pub(crate) writes: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) hot_key: Option<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Operator {
    pub(crate) region: u64,
    pub(crate) reason: String,
    pub(crate) from: String,
    pub(crate) to: String,
    pub(crate) age_seconds: u64,
    /// Empty while it runs.
    pub(crate) ending: String,
}

/// The calls during `seconds`, until `ago` seconds before the view was made.
#[derive(Debug, Serialize)]
pub(crate) struct Point {
    pub(crate) ago: f64,
    pub(crate) seconds: f64,
    pub(crate) reads: f64,
    /// Batches count as writes.
    pub(crate) writes: f64,
    pub(crate) latency_us: Option<Percentiles>,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct Heat {
    pub(crate) rows: Vec<HeatRow>,
    /// For each point of the timeline, the rate of reads and writes in each row.
    pub(crate) columns: Vec<Vec<Option<f64>>>,
    /// The rate that gets the hottest colour.
    pub(crate) max: f64,
}

/// A range of keys, which ends where the next row begins.
#[derive(Debug, Serialize)]
pub(crate) struct HeatRow {
    pub(crate) zone: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) start: Option<String>,
    /// The regions that have its first and its last key now.
    pub(crate) first_region: Option<u64>,
    pub(crate) last_region: Option<u64>,
}

/// A count, to calculate with.
#[expect(clippy::cast_precision_loss, reason = "a view shows a few digits")]
pub(crate) fn float(count: impl TryInto<u64>) -> f64 {
    count.try_into().unwrap_or(u64::MAX) as f64
}

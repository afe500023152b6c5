//! The load of regions, and the rules that a store applies to it without the scheduler.
//!
//! Load is processor time, in microseconds a second. A core counts units of work for each region,
//! and once a second divides its processor time among them in that proportion.
//!
//! - [`tracker`]: the averages and the sampled keys of a store;
//! - [`cores`]: which core has each region;
//! - [`splits`]: which regions are split, and where;
//! - `tolerance`: the thresholds of both;
//! - [`batches`]: where a split would break atomic batches.

pub mod batches;
pub mod cores;
pub mod splits;
mod tolerance;
pub mod tracker;

use pinion_types::RegionId;

/// The load that one core can carry.
pub(crate) const CORE_US: u64 = 1_000_000;

/// What a replica or a region does in a second, averaged with a half-life of 2 s.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Load {
    /// Microseconds of processor time.
    pub processor_us: u64,
    /// The part of it that answers calls, and so moves with the leadership. Every replica has the
    /// rest.
    pub serving_us: u64,
    /// Keys that callers read.
    pub reads: u64,
    /// Keys that callers write.
    pub writes: u64,
}

impl Load {
    /// Whether the replica has had calls lately.
    pub fn has_calls(self) -> bool {
        self.serving_us > 0 || self.reads > 0 || self.writes > 0
    }

    /// The processor time that every replica needs.
    pub fn replica_us(self) -> u64 {
        self.processor_us.saturating_sub(self.serving_us)
    }
}

/// A key that gets a large share of a replica's calls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HotKey {
    /// The stored key.
    pub key: Vec<u8>,
    /// Its share of the sampled calls.
    pub percent: u8,
}

/// What a store tells the scheduler of its load, once a second.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LoadReport {
    /// The load of all cores together.
    pub processor_us: u64,
    /// The busiest replicas that have calls.
    pub regions: Vec<(RegionId, Load)>,
}

impl LoadReport {
    /// Regions of a report at most.
    pub const REGIONS_MAX: usize = 4096;
}

/// Which regions a store may split by load. By default, none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SplitPolicy {
    /// Whether it splits regions of raw keys.
    pub splits_raw: bool,
    /// Whether it splits regions of transactional keys.
    pub splits_transactional: bool,
    /// The setting `split_load`, in microseconds a second.
    pub split_load_us: u64,
    /// Ranges of stored keys whose rules forbid such splits. An empty end means no end.
    pub unsplit: Vec<(Vec<u8>, Vec<u8>)>,
    /// Whether the store has much more load than others, which could take parts of its regions.
    pub is_overloaded: bool,
}

/// What remains of a value in an average after one second.
pub(crate) fn faded(value: u64) -> u64 {
    value.saturating_mul(7) / 10
}

#[cfg(test)]
mod tests;

//! The call by which a store asks another one how much its replicas hold.

use super::schema::measure_request;
use pinion_capnp::admin::{AskUsage, UsageReport};
use pinion_capnp::interface::{Call, DecodeError};
use pinion_capnp::{Refusal, RequestLimits};
use std::ops::Range;

/// Asks another store for the parts of some ranges that its own replicas hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Measure {
    /// Its ranges are sorted stored keys, and do not overlap.
    pub usage: AskUsage,
    /// Whether followers are left out.
    pub leaders_only: bool,
}

impl Measure {
    /// Ranges of one call at most.
    pub const RANGES_MAX: u32 = UsageReport::MISSING_MAX;
}

impl Call for Measure {
    type Params = measure_request::Owned;
    type Answer = UsageReport;

    fn write(&self, mut params: measure_request::Builder<'_>) {
        params.set_leaders_only(self.leaders_only);
        self.usage.write(params.init_usage());
    }

    fn read(params: measure_request::Reader<'_>, _: &RequestLimits) -> Result<Self, DecodeError> {
        let usage = AskUsage::read_within(params.get_usage()?, Self::RANGES_MAX, usize::MAX)?;
        let ranges = &usage.ranges;
        let is_sorted = ranges.is_sorted_by(|first, next| first.end <= next.start);
        if !is_sorted || ranges.iter().any(Range::is_empty) {
            return Err(Refusal::invalid("the ranges to measure overlap, or are empty").into());
        }
        Ok(Self { usage, leaders_only: params.get_leaders_only() })
    }
}

//! Counts the calls that leave the cheap route, by reason. A call that stays on it pays nothing.

use super::metrics::{Measured, Sample};
use pinion_capnp_server::FallbackReason;
use std::cell::Cell;

/// A core's counter for each [`FallbackReason`].
#[derive(Default)]
pub(crate) struct FallbackCounters([Cell<u64>; FallbackReason::ALL.len()]);

impl FallbackCounters {
    pub(crate) fn count(&self, why: FallbackReason, calls: usize) {
        self.0[why as usize].update(|count| count + calls as u64);
    }

    pub(super) fn samples(&self) -> impl Iterator<Item = Sample> {
        FallbackReason::ALL.into_iter().map(|(why, name)| Sample {
            name: "calls_detoured_total",
            help: "Calls that left the cheap route, and cost several times as much",
            label: Some(("reason", name)),
            value: Measured::Count(self.0[why as usize].get()),
        })
    }
}

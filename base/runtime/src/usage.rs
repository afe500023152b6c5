//! How much of its time a core is at work.

use crate::dispatch::dispatch;
use crate::{Instant, now, os, processor_time};
use std::time::Duration;

/// The most processor time that one unit of work explains. The rest is background work.
const WORK_COST_MAX: Duration = Duration::from_millis(1);

/// How a core has spent a stretch of time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Usage {
    /// The length of the stretch.
    pub elapsed: Duration,
    /// The core was not idle: it ran, or waited for a processor that another thread had.
    pub busy: Duration,
    /// The core ran.
    pub processor: Duration,
    /// The part of `processor` that the counted work explains.
    pub working: Duration,
}

/// Measures the [`Usage`] of the core that made it.
#[derive(Debug)]
pub struct UsageMeter {
    read: Instant,
    processor: Duration,
    waited: Option<Duration>,
}

impl UsageMeter {
    /// Begins to measure.
    pub fn begin() -> Self {
        let waited = dispatch! {
            real => os::time::run_delay(),
            simulated => None,
        };
        Self { read: now(), processor: processor_time(), waited }
    }

    /// The usage since the last reading, after which the core has done `units` of work, such as
    /// reading a key. A simulated core uses the time that `sim::set_work_cost` gives each unit.
    pub fn read(&mut self, units: u64) -> Usage {
        let before = std::mem::replace(self, Self::begin());
        let (elapsed, units) = (self.read.since(before.read), units.try_into().unwrap_or(u32::MAX));
        let (processor, cost_max) = dispatch! {
            real => (self.processor.saturating_sub(before.processor), WORK_COST_MAX),
            simulated => (crate::sim::work_cost().saturating_mul(units), Duration::MAX),
        };
        let waited = self.waited.zip(before.waited).map(|(now, then)| now.saturating_sub(then));
        let processor = processor.min(elapsed);
        Usage {
            elapsed,
            busy: (processor + waited.unwrap_or_default()).min(elapsed),
            processor,
            working: processor.min(cost_max.saturating_mul(units)),
        }
    }
}

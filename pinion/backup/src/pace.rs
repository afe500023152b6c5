//! A limit on the bytes a second, which the tasks of one operation share.

use pinion_runtime::{Instant, now, sleep};
use std::cell::Cell;
use std::time::Duration;

/// Time that was not used counts for so long, so that slow calls do not lower the rate further.
const CREDIT_MAX: Duration = Duration::from_millis(200);

pub(crate) struct Pace {
    /// 0 is no limit.
    bytes_per_second: u64,
    /// The moment at which the bytes so far are within the limit.
    due: Cell<Instant>,
}

impl Pace {
    pub(crate) fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second, due: Cell::new(now()) }
    }

    /// Counts bytes, and waits until they are within the limit.
    pub(crate) async fn take(&self, bytes: usize) {
        let Some(micros) =
            (bytes as u64).saturating_mul(1_000_000).checked_div(self.bytes_per_second)
        else {
            return;
        };
        let due = self.due.get().max(now() - CREDIT_MAX) + Duration::from_micros(micros);
        self.due.set(due);
        if due > now() {
            sleep(due.since(now())).await;
        }
    }

    /// The size of a page with which each of so many tasks reads at least once a second.
    pub(crate) fn page_bytes(&self, tasks: usize) -> u32 {
        const BYTES_MAX: u32 = 1 << 20;
        match self.bytes_per_second {
            0 => BYTES_MAX,
            rate => u32::try_from(rate / tasks as u64).unwrap_or(BYTES_MAX).clamp(1, BYTES_MAX),
        }
    }
}

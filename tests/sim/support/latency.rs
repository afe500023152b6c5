//! The latencies of simulated disks and links.

use std::time::Duration;

/// What a packet takes from a store that is far away.
pub(crate) const FAR: Duration = Duration::from_millis(20);
/// What an operation of a disk takes that is so slow that a snapshot's installation can be met.
pub(crate) const SLOW_DISK: std::ops::Range<Duration> =
    Duration::from_millis(40)..Duration::from_millis(60);
pub(crate) const USUAL_DISK: std::ops::Range<Duration> =
    Duration::from_micros(20)..Duration::from_micros(200);

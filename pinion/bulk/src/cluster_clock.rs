//! The time by which a cluster's raw keys expire. Exports and imports never use their machine's
//! wall clock, which may be wrong.

use pinion_client::{Cluster, Error};
use pinion_runtime::{Instant, now};
use pinion_types::{ClusterTime, TimeBounds};

/// One command's readings of the cluster's time.
#[derive(Default)]
pub(crate) struct ClusterClock {
    /// The last reading, and when it arrived.
    last: Option<(TimeBounds, Instant)>,
}

impl ClusterClock {
    /// Reads the time by which keys have expired. It waits for a new doubt to end, but not again
    /// for one that has lasted.
    pub(crate) async fn read(&mut self, client: &Cluster) -> Result<ClusterTime, Error> {
        let time = match self.last {
            Some((last, _)) if !last.is_certain() => client.time().await?,
            _ => client.settled_time().await?,
        };
        self.last = Some((time, now()));
        Ok(time.earliest)
    }

    /// The last reading, with the monotonic time since.
    pub(crate) fn expected(&self) -> Option<ClusterTime> {
        self.last.map(|(time, arrived)| time.earliest.plus(arrived.elapsed()))
    }
}

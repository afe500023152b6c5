//! The time by which a cluster's raw keys expire. An import never uses its machine's wall
//! clock, which may be wrong.

use pinion_client::{Cluster, Error};
use pinion_types::ClusterTime;

/// One command's readings of the cluster's time.
#[derive(Default)]
pub(crate) struct ClusterClock {
    /// Whether the last reading was in doubt.
    is_in_doubt: bool,
}

impl ClusterClock {
    /// Reads the time by which keys have expired. It waits for a new doubt to end, but not again
    /// for one that has lasted.
    pub(crate) async fn read(&mut self, client: &Cluster) -> Result<ClusterTime, Error> {
        let time =
            if self.is_in_doubt { client.time().await? } else { client.settled_time().await? };
        self.is_in_doubt = !time.is_certain();
        Ok(time.earliest)
    }
}

//! Timestamps of the past, and trouble with the stores' wall clocks.

use crate::cluster::Cluster;
use crate::error::Error;
use pinion_capnp::txn::{AskClocks, ClockReport, TimestampAgo};
use pinion_types::Timestamp;
use std::time::Duration;

impl Cluster {
    /// Recent jumps of the stores' wall clocks, and clocks that are far from the oracle's time.
    pub async fn clock_report(&self) -> Result<ClockReport, Error> {
        self.ask_scheduler(&AskClocks).await
    }

    /// The timestamp of the state as it was `age` ago.
    #[pinion_runtime::compiled_once(?Send)]
    pub(super) async fn timestamp_ago(&self, age: Duration) -> Result<Timestamp, Error> {
        // Reads tell their regions of this one, to show that the earlier one is issued.
        let latest = self.timestamp().await?;
        Ok(self.ask_scheduler(&TimestampAgo(age)).await?.0.min(latest))
    }
}

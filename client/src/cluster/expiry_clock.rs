//! The cluster's time, for commands that turn dates into times to live and back. They never use
//! their machine's clock, which may be wrong, nor a timestamp, which may lag.

use super::Cluster;
use crate::{Error, Refusal};
use pinion_runtime::sleep;
use pinion_types::ClusterTime;
use std::cell::Cell;
use std::time::Duration;

/// How long a command waits for a date that may or may not have passed.
const DATE_WAIT_MAX: Duration = Duration::from_secs(30);

/// The cluster's time for a command that writes keys with dates of expiry.
#[derive(Debug, Default)]
pub struct ExpiryClock {
    /// Whether the last reading was in doubt. Only a new doubt is worth waiting for.
    is_in_doubt: Cell<bool>,
}

impl ExpiryClock {
    /// Reads a time that has surely come, and that has passed each of `expiries` which may be over.
    /// So a key that expires later is alive, and one that does not has expired.
    ///
    /// # Errors
    /// If the stores' clocks differ so much that waiting cannot decide about one of the dates.
    pub async fn read(
        &self,
        cluster: &Cluster,
        expiries: &[ClusterTime],
    ) -> Result<ClusterTime, Error> {
        let time = if self.is_in_doubt.get() {
            cluster.time().await?
        } else {
            cluster.admin().settled_time().await?
        };
        self.is_in_doubt.set(!time.is_certain());
        let undecided = expiries.iter().filter(|expiry| **expiry <= time.latest).max();
        let wait = undecided.map_or_default(|expiry| expiry.since(time.earliest));
        if time.is_certain() || wait.is_zero() {
            return Ok(time.earliest);
        }
        if wait > DATE_WAIT_MAX {
            let seconds = time.latest.since(time.earliest).as_secs();
            return Err(Refusal::invalid(format!(
                "the stores' clocks differ by {seconds} s, so the cluster cannot tell whether a \
                 key has expired: start the stores that are down, or set the clocks right"
            ))
            .into());
        }
        sleep(wait).await;
        Ok(time.earliest.plus(wait))
    }
}

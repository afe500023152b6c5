//! The time by which a cluster's raw keys expire. Exports and imports never use their machine's
//! wall clock, which may be wrong.

use pinion_client::{Cluster, Error};

/// Returns the cluster's time, in milliseconds since the Unix epoch.
pub(crate) async fn now_ms(client: &Cluster) -> Result<u64, Error> {
    Ok(client.time().await?.earliest.ms())
}

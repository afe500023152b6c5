//! Which snapshot a read of the command line uses, and who answers it.

use clap::Args;
use pinion_client::{At, Cluster, Error, Snapshot, Timestamp};
use std::time::Duration;

/// Which state is read.
#[derive(Clone, Copy, Debug, Args)]
pub struct AtArguments {
    /// The state at this timestamp.
    #[arg(long, value_name = "TIMESTAMP", conflicts_with = "age")]
    pub at: Option<u64>,
    /// The state as it was this long ago: `10m`, say.
    #[arg(long, value_parser = crate::units::duration, value_name = "TIME")]
    pub age: Option<Duration>,
    /// Any state that is at most this old.
    #[arg(long, value_parser = crate::units::duration, value_name = "TIME")]
    #[arg(conflicts_with_all = ["at", "age"])]
    pub age_max: Option<Duration>,
    /// Lets a follower answer. The result is the same.
    #[arg(long)]
    pub replica: bool,
}

impl AtArguments {
    /// Whether no option is given.
    pub fn is_default(self) -> bool {
        self.at.is_none() && self.age.is_none() && self.age_max.is_none() && !self.replica
    }

    /// Opens the snapshot that the arguments ask for.
    pub async fn snapshot(self, client: &Cluster) -> Result<Snapshot, Error> {
        let snapshot = match (self.at, self.age, self.age_max) {
            (Some(ts), ..) => client.snapshot(At::Timestamp(Timestamp(ts))).await?,
            (_, Some(age), _) => client.snapshot(At::Age(age)).await?,
            (.., Some(age)) => client.snapshot_within(age).await?,
            (None, None, None) => client.snapshot(At::Now).await?,
        };
        snapshot.set_from_replicas(self.replica);
        Ok(snapshot)
    }
}

//! Which snapshot a read of the command line uses, and who answers it.

use crate::cli::txn::AtArguments;
use pinion_client::{At, Cluster, Error, Snapshot, Timestamp};

impl AtArguments {
    /// Whether no option is given.
    pub(crate) fn is_default(self) -> bool {
        self.at.is_none() && self.age.is_none() && self.age_max.is_none() && !self.replica
    }

    pub(crate) async fn snapshot(self, client: &Cluster) -> Result<Snapshot, Error> {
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

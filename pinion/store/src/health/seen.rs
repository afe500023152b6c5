//! The stores of a cluster, and whether they answer.

use pinion_client::{Cluster, StoreInfo, StoreRecord};
use pinion_runtime::cold::join_all;

/// A store as the cluster's list has it, and what it says itself if it can be reached.
pub struct Seen {
    /// Its entry in the cluster's list.
    pub record: StoreRecord,
    /// Its answer. `None` if it cannot be reached.
    pub info: Option<StoreInfo>,
}

impl Seen {
    /// Every store, each asked whether it is there.
    pub async fn all(cluster: &Cluster) -> anyhow::Result<Vec<Self>> {
        let records = cluster.stores().await?;
        let asked = records.into_iter().map(async |record| {
            let info = match record.addresses.is_empty() {
                true => None,
                false => cluster.store(record.id).await.ok(),
            };
            Self { record, info }
        });
        Ok(join_all(asked).await)
    }

    pub(crate) fn has_left(&self) -> bool {
        self.record.addresses.is_empty()
    }

    /// The word for its state that commands print.
    pub fn state(&self) -> &'static str {
        match self.info {
            Some(_) => "up",
            None if self.record.is_removed => "removed",
            None if self.has_left() => "left",
            None => "down",
        }
    }
}

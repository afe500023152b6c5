//! The records that a cluster has of unfinished restores.

use crate::cluster::Cluster;
use crate::error::Error;
use pinion_capnp::admin::RecordRestore;

#[doc(hidden)]
impl Cluster {
    /// Returns the record of each unfinished restore. It needs the rights of a monitor.
    pub async fn unfinished_restores(&self) -> Result<Vec<String>, Error> {
        self.record_restore("", false).await
    }

    /// Adds or removes the record of a restore. Returns all records.
    pub async fn record_restore(
        &self,
        record: &str,
        is_unfinished: bool,
    ) -> Result<Vec<String>, Error> {
        self.administer(!record.is_empty(), &RecordRestore::new(record, is_unfinished)).await
    }
}

//! The records that a cluster has of unfinished restores.

use crate::{Cluster, Error};
use pinion_capnp::Client as Connection;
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
        let call = RecordRestore::new(record, is_unfinished);
        let ask = async |connection: &Connection| connection.ask(&call).await;
        self.change_at_system_region(!record.is_empty(), ask).await
    }
}

//! Where a store of the cluster listens.

use crate::StoreId;

/// A store of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreRecord {
    /// The store's id.
    pub id: StoreId,
    /// Where each of its cores listens, in the order of the cores.
    pub addresses: Vec<String>,
    /// Grows with each change of the record: of two records, the one with the larger version is
    /// newer.
    pub version: u64,
    /// Whether it was removed from the cluster, and its replicas were replaced. Its id is not used
    /// again.
    pub is_removed: bool,
}

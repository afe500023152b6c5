//! The client's batches, as a store's gateway uses them for the calls that it forwards.

pub use crate::call::{Departure, Destination, Judge, Kind, UnfinishedOperation};
pub use crate::routing::Entry;

use super::Cluster;
use crate::call::Batch as OwnedBatch;
use crate::error::Error;
use pinion_runtime::Instant;
use std::cell::RefMut;

/// Parts with their completions.
pub trait Batch: 'static {
    /// Sends the parts, and completes each of them. It runs in the scope of its traffic class.
    fn send(self, cluster: &Cluster, to: Destination) -> impl Future<Output = ()>;
}

impl<B: Batch> OwnedBatch for B {
    type Owner = Cluster;

    fn send(self, cluster: &Cluster, to: Destination) -> impl Future<Output = ()> {
        Batch::send(self, cluster, to)
    }
}

impl Cluster {
    /// The newest open batch for a destination if it `takes` another part, or else a new one.
    /// `None` if the caller has to make a call of its own.
    #[doc(hidden)]
    #[inline]
    pub fn open_batch<B: Batch>(
        &self,
        to: Destination,
        takes: impl FnOnce(&B) -> bool,
        new: impl FnOnce() -> Option<B>,
    ) -> Option<RefMut<'_, B>> {
        self.calls().open_batch(self, to, takes, new)
    }
}

impl UnfinishedOperation {
    /// Returns whether a write is done. If not, it has changed nothing.
    ///
    /// # Errors
    /// If it may be done.
    pub fn settle(
        self,
        cluster: &Cluster,
        deadline: Instant,
    ) -> impl Future<Output = Result<bool, Error>> {
        cluster.calls().settle_operation(self, deadline)
    }
}

//! One try of a batch of operations that a gateway forwards. The gateway keeps the parts and their
//! deadlines, and makes an ordinary call for each operation that the try leaves undone.

use crate::batcher::verdict::{Reply, Unfinished};
use crate::batcher::{Departure, Entry, Judge};
use crate::cluster::Cluster;
use crate::retry::{Failure, Retry};
use crate::{Error, OperationResult, StoreId};
use pinion_capnp::Client as Connection;
use pinion_capnp::raw::{OperationBatch, OperationBatchAnswer};
use pinion_runtime::Instant;
use std::rc::Rc;

/// An operation that its batch has left without a result.
pub struct UnfinishedOperation(Rc<Entry>, Unfinished);

#[doc(hidden)]
impl Cluster {
    /// The region of a stored key and the store that leads it, if they are known without asking.
    pub fn known_leader(&self, stored: &[u8]) -> Option<(StoreId, Rc<Entry>)> {
        let entry = self.known.cache.borrow().find(stored)?;
        Some((entry.leader()?, entry))
    }

    /// Tries a batch whose parts nobody ends before its last deadline.
    pub async fn try_operations(
        &self,
        departure: Departure<'_>,
        call: &OperationBatch,
    ) -> (Option<OperationBatchAnswer>, Judge<'_>) {
        let send =
            async |connection: &Connection, _: &Entry, _: &Retry| connection.each(call).await;
        self.try_batch(departure, send, |_, _| None).await
    }
}

impl Judge<'_> {
    /// The value that the operation with this index has found. A write has none.
    #[inline]
    pub fn operation<'r>(
        &mut self,
        entry: &Rc<Entry>,
        answer: Option<&'r OperationBatchAnswer>,
        index: usize,
    ) -> Result<Option<&'r [u8]>, UnfinishedOperation> {
        match self.verdict(entry, answer.map(|it| Reply::of_operations(it, index..index + 1))) {
            Ok(OperationResult::Value(value)) => Ok(Some(value)),
            Ok(_) => Ok(None),
            Err(unfinished) => Err(UnfinishedOperation(entry.clone(), unfinished)),
        }
    }
}

impl UnfinishedOperation {
    /// Returns whether a write is done. If not, it has changed nothing.
    ///
    /// # Errors
    /// If it may be done.
    pub async fn settle(self, cluster: &Cluster, deadline: Instant) -> Result<bool, Error> {
        let retry = Retry::until(cluster.options.call_timeout, deadline);
        match cluster.settle_operations(&self.0, self.1, &retry).await {
            Err(Failure::Final(error)) if error.is_undetermined() => Err(error),
            settled => Ok(settled.unwrap_or(false)),
        }
    }
}

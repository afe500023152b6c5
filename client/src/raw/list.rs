//! One try of a list of single operations at the store that leads them. The gateway forwards point
//! requests in this way, and makes an ordinary call for each operation that the try leaves undone.

use crate::cluster::Cluster;
use crate::retry::{Failure, Retry};
use crate::{Error, RegionId, StoreId};
use pinion_capnp::raw::{OperationBatch, OperationBatchAnswer};
use pinion_capnp::{Client as Connection, ClientError, Context, Ticket};
use pinion_runtime::{Instant, now};
use std::ops::RangeInclusive;

#[doc(hidden)]
impl Cluster {
    /// The store that leads the region of a stored key, if that is known without asking.
    pub fn known_leader(&self, stored: &[u8]) -> Option<(StoreId, Context)> {
        let entry = self.known.cache.borrow().find(stored)?;
        Some((entry.leader()?, entry.context()))
    }

    /// Sends a list before the first of its deadlines, and waits for the answer until the last.
    /// `None` if nothing was done.
    ///
    /// # Errors
    /// If the list has writes, and they may be done.
    pub async fn try_list(
        &self,
        store: StoreId,
        call: &OperationBatch,
        deadlines: RangeInclusive<Instant>,
    ) -> Result<Option<(OperationBatchAnswer, Connection)>, Error> {
        let contexts = call.operations.contexts().iter();
        let mut entries = contexts.filter_map(|it| self.known.cache.borrow().of(it.region));
        let Some(first) = entries.find(|it| it.leader() == Some(store)) else { return Ok(None) };
        let send = async |connection: &Connection| match now() < *deadlines.start() {
            true => Ok(Some((connection.each(call).await?, connection.clone()))),
            false => Ok(None),
        };
        let retry = Retry::until(self.options.call_timeout, *deadlines.end());
        self.at_leader(&first, call.is_write(), &retry, send).await.or_else(|failure| {
            // The failure is about the store, so it holds for all of these regions.
            if first.leader() != Some(store) {
                entries.for_each(|entry| entry.is_not_leader(store));
            }
            match failure {
                Failure::Final(error) if error.is_undetermined() => Err(error),
                _ => Ok(None),
            }
        })
    }

    /// Waits for a write that [`try_list`](Self::try_list) has left pending.
    pub async fn pending_outcome(
        &self,
        (store, region): (StoreId, RegionId),
        connection: &Connection,
        ticket: Ticket,
        deadline: Instant,
    ) -> Result<(), ClientError> {
        let retry = Retry::until(self.options.call_timeout, deadline);
        let entry = self.known.cache.borrow().of(region);
        let address = self.known.stores.borrow().first_address(store, region);
        let outcome = connection.outcome(ticket);
        if let Some((entry, address)) = entry.zip(address) {
            return self.wait(&entry, store, address, true, &retry, outcome).await;
        }
        let outcome = self.known.timer.until(deadline, outcome).await;
        outcome.unwrap_or(Err(ClientError::TimedOut(retry.timeout)))
    }
}

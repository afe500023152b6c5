//! How raw calls differ for a client that runs in a store, and for a user who may have a limit.
//!
//! Every client routes its raw calls itself.

use super::RawClient;
use crate::Error;
use crate::call::{Admitted, NewWork, Retry};
use crate::routing::Entry;
use pinion_capnp::{Client as Connection, Operation};
use std::time::Duration;

/// A user's limit refuses a call without a timeout within this time.
const HELD_MAX: Duration = Duration::from_millis(750);
/// Bytes of a part at most. To copy a larger one costs more than batching saves.
const PART_BYTES_MAX: usize = 8 << 10;

impl RawClient {
    /// Whether an operation may join a batch. A store's gateway has batches of its own, and keeps
    /// the order of the calls beside them.
    #[inline]
    pub(super) fn may_be_part(&self, operation: Operation<'_>) -> bool {
        operation.size_bytes() <= PART_BYTES_MAX && self.router().own_store().is_none()
    }

    /// Waits for capacity in the window of a region's leader. A store forwards no more than its
    /// connections bring, and its batches would pass the waiters, so its calls wait in no window.
    pub(super) async fn admit_raw(
        &self,
        entry: &Entry,
        work: NewWork,
        retry: &Retry,
    ) -> Result<Admitted, Error> {
        match self.router().own_store() {
            Some(_) => Ok(Admitted::default()),
            None => self.calls.admit(entry, work, retry).await,
        }
    }

    /// Whether the client is of a user who is no administrator.
    pub(crate) fn may_have_limit(&self) -> bool {
        self.router().is_confined()
    }

    /// Whether the user's limit could hold a call beyond its deadline, unless the store knows that.
    /// A call with a timeout joins no batch, so a busy client tells it only after a refusal.
    pub(super) fn must_tell_timeout(&self, connection: &Connection, left: Duration) -> bool {
        left < HELD_MAX && (self.calls.was_limited() || connection.calls_under_way() == 0)
    }
}

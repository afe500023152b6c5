//! What calls of every interface need: admission, and the bounds of a search for their region.

use crate::core::Shard;
use crate::core::admission::Admitted;
use pinion_types::Refusal;
use std::time::Duration;

pub(super) use crate::core::propose::RETRY_AFTER;

/// The most attempts to find a region that is moving to another core. After that the caller is told
/// that the store is busy.
pub(super) const ROUTE_ATTEMPTS_MAX: usize = 200;
/// How long a call waits before it looks for its region again.
pub(super) const ROUTE_WAIT: Duration = Duration::from_millis(5);

impl Shard {
    /// Admits a call of this size, if the core is not stopping and has memory for it. The memory is
    /// free again when the returned value is dropped.
    pub(super) fn admit(&self, bytes: usize) -> Result<Admitted, Refusal> {
        if self.0.shutdown.is_draining() {
            return Err(Refusal::ShuttingDown);
        }
        self.0.admission.admit(bytes).ok_or(Refusal::ServerBusy { retry_after: RETRY_AFTER })
    }
}

//! What a prewrite tells of its transaction, for the metrics of the store.

use crate::generated::txn_capnp::prewrite_request;
use std::time::Duration;

/// A transaction's time and tries so far. Each number stops at its maximum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TxnReport {
    /// Whether a store runs the transaction, and counts it itself.
    pub is_counted: bool,
    /// Microseconds since its first try began; 0 if the client does not say.
    pub age_us: u32,
    /// Its earlier tries.
    pub retries: u8,
    /// Those of them that gave way to a lock. No leader sees that.
    pub lock_conflicts: u8,
    /// Those that gave way in a deadlock.
    pub deadlocks: u8,
}

impl TxnReport {
    /// The report of a transaction whose first try began `age` ago.
    #[must_use]
    #[inline]
    pub fn with_age(self, age: Duration) -> Self {
        Self { age_us: u32::try_from(age.as_micros()).unwrap_or(u32::MAX), ..self }
    }

    #[inline]
    pub(super) fn write(self, params: &mut prewrite_request::Builder<'_>) {
        params.set_is_counted(self.is_counted);
        params.set_age_us(self.age_us);
        params.set_retries(self.retries);
        params.set_lock_conflicts(self.lock_conflicts);
        params.set_deadlocks(self.deadlocks);
    }

    #[inline]
    pub(super) fn read(params: prewrite_request::Reader<'_>) -> Self {
        Self {
            is_counted: params.get_is_counted(),
            age_us: params.get_age_us(),
            retries: params.get_retries(),
            lock_conflicts: params.get_lock_conflicts(),
            deadlocks: params.get_deadlocks(),
        }
    }
}

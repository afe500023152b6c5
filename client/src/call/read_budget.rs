//! A bound on the values that reads over several regions hold while they wait for further regions.

use pinion_capnp::Refusal;
use pinion_runtime::{Semaphore, SemaphorePermit};
use pinion_types::Oversized;
use std::cell::Cell;
use std::time::Duration;

const BUSY: Refusal = Refusal::ServerBusy { retry_after: Duration::from_millis(20) };

/// The bytes of all such reads of a client.
#[derive(Default)]
pub(crate) struct ReadBudget {
    bytes: Semaphore,
    /// Bytes of the values of one get of several transactional keys at most.
    values_bytes_max: Cell<Option<usize>>,
}

/// The bytes of one read, until it is dropped.
pub(crate) struct ReadReservation<'a> {
    all: &'a ReadBudget,
    bytes: SemaphorePermit,
}

impl ReadBudget {
    pub(crate) fn limit_bytes(&self, bytes_max: usize) {
        self.bytes.set_capacity(bytes_max);
    }

    pub(crate) fn limit_values_bytes(&self, bytes_max: usize) {
        self.values_bytes_max.set(Some(bytes_max));
    }

    pub(crate) fn begin(&self) -> ReadReservation<'_> {
        ReadReservation { all: self, bytes: self.bytes.take(0) }
    }

    /// Refuses a get whose values have so many bytes.
    pub(crate) fn check_values(&self, got: usize) -> Result<(), Refusal> {
        let Some(limit) = self.values_bytes_max.get().filter(|limit| got > *limit) else {
            return Ok(());
        };
        let what = Oversized::other("the bytes of the values of one get");
        Err(Refusal::TooLarge { what, limit: limit as u64, got: got as u64 })
    }
}

impl ReadReservation<'_> {
    /// Adds values of transactional keys.
    pub(crate) fn add_values(&self, bytes: usize) -> Result<(), Refusal> {
        self.all.check_values(self.bytes.units() + bytes)?;
        self.add(bytes)
    }

    pub(crate) fn add(&self, bytes: usize) -> Result<(), Refusal> {
        if !self.bytes.may_grow_to(self.bytes.units() + bytes) {
            return Err(BUSY);
        }
        self.bytes.add(bytes);
        Ok(())
    }
}

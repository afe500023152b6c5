//! A bound on the values that reads over several regions hold while they wait for further regions.

use pinion_capnp::Refusal;
use pinion_types::Oversized;
use std::cell::Cell;
use std::time::Duration;

const BUSY: Refusal = Refusal::ServerBusy { retry_after: Duration::from_millis(20) };

/// The bytes of all such reads of a client.
#[derive(Default)]
pub(crate) struct ReadBudget {
    bytes: Cell<usize>,
    bytes_max: Cell<Option<usize>>,
    /// Bytes of the values of one get of several transactional keys at most.
    values_bytes_max: Cell<Option<usize>>,
}

/// The bytes of one read, until it is dropped.
pub(crate) struct ReadReservation<'a> {
    all: &'a ReadBudget,
    bytes: Cell<usize>,
}

impl ReadBudget {
    pub(crate) fn limit_bytes(&self, bytes_max: usize) {
        self.bytes_max.set(Some(bytes_max));
    }

    pub(crate) fn limit_values_bytes(&self, bytes_max: usize) {
        self.values_bytes_max.set(Some(bytes_max));
    }

    pub(crate) fn begin(&self) -> ReadReservation<'_> {
        ReadReservation { all: self, bytes: Cell::new(0) }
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
        self.all.check_values(self.bytes.get() + bytes)?;
        self.add(bytes)
    }

    pub(crate) fn add(&self, bytes: usize) -> Result<(), Refusal> {
        let (own, all) = (self.bytes.get() + bytes, self.all.bytes.get() + bytes);
        if own < all && self.all.bytes_max.get().is_some_and(|max| all > max) {
            return Err(BUSY);
        }
        self.bytes.set(own);
        self.all.bytes.set(all);
        Ok(())
    }
}

impl Drop for ReadReservation<'_> {
    fn drop(&mut self) {
        self.all.bytes.update(|all| all - self.bytes.get());
    }
}

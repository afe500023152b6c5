//! The usual steps of many transactions, as the parts of batches.
//!
//! A *step* is one read or one commit. It has a part for each key or region, and a function that
//! takes its result. After any answer but success, or none in time, it returns to its caller.
//!
//! The function may be called before the step has joined, so its caller must hold no borrow.

mod cleanups;
mod commits;
mod draft;
mod gets;
mod prewrites;
mod timestamps;

pub(super) use cleanups::{Cleanup, Cleanups};
pub(super) use commits::{Commit, UnfinishedCommit};
pub use draft::Draft;
pub(super) use gets::Lone;
pub use gets::{Failures, Read};

use pinion_types::{CoreId, StoreId};
use std::cell::Cell;

/// A core of a store.
pub(super) type Core = (StoreId, CoreId);

/// A function that is called once, and lies in the memory of its step.
trait End<T> {
    fn call(&self, value: T);
}

impl<T, F: FnOnce(T)> End<T> for Cell<Option<F>> {
    fn call(&self, value: T) {
        if let Some(end) = self.take() {
            end(value);
        }
    }
}

//! The usual steps of many transactions, as rows of lists (decision 0106).
//!
//! A step joins its list, and leaves a function that takes its end. The first row starts a task,
//! which runs after the tasks that are ready already, and sends the list without a timer. A list
//! decides nothing but success. After any other answer, or none in time, it hands the step back.
//!
//! The function may be called before the step has joined, so its caller must hold no borrow.

mod cleanups;
mod commits;
mod gets;
mod timestamps;

pub(super) use cleanups::Cleanup;
pub(super) use commits::{Commit, Unfinished};
pub(super) use gets::Lone;
pub use gets::{Failures, Read};

use pinion_runtime::{DeadlineTimer, Instant, now};
use pinion_types::{CoreId, StoreId};
use std::cell::Cell;
use std::pin::Pin;

/// A core of a store.
pub(super) type Core = (StoreId, CoreId);

/// The rows that have not left yet.
#[derive(Default)]
pub(crate) struct Lists {
    timestamps: timestamps::Timestamps,
    pub(super) gets: gets::Gets,
    commits: commits::Commits,
    pub(super) cleanups: cleanups::Cleanups,
}

/// A function that is called once, and lies in the memory of its row.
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

/// Waits for the answer to a list. `end_late` ends the rows that are late at the given time, and
/// returns when the next one will be. `None` if no row is left.
async fn while_in_time<T>(
    timer: &DeadlineTimer,
    mut call: Pin<&mut impl Future<Output = T>>,
    mut end_late: impl FnMut(Instant) -> Option<Instant>,
) -> Option<T> {
    loop {
        if let Some(answer) = timer.until(end_late(now())?, call.as_mut()).await {
            return Some(answer);
        }
    }
}

//! Counts the steps of a transaction that have not ended.
//!
//! A step's future borrows its transaction. So a step that is still open at the commit was dropped,
//! as by a timeout or a `select!`, and the caller has gone on without its value or its change.

use crate::Error;
use futures_util::FutureExt as _;
use std::sync::atomic::{AtomicUsize, Ordering};

#[derive(Default)]
pub(crate) struct OpenSteps(AtomicUsize);

impl OpenSteps {
    /// Counts a step from now until its future is ready. A future that is never polled counts too,
    /// because its change is lost all the same.
    pub(crate) fn track<F: Future>(&self, step: F) -> impl Future<Output = F::Output> {
        self.0.fetch_add(1, Ordering::Relaxed);
        step.map(|output| {
            self.0.fetch_sub(1, Ordering::Relaxed);
            output
        })
    }

    /// Fails if a step has not ended.
    pub(crate) fn check(&self) -> Result<(), Error> {
        if self.0.load(Ordering::Relaxed) == 0 { Ok(()) } else { Err(Error::StepDropped) }
    }
}

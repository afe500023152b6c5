//! The start of a try that takes its timestamp only when it is admitted.
//!
//! Under overload most transactions never begin, and a question to the oracle for each of them
//! would overload its core too. But a program may ask for the timestamp at any time, and cannot
//! wait for it. If it asks too early, it gets a *placeholder*, and the try has to run again.

use crate::txn::TxnClient;
use crate::{Error, Timestamp, TxnRefusal};
use pinion_runtime::{Instant, now};
use std::cell::Cell;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// How long a placeholder is used. A try that reads at it should find a recent state.
const AGE_MAX: Duration = Duration::from_secs(3);

/// A timestamp that is issued and identifies no transaction, and when it was asked for.
#[derive(Default)]
pub(in crate::txn) struct Placeholder(Cell<Option<(Timestamp, Instant)>>);

/// Any thread may have a clone.
#[derive(Clone)]
pub(crate) struct DeferredStart {
    start_ts: Arc<OnceLock<Timestamp>>,
    pub(super) placeholder: Timestamp,
}

impl Placeholder {
    /// `None` unless there is a recent one.
    pub(super) fn defer_start(&self) -> Option<DeferredStart> {
        let (placeholder, _) = self.0.get().filter(|(_, asked)| asked.elapsed() < AGE_MAX)?;
        Some(DeferredStart { start_ts: Arc::default(), placeholder })
    }
}

impl DeferredStart {
    /// The timestamp for the program.
    pub(crate) fn show(&self) -> Timestamp {
        *self.start_ts.get_or_init(|| self.placeholder)
    }

    /// Gives the try its timestamp. Fails as [`Self::check`] does.
    pub(super) fn set(&self, start_ts: Timestamp) -> Result<(), Error> {
        self.start_ts.get_or_init(|| start_ts);
        self.check()
    }

    /// Fails if the program has got the placeholder. It may have read old values there, so it has
    /// to run again, whatever its result.
    pub(crate) fn check(&self) -> Result<(), Error> {
        match self.start_ts.get() == Some(&self.placeholder) {
            true => Err(Error::Txn(TxnRefusal::RolledBack)),
            false => Ok(()),
        }
    }
}

impl TxnClient {
    /// A timestamp that is issued after this call, and when it was asked for. The same question
    /// brings a new placeholder.
    pub(super) async fn new_start(&self, deadline: Instant) -> Result<(Timestamp, Instant), Error> {
        let asked = now();
        let placeholder = self.first_of(2, deadline).await?;
        self.inner.placeholder.0.set(Some((placeholder, asked)));
        self.inner.clocks.observe(placeholder.next());
        Ok((placeholder.next(), asked))
    }
}

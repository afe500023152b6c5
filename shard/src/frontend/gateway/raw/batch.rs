//! The tries of a forwarded batch that has gets.
//!
//! The parts of a batch end independently. A later try repeats only parts that have changed
//! nothing: those whose answers did not fit, and the others too if the batch only reads. It does
//! not wait again for a region that has failed.

use crate::frontend::gateway::read::{ReadAttempt, too_many_bytes};
use pinion_capnp::{Atomicity, OperationResult, Operations, Refusal, Results};
use pinion_capnp_server::CallContext;
use pinion_client::{ClientError, Cluster, Error};
use pinion_runtime::SemaphorePermit;
use pinion_types::Oversized;
use std::cell::{Cell, RefCell};

pub(super) struct BatchTries<'a> {
    operations: &'a Operations,
    atomicity: Atomicity,
    is_write: bool,
    call_context: &'a CallContext,
    /// `None` while no operation has its result.
    finished: RefCell<Option<Finished>>,
    /// The connection is charged for the values of finished parts.
    charge: Cell<Option<SemaphorePermit>>,
}

struct Finished {
    results: Results,
    /// The indexes of the other operations.
    rest: Vec<usize>,
}

impl<'a> BatchTries<'a> {
    pub(super) fn new(
        operations: &'a Operations,
        atomicity: Atomicity,
        is_write: bool,
        call_context: &'a CallContext,
    ) -> Self {
        let finished = RefCell::default();
        Self { operations, atomicity, is_write, call_context, finished, charge: Cell::default() }
    }

    /// Runs the operations that have no result yet.
    pub(super) async fn run(
        &self,
        cluster: &Cluster,
        attempt: ReadAttempt,
    ) -> Result<Results, Error> {
        let mut results = cluster.send_batch(self.rest(), self.atomicity).await?;
        let missed = results.iter().find_map(missed_bytes);
        if missed.is_none() && self.finished.borrow().is_none() {
            return Ok(results);
        }
        if attempt.is_last {
            for index in 0..results.len() {
                if let Some(bytes) = missed_bytes(results.at(index)) {
                    results.set_error(index, too_many_bytes(bytes));
                }
            }
        }
        let missed = missed.filter(|_| !attempt.is_last);
        let finished = self.merge(&results, missed.is_some());
        let Some(bytes) = missed else { return Ok(finished.results) };
        self.charge.set(Some(self.call_context.budget().charge(finished.results.size_bytes())));
        self.finished.replace(Some(finished));
        Err(Error::Failed(ClientError::NoRoom(bytes)))
    }

    /// The answer of a batch whose last try has failed. Earlier tries may have written.
    pub(super) fn fail(&self, refusal: Refusal) -> Result<Results, Refusal> {
        let Some(Finished { mut results, rest }) = self.finished.take() else {
            return Err(refusal);
        };
        for index in rest {
            results.set_error(index, refusal.clone());
        }
        Ok(results)
    }

    fn rest(&self) -> Operations {
        let finished = self.finished.borrow();
        let Some(Finished { rest, .. }) = &*finished else { return self.operations.clone() };
        let mut operations = Operations::with_capacity(rest.len(), 0);
        for &index in rest {
            operations.push(self.operations.at(index));
        }
        operations
    }

    /// Adds the results of a try to those of the earlier ones.
    fn merge(&self, of_try: &Results, has_next_try: bool) -> Finished {
        let count = self.operations.len();
        let all = || Finished { results: Results::new(count), rest: (0..count).collect() };
        let Finished { mut results, mut rest } = self.finished.take().unwrap_or_else(all);
        // Values would hold memory while the call waits for budget.
        let reads_again = has_next_try && !self.is_write;
        let mut of_try = of_try.iter();
        rest.retain(|&index| {
            match of_try.next().unwrap_or(OperationResult::Done) {
                result if missed_bytes(result).is_some() => return true,
                OperationResult::Error(refusal) => results.set_error(index, refusal.clone()),
                _ if reads_again => return true,
                OperationResult::Done => results.set_done(index),
                OperationResult::NotFound => results.set_not_found(index),
                OperationResult::Value(value) => results.set_value(index, value),
            }
            false
        });
        Finished { results, rest }
    }
}

/// The bytes of the answer, if the operation's part did not fit.
fn missed_bytes(result: OperationResult<'_>) -> Option<usize> {
    let OperationResult::Error(Refusal::TooLarge { what: Oversized::ForwardedAnswer, got, .. }) =
        result
    else {
        return None;
    };
    Some(usize::try_from(*got).unwrap_or(usize::MAX))
}

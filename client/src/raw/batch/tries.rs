//! The tries of the parts of a batch, with one call for each core.
//!
//! Parts that only read do not share a call with parts that write: a read is sent again if its
//! store is silent, and a write is not. A part makes its own call if it is alone on its core, if
//! its leader is unknown, or if the store has skipped it.

use super::Part;
use crate::Error;
use crate::call::{
    Departure, Destination, Kind, ReadReservation, Reply, Retry, Unfinished, outcome_of_operations,
};
use crate::raw::{RawClient, mismatch};
use crate::routing::Failure;
use futures_util::future::join_all;
use pinion_capnp::raw::{OperationBatch, RegionOperations};
use pinion_capnp::{
    Atomicity, ClientError, OperationKind, OperationResult, Operations, RawCall, RawReply,
    RawRequest, Refusal, Results,
};
use pinion_runtime::{compiled_once, now};
use pinion_types::{CoreId, Oversized, StoreId};
use std::cell::RefCell;
use std::time::Duration;

/// How long finished parts wait in the store for the others. The caller needs them all, but must
/// learn before its deadline which ones are done.
const PATIENCE: Duration = Duration::from_millis(100);

/// When an operation that was not done until the deadline may be tried again.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The time that a gateway needs to ask again for the parts that exceeded its budget.
const SECOND_TRY_TIME: Duration = Duration::from_secs(1);

/// That second try gets at most this part of a short timeout.
const SECOND_TRY_PART_MAX: u32 = 4;

/// The indexes of a part's operations, and why they have no results.
type Failed<'p> = (&'p [usize], Failure);

/// One try of some parts of a batch.
struct Round<'a, 'p> {
    raw: &'a RawClient,
    operations: &'a Operations,
    atomicity: Atomicity,
    retry: &'a Retry,
    gathered: &'a ReadReservation<'a>,
    results: RefCell<&'a mut Results>,
    failures: RefCell<Vec<Failed<'p>>>,
}

/// The parts of one call.
struct Group<'p> {
    core: Option<(StoreId, CoreId)>,
    is_write: bool,
    parts: Vec<&'p Part>,
    count: usize,
    bytes: usize,
}

impl RawClient {
    /// Runs the parts of a batch side by side, those that were not done again until the deadline.
    #[compiled_once(?Send)]
    pub(super) async fn run_parts(
        &self,
        operations: &Operations,
        atomicity: Atomicity,
        mut parts: Vec<Part>,
        mut retry: Retry,
    ) -> Results {
        let mut results = Results::new(operations.len());
        let reservation = self.calls.read_budget().begin();
        let second_try = SECOND_TRY_TIME.min(retry.timeout / SECOND_TRY_PART_MAX);
        let early_deadline = now() + retry.timeout.saturating_sub(second_try);
        loop {
            let round = Round {
                raw: self,
                operations,
                atomicity,
                retry: &retry,
                gathered: &reservation,
                results: RefCell::new(&mut results),
                failures: RefCell::default(),
            };
            join_all(round.groups(&parts).iter().map(|group| round.run_group(group))).await;
            let mut rest = Vec::new();
            let mut failed = None;
            for (indexes, failure) in round.failures.into_inner() {
                match failure {
                    Failure::Final(error) => {
                        // A gateway asks again for this part, and needs the rest of the time.
                        if matches!(error, Error::Failed(ClientError::NoRoom(_))) {
                            retry.deadline = retry.deadline.min(early_deadline);
                        }
                        set_errors(&mut results, indexes, &wire_error(error));
                    }
                    again @ Failure::Again(..) => {
                        rest.extend(indexes);
                        failed = Some(again);
                    }
                }
            }
            parts.clear();
            rest.sort_unstable();
            // The regions may have changed, so the failed operations are grouped anew.
            while let Some(failure) = failed.take() {
                if let Err(error) = retry.after(failure).await {
                    set_errors(&mut results, &rest, &wire_error(error));
                    return results;
                }
                match self.by_region(operations, rest.iter().copied()).await {
                    Ok(found) => parts = found,
                    Err(failure) => failed = Some(failure),
                }
            }
            if parts.is_empty() {
                return results;
            }
        }
    }
}

impl<'p> Round<'_, 'p> {
    fn groups(&self, parts: &'p [Part]) -> Vec<Group<'p>> {
        let mut groups: Vec<Group<'p>> = Vec::new();
        for part @ (entry, indexes) in parts {
            let operations = indexes.iter().map(|&index| self.operations.at(index));
            let is_write = operations.clone().any(|operation| operation.kind != OperationKind::Get);
            let bytes: usize = operations.map(RegionOperations::message_bytes_of).sum();
            let (core, count) = (self.raw.router().leading_core(entry), indexes.len());
            match groups.iter_mut().rfind(|group| (group.core, group.is_write) == (core, is_write))
            {
                Some(group)
                    if core.is_some()
                        && group.count + count <= OperationBatch::COUNT_MAX
                        && group.bytes + bytes <= OperationBatch::BYTES_MAX =>
                {
                    group.parts.push(part);
                    group.count += count;
                    group.bytes += bytes;
                }
                _ => groups.push(Group { core, is_write, parts: vec![part], count, bytes }),
            }
        }
        groups
    }

    #[compiled_once(?Send)]
    async fn run_group(&self, group: &Group<'p>) {
        let kind = if group.is_write { Kind::Writes } else { Kind::Gets };
        let to = group.core.filter(|_| group.parts.len() > 1).map(|it| Destination::new(it, kind));
        let Some(to) = to.filter(|to| self.raw.calls.batcher().may_batch(*to)) else {
            join_all(group.parts.iter().map(|part| self.finish(part, Unfinished::Untried))).await;
            return;
        };
        let parts = group.parts.iter().map(|(entry, _)| (entry, self.retry.deadline));
        let departure = Departure::new(to).with(parts).after(self.retry);
        self.raw
            .calls
            .send_now(|it| (it.store, it.core, it.kind) == (to.store, to.core, Kind::Writes));
        let (answer, mut judge) =
            self.raw.calls.try_operations(departure, &self.call_of(group)).await;
        let mut finishing = Vec::new();
        let mut range = 0..0;
        for &part in &group.parts {
            range = range.end..range.end + part.1.len();
            let reply = answer.as_ref().map(|it| Reply::of_operations(it, range.clone()));
            // The results of pending writes say `Done` until they fail.
            if let (Some(answer), Some(Reply::Done(_) | Reply::Pending(_))) = (&answer, &reply) {
                self.merge(&part.1, range.clone().map(|index| answer.results.at(index)));
            }
            if let Err(unfinished) = judge.verdict(&part.0, reply) {
                finishing.push(self.finish(part, unfinished));
            }
        }
        drop(judge);
        join_all(finishing).await;
    }

    fn call_of(&self, group: &Group<'p>) -> OperationBatch {
        let mut operations = RegionOperations::with_capacity(group.count, group.bytes);
        for (entry, indexes) in &group.parts {
            for &index in indexes {
                operations.push(entry.context(), self.operations.at(index));
            }
        }
        OperationBatch::batch(operations, PATIENCE.min(self.retry.deadline.since(now()) / 4))
    }

    async fn finish(&self, part: &'p Part, unfinished: Unfinished) {
        let retry = self.retry.clone();
        match self.raw.calls.settle(&part.0, unfinished, &retry, outcome_of_operations).await {
            Ok(Some(())) => {}
            Ok(None) => self.run_alone(part).await,
            Err(failure) => self.failures.borrow_mut().push((&part.1, failure)),
        }
    }

    async fn run_alone(&self, (entry, indexes): &'p Part) {
        let bytes = self.operations.size_bytes() / self.operations.len() * indexes.len();
        let mut operations = Operations::with_capacity(indexes.len(), bytes);
        for &index in indexes {
            operations.push(self.operations.at(index));
        }
        let mut request = RawRequest::new(RawCall::Batch { operations, atomicity: self.atomicity });
        let failure = match self.raw.try_raw(entry, &mut request, self.retry).await {
            // An answer to writes alone may carry no results: all of them were done.
            Ok(RawReply::Results(part)) => {
                return self
                    .merge(indexes, part.iter().chain(std::iter::repeat(OperationResult::Done)));
            }
            Ok(other) => Failure::Final(mismatch(&other)),
            Err(failure) => failure,
        };
        self.failures.borrow_mut().push((indexes, failure));
    }

    /// Copies the results of a part to their indexes in the batch.
    fn merge<'r>(&self, indexes: &[usize], part: impl Iterator<Item = OperationResult<'r>>) {
        let mut results = self.results.borrow_mut();
        for (&index, result) in indexes.iter().zip(part) {
            match result {
                OperationResult::Done => results.set_done(index),
                OperationResult::NotFound => results.set_not_found(index),
                OperationResult::Value(value) => match self.gathered.add(value.len()) {
                    Ok(()) => results.set_value(index, value),
                    Err(busy) => results.set_error(index, busy),
                },
                OperationResult::Error(error) => results.set_error(index, error.clone()),
            }
        }
    }
}

fn set_errors(results: &mut Results, indexes: &[usize], error: &Refusal) {
    for &index in indexes {
        results.set_error(index, error.clone());
    }
}

/// Converts an error into the refusal that a batch's results can carry.
fn wire_error(error: Error) -> Refusal {
    match error {
        Error::Refused(refused)
        | Error::Undetermined(ClientError::Refused(refused @ Refusal::Corruption { .. })) => {
            refused
        }
        Error::TimedOut { last: ClientError::Refused(refused), .. } if !refused.may_be_done() => {
            refused
        }
        Error::Undetermined(_) => Refusal::Undetermined,
        // Only a gateway sees this.
        Error::Failed(ClientError::NoRoom(bytes)) => {
            Refusal::TooLarge { what: Oversized::ForwardedAnswer, limit: 0, got: bytes as u64 }
        }
        Error::Failed(why) if why.may_be_done() => Refusal::Internal(why.to_string()),
        Error::Failed(_) | Error::Denied(_) => Refusal::invalid(error.to_string()),
        // Nothing was done.
        _ => Refusal::ServerBusy { retry_after: RETRY_AFTER },
    }
}

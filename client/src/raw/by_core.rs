//! One try of the parts of a batch, with one call for each core.
//!
//! Parts that only read do not share a call with parts that write: a read is sent again if its
//! store is silent, and a write is not. A part makes its own call if it is alone on its core, if
//! its leader is unknown, or if the store has skipped it.

use super::batch::Part;
use super::mismatch;
use crate::cluster::Cluster;
use crate::read_budget::ReadReservation;
use crate::retry::{Failure, Retry};
use crate::{Atomicity, OperationKind, OperationResult, Operations, Refusal, Results};
use futures_util::future::join_all;
use pinion_capnp::raw::{OperationBatch, OperationBatchAnswer, Progress, RegionOperations};
use pinion_capnp::{Client as Connection, ClientError, RawCall, RawReply, RawRequest, Ticket};
use pinion_runtime::compiled_once;
use pinion_runtime::now;
use pinion_types::{CoreId, StoreId};
use std::cell::RefCell;
use std::time::Duration;

/// How long finished parts wait in the store for the others. The caller needs them all, but must
/// learn before its deadline which ones are done.
const PATIENCE: Duration = Duration::from_millis(100);

/// The indexes of a part's operations, and why they have no results.
type Failed<'p> = (&'p [usize], Failure);

/// One try of some parts of a batch.
pub(super) struct Round<'a, 'p> {
    cluster: &'a Cluster,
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

impl<'a, 'p> Round<'a, 'p> {
    pub(super) fn new(
        cluster: &'a Cluster,
        operations: &'a Operations,
        atomicity: Atomicity,
        retry: &'a Retry,
        gathered: &'a ReadReservation<'a>,
        results: &'a mut Results,
    ) -> Self {
        let (results, failures) = (RefCell::new(results), RefCell::default());
        Self { cluster, operations, atomicity, retry, gathered, results, failures }
    }

    /// Sets the results of the parts that succeed, and returns the others.
    pub(super) async fn run(self, parts: &'p [Part]) -> Vec<Failed<'p>> {
        join_all(self.groups(parts).iter().map(|group| self.run_group(group))).await;
        self.failures.into_inner()
    }

    fn groups(&self, parts: &'p [Part]) -> Vec<Group<'p>> {
        let mut groups: Vec<Group<'p>> = Vec::new();
        for part @ (entry, indexes) in parts {
            let operations = indexes.iter().map(|&index| self.operations.at(index));
            let is_write = operations.clone().any(|operation| operation.kind != OperationKind::Get);
            let bytes: usize = operations.map(RegionOperations::message_bytes_of).sum();
            let (core, count) = (self.cluster.leading_core(entry), indexes.len());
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
        let (Some((store, _)), [(first, _), _, ..]) = (group.core, &group.parts[..]) else {
            return self.run_alone(group.parts[0]).await;
        };
        let call = self.call_of(group);
        let send =
            async |connection: &Connection| Ok((connection.each(&call).await?, connection.clone()));
        match self.cluster.at_leader(first, group.is_write, self.retry, send).await {
            Ok((answer, connection)) => {
                let unfinished = self.take_results(group, store, &answer);
                let finish = async |(part, ticket)| match ticket {
                    Some(ticket) => self.wait_for(part, store, &connection, ticket).await,
                    None => self.run_alone(part).await,
                };
                join_all(unfinished.into_iter().map(finish)).await;
            }
            Err(failure) => {
                // The failure is about the store, so it holds for all of these regions.
                let is_doubted = first.leader() != Some(store);
                for (entry, indexes) in &group.parts {
                    if is_doubted {
                        entry.is_not_leader(store);
                    }
                    self.failures.borrow_mut().push((indexes, failure.clone()));
                }
            }
        }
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

    /// Returns the parts that were skipped, and those that are pending with their tickets.
    fn take_results(
        &self,
        group: &Group<'p>,
        store: StoreId,
        answer: &OperationBatchAnswer,
    ) -> Vec<(&'p Part, Option<Ticket>)> {
        let (mut unfinished, mut places) = (Vec::new(), 0..0);
        for &part in &group.parts {
            places = places.end..places.end + part.1.len();
            match answer.progress[places.clone()].iter().find(|it| **it != Progress::Finished) {
                Some(Progress::Pending(ticket)) => unfinished.push((part, Some(*ticket))),
                Some(_) => {
                    unfinished.push((part, None));
                    continue;
                }
                None => {}
            }
            match answer.results.at(places.start) {
                OperationResult::Error(refusal) => {
                    self.write_failed(part, store, refusal.clone().into());
                }
                _ => self.merge(&part.1, places.clone().map(|place| answer.results.at(place))),
            }
        }
        unfinished
    }

    /// Waits for the pending writes of a part. Their results say `Done` until they fail.
    async fn wait_for(
        &self,
        part: &'p Part,
        store: StoreId,
        connection: &Connection,
        ticket: Ticket,
    ) {
        let outcome =
            self.cluster.known.timer.until(self.retry.deadline, connection.outcome(ticket));
        match outcome.await.unwrap_or(Err(ClientError::TimedOut(self.retry.timeout))) {
            Ok(()) => {}
            // Another core has skipped the part after the answer had left.
            Err(ClientError::Refused(Refusal::ServerBusy { .. })) => self.run_alone(part).await,
            Err(error) => self.write_failed(part, store, error),
        }
    }

    fn write_failed(&self, (entry, indexes): &'p Part, store: StoreId, error: ClientError) {
        self.failures.borrow_mut().push((indexes, self.cluster.judge(entry, store, true, error)));
    }

    async fn run_alone(&self, (entry, indexes): &'p Part) {
        let bytes = self.operations.size_bytes() / self.operations.len() * indexes.len();
        let mut operations = Operations::with_capacity(indexes.len(), bytes);
        for &index in indexes {
            operations.push(self.operations.at(index));
        }
        let mut request = RawRequest::new(RawCall::Batch { operations, atomicity: self.atomicity });
        let failure = match self.cluster.try_raw(entry, &mut request, self.retry).await {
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

    /// Copies the results of a part to their places in the batch.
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

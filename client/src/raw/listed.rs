//! Gets, puts and deletes of many callers, with one call for each core (decision 0105).
//!
//! A call decides nothing but success. An operation with any other outcome goes on alone, as do
//! those that would gain nothing from it, or have to wait.

use super::mismatch;
use crate::cache::Entry;
use crate::cluster::Cluster;
use crate::handle::catch_panic;
use crate::retry::{Failure, Pause, Retry};
use crate::windows::{Admitted, Beginning};
use crate::{Error, OperationKind, OperationResult, Operations, Refusal, notices};
use bytes::Bytes;
use pinion_capnp::raw::{OperationBatch, OperationBatchAnswer, Progress, RegionOperations};
use pinion_capnp::{Client as Connection, ClientError, Operation, RawCall, RawReply, Ticket};
use pinion_runtime::spawn;
use pinion_types::key::Zone;
use pinion_types::{CoreId, StoreId};
use std::ops::Range;
use std::rc::Rc;

/// The value of a get. A write has none.
pub(crate) type Outcome = Result<Option<Bytes>, Box<Error>>;

/// Takes the outcomes of operations, each with its index in the list.
pub(crate) trait Outcomes {
    fn deliver(&self, outcomes: &mut dyn Iterator<Item = (usize, Outcome)>);
}

/// Operations that have started together.
#[derive(Clone)]
struct Listed {
    cluster: Cluster,
    outcomes: Rc<dyn Outcomes>,
    retry: Retry,
}

/// The operations of one call. Only a get may be sent twice, so gets and writes do not share one.
struct Group {
    core: (StoreId, CoreId),
    is_write: bool,
    rows: Vec<Row>,
    bytes: usize,
}

struct Row {
    index: usize,
    entry: Rc<Entry>,
    admitted: Admitted,
}

/// Why an operation goes on alone.
enum Handover {
    /// It has changed nothing.
    Untried,
    Failed(Failure),
    Pending(Row, (StoreId, Connection), Ticket),
}

impl Cluster {
    /// Starts the operations with these indexes.
    pub(crate) fn start_listed(
        &self,
        operations: &Operations,
        indexes: Range<usize>,
        outcomes: Rc<dyn Outcomes>,
    ) {
        let listed = Listed { cluster: self.clone(), outcomes, retry: self.retry() };
        let may_share: bool = indexes.len() > 1 && !self.may_have_to_tell_timeout(&listed.retry);
        let mut groups: Vec<Group> = Vec::new();
        let mut buffer: Vec<u8> = Vec::new();
        for index in indexes {
            let operation: Operation<'_> = operations.at(index);
            let entry: Option<Rc<Entry>> = may_share
                .then(|| Zone::Raw.stored_in(operation.key, &mut buffer))
                .and_then(|stored| self.known.cache.borrow().find(stored));
            let Some((core, entry)) = entry.and_then(|it| Some((self.leading_core(&it)?, it)))
            else {
                listed.hand_over(index, operation, Handover::Untried);
                continue;
            };
            let is_write: bool = operation.kind != OperationKind::Get;
            let group: &mut Group =
                match groups.iter().position(|it| (it.core, it.is_write) == (core, is_write)) {
                    Some(place) => &mut groups[place],
                    None => groups.push_mut(Group { core, is_write, rows: Vec::new(), bytes: 0 }),
                };
            group.bytes += operation.size_bytes();
            group.rows.push(Row { index, entry, admitted: Admitted::default() });
        }
        for group in groups {
            listed.start(group, operations);
        }
    }
}

impl Listed {
    fn start(&self, mut group: Group, operations: &Operations) {
        let mut admitted: usize = 0;
        if self.cluster.is_worth_a_call(&group.rows[0].entry, group.rows.len()) {
            let beginning = if group.is_write { Beginning::Write } else { Beginning::Get };
            let places = self.cluster.admit_at_once(group.core, beginning);
            for (row, place) in group.rows.iter_mut().zip(places) {
                row.admitted = place;
                admitted += 1;
            }
        }
        let others: Vec<Row> = group.rows.split_off(admitted);
        if admitted > 0 {
            let mut listed = RegionOperations::with_capacity(admitted, group.bytes);
            for row in &group.rows {
                listed.push(row.entry.context(), operations.at(row.index));
            }
            spawn(self.clone().send(group, OperationBatch::of_callers(listed)));
        }
        for row in others {
            self.hand_over(row.index, operations.at(row.index), Handover::Untried);
        }
    }

    async fn send(self, group: Group, call: OperationBatch) {
        let store: StoreId = group.core.0;
        let first: &Rc<Entry> = &group.rows[0].entry;
        if first.leader() != Some(store) {
            return self.hand_over_all(group, &call, None);
        }
        let send =
            async |connection: &Connection| Ok((connection.each(&call).await?, connection.clone()));
        let (answer, connection): (OperationBatchAnswer, Connection) =
            match self.cluster.at_leader(first, group.is_write, &self.retry, send).await {
                Ok(answered) => answered,
                Err(failure) => {
                    // The failure is about the store, so it holds for all of these regions.
                    if first.leader() != Some(store) {
                        group.rows.iter().for_each(|row| row.entry.is_not_leader(store));
                    }
                    return self.hand_over_all(group, &call, Some(&failure));
                }
            };
        let progress = answer.progress.iter().zip(answer.results.iter());
        let mut finished: Vec<(usize, Outcome)> = Vec::with_capacity(group.rows.len());
        let rows = group.rows.into_iter().zip(call.operations.operations().iter());
        for ((row, operation), progress) in rows.zip(progress) {
            let index: usize = row.index;
            let handover: Handover = match progress {
                (Progress::Skipped, _) => Handover::Untried,
                (Progress::Pending(ticket), _) => {
                    Handover::Pending(row, (store, connection.clone()), *ticket)
                }
                (_, OperationResult::Error(refusal)) => {
                    let error: ClientError = refusal.clone().into();
                    Handover::Failed(self.cluster.judge(&row.entry, store, group.is_write, error))
                }
                (_, result) => {
                    row.entry.note_answer(store);
                    row.admitted.answer(self.retry.time());
                    finished.push((index, Ok(value_of(result))));
                    continue;
                }
            };
            self.hand_over(index, operation, handover);
        }
        self.outcomes.deliver(&mut finished.into_iter());
    }

    fn hand_over_all(&self, group: Group, call: &OperationBatch, failure: Option<&Failure>) {
        for (row, operation) in group.rows.into_iter().zip(call.operations.operations().iter()) {
            let handover: Handover = match failure.cloned() {
                None => Handover::Untried,
                // The call has named only one of the regions.
                Some(Failure::Again(why, Pause::ForLeader(_))) => {
                    Handover::Failed(Failure::Again(why, self.cluster.pause_for_leader(&row.entry)))
                }
                Some(failure) => Handover::Failed(failure),
            };
            self.hand_over(row.index, operation, handover);
        }
    }

    fn hand_over(&self, index: usize, operation: Operation<'_>, handover: Handover) {
        let Self { cluster, outcomes, retry } = self.clone();
        let stored: Vec<u8> = Zone::Raw.stored(operation.key);
        let call: RawCall = operation.to_call();
        spawn(async move {
            let ending = cluster.end_alone(&stored, call, retry, handover);
            let outcome: Outcome =
                catch_panic(ending).await.map_err(|error| Box::new(cluster.explain(error)));
            notices::if_undetermined(outcome.as_ref().err().map(Box::as_ref));
            outcomes.deliver(&mut std::iter::once((index, outcome)));
        });
    }
}

impl Cluster {
    async fn end_alone(
        &self,
        stored: &[u8],
        call: RawCall,
        mut retry: Retry,
        handover: Handover,
    ) -> Result<Option<Bytes>, Error> {
        match handover {
            Handover::Untried => {}
            Handover::Failed(failure) => retry.after(failure).await?,
            Handover::Pending(Row { entry, admitted, .. }, (store, connection), ticket) => {
                let at = (store, entry.region.id);
                match Box::pin(self.pending_outcome(at, &connection, ticket, retry.deadline)).await
                {
                    Ok(()) => {
                        admitted.answer(retry.time());
                        return Ok(None);
                    }
                    // Another core has skipped it after the answer had left.
                    Err(ClientError::Refused(Refusal::ServerBusy { .. })) => {}
                    Err(error) => {
                        drop(admitted);
                        retry.after(self.judge(&entry, store, true, error)).await?;
                    }
                }
            }
        }
        match self.stored_key_call(stored, call, retry).await? {
            RawReply::Value(value) => Ok(value),
            RawReply::Done => Ok(None),
            other => Err(mismatch(&other)),
        }
    }
}

fn value_of(result: OperationResult<'_>) -> Option<Bytes> {
    match result {
        OperationResult::Value(value) => Some(Bytes::copy_from_slice(value)),
        _ => None,
    }
}

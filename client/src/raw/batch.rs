//! Lists of operations: parted by region, sent together, put together again.

use super::by_core::Round;
use crate::cache::Entry;
use crate::cluster::Cluster;
use crate::raw::mismatch;
use crate::retry::{Failure, Retry};
use crate::{Atomicity, ColumnFamily, Error, Operations, Refusal, Results};
use pinion_capnp::{ClientError, OperationKind, RawCall, RawReply, RawRequest};
use pinion_runtime::{compiled_once, now};
use pinion_types::key::Zone;
use pinion_types::map::HashMap;
use pinion_types::{Oversized, RegionId};
use std::rc::Rc;
use std::time::Duration;

/// When an operation that was not done until the deadline may be tried again.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The time that a gateway needs to ask again for the parts that exceeded its budget.
const SECOND_TRY_TIME: Duration = Duration::from_secs(1);

/// That second try gets at most this part of a short timeout.
const SECOND_TRY_PART_MAX: u32 = 4;

/// Operations of one region, by their indexes in the list.
pub(super) type Part = (Rc<Entry>, Vec<usize>);

impl Cluster {
    /// Runs a mixed list of operations; each region's part is all or nothing, and a part that was
    /// not done has the reason in its operations' results. As on the wire, gets do not see the
    /// list's writes. Programs want [`Client::batch`](crate::Client::batch).
    pub async fn batch(&self, operations: Operations) -> Result<Results, Error> {
        self.run_batch(operations, Atomicity::PerRegion).await
    }

    /// The values of several keys, one result for each.
    pub async fn batch_get(
        &self,
        family: ColumnFamily,
        keys: &[Vec<u8>],
    ) -> Result<Results, Error> {
        let mut operations = Operations::default();
        for key in keys {
            operations.get(family, key);
        }
        self.run_batch(operations, Atomicity::Whole).await
    }

    /// Writes several keys of one region, all or nothing. `operations` are puts of one family and
    /// one time to live.
    pub async fn batch_put(&self, operations: Operations) -> Result<(), Error> {
        self.run_batch(operations, Atomicity::Whole).await.map(drop)
    }

    /// Removes several keys of one region, all or nothing.
    pub async fn batch_delete(&self, family: ColumnFamily, keys: &[Vec<u8>]) -> Result<(), Error> {
        let mut operations = Operations::default();
        for key in keys {
            operations.delete(family, key);
        }
        self.run_batch(operations, Atomicity::Whole).await.map(drop)
    }

    /// Runs a list of operations. Writes that are to be one whole are of one region, or refused
    /// with `BatchSpansRegions`.
    pub async fn run_batch(
        &self,
        operations: Operations,
        atomicity: Atomicity,
    ) -> Result<Results, Error> {
        if operations.is_empty() {
            return Err(Refusal::invalid("the list is empty; there is nothing to do").into());
        }
        let writes = operations.iter().any(|operation| operation.kind != OperationKind::Get);
        let mut request = RawRequest::new(RawCall::Batch { operations, atomicity });
        let mut retry = self.retry();
        let mut is_looked_up = false;
        loop {
            let RawCall::Batch { operations, .. } = &request.call else {
                unreachable!("it was made just now")
            };
            let outcome = match self.by_region(operations, 0..operations.len()).await {
                Ok(parts) => match parts.as_slice() {
                    [(entry, _)] => self.try_raw(entry, &mut request, &retry).await,
                    _ if writes && atomicity == Atomicity::Whole => {
                        if std::mem::replace(&mut is_looked_up, true) {
                            return Err(Refusal::BatchSpansRegions.into());
                        }
                        // The regions may have merged since they were cached.
                        let mut cache = self.known.cache.borrow_mut();
                        for (entry, _) in &parts {
                            cache.remove(entry);
                        }
                        continue;
                    }
                    _ => return Ok(self.run_parts(operations, atomicity, parts, retry).await),
                },
                Err(failure) => Err(failure),
            };
            match outcome {
                Ok(RawReply::Results(results)) => return Ok(results),
                Ok(other) => return Err(mismatch(&other)),
                Err(failure) => retry.after(failure).await?,
            }
        }
    }

    /// Runs the parts of a list side by side, those that were not done again until the deadline.
    #[compiled_once(?Send)]
    async fn run_parts(
        &self,
        operations: &Operations,
        atomicity: Atomicity,
        mut parts: Vec<Part>,
        mut retry: Retry,
    ) -> Results {
        let mut results = Results::new(operations.len());
        let reservation = self.known.read_budget.begin();
        let second_try = SECOND_TRY_TIME.min(retry.timeout / SECOND_TRY_PART_MAX);
        let early_deadline = now() + retry.timeout.saturating_sub(second_try);
        loop {
            let round = Round::new(self, operations, atomicity, &retry, &reservation, &mut results);
            let failures = round.run(&parts).await;
            let (mut rest, mut failed) = (Vec::new(), None);
            for (indexes, failure) in failures {
                match failure {
                    Failure::Final(error) => {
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

    /// The operations with these indexes, by the region of their keys.
    async fn by_region(
        &self,
        operations: &Operations,
        indexes: impl Iterator<Item = usize> + Clone,
    ) -> Result<Vec<Part>, Failure> {
        let mut parts: Vec<Part> = Vec::new();
        let mut part_indexes: HashMap<RegionId, usize> = HashMap::default();
        let (mut buffer, mut last) = (Vec::new(), 0);
        let mut unasked = Some(indexes.clone());
        for index in indexes {
            let stored = Zone::Raw.stored_in(operations.at(index).key, &mut buffer);
            // Neighbours in a list are often neighbours in the keyspace.
            if !parts.get(last).is_some_and(|(entry, _)| entry.region.contains(stored)) {
                let stored_key = |index| Zone::Raw.stored(operations.at(index).key);
                let all = || unasked.take().into_iter().flatten().map(stored_key).collect();
                let entry = self.locate_among(stored, all).await?;
                last = *part_indexes.entry(entry.region.id).or_insert(parts.len());
                if last == parts.len() {
                    parts.push((entry, Vec::new()));
                }
            }
            parts[last].1.push(index);
        }
        Ok(parts)
    }
}

fn set_errors(results: &mut Results, indexes: &[usize], error: &Refusal) {
    for &index in indexes {
        results.set_error(index, error.clone());
    }
}

/// An error in the words of a list of results.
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

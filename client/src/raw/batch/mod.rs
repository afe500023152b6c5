//! A caller's batch of operations. It has a part for each region, and the parts run side by side.

mod results;
mod tries;

pub(crate) use results::Contents;

use super::{RawClient, mismatch};
use crate::routing::{Entry, Failure};
use crate::{ColumnFamily, Error, RegionId, Zone};
use pinion_capnp::{
    Atomicity, OperationKind, Operations, RawCall, RawReply, RawRequest, Refusal, Results,
};
use pinion_types::map::HashMap;
use std::rc::Rc;

/// Operations of one region, by their indexes in the batch.
pub(super) type Part = (Rc<Entry>, Vec<usize>);

impl RawClient {
    /// The values of several keys, one result for each.
    pub(crate) async fn batch_get(
        &self,
        family: ColumnFamily,
        keys: &[Vec<u8>],
    ) -> Result<Results, Error> {
        let mut operations = Operations::default();
        for key in keys {
            operations.get(family, key);
        }
        self.send_batch(operations, Atomicity::Whole).await
    }

    /// Removes several keys of one region, all or nothing.
    pub(crate) async fn batch_delete(
        &self,
        family: ColumnFamily,
        keys: &[Vec<u8>],
    ) -> Result<(), Error> {
        let mut operations = Operations::default();
        for key in keys {
            operations.delete(family, key);
        }
        self.run_batch(operations, Atomicity::Whole).await.map(drop)
    }

    /// Runs a batch, and turns the stores' results into the caller's.
    pub(crate) async fn run_batch(
        &self,
        operations: Operations,
        atomicity: Atomicity,
    ) -> Result<Results, Error> {
        let contents = Contents::of(&operations);
        contents.finish(self.send_batch(operations, atomicity).await?)
    }

    /// Like [`run_batch`](Self::run_batch), with the results of the wire.
    pub(crate) async fn send_batch(
        &self,
        operations: Operations,
        atomicity: Atomicity,
    ) -> Result<Results, Error> {
        if operations.is_empty() {
            return Err(Refusal::invalid("the list is empty; there is nothing to do").into());
        }
        let writes = operations.iter().any(|operation| operation.kind != OperationKind::Get);
        let mut request = RawRequest::new(RawCall::Batch { operations, atomicity });
        let mut retry = self.calls.retry();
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
                        for (entry, _) in &parts {
                            self.router().forget_region(entry);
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
            // Neighbours in a batch are often neighbours in the keyspace.
            if !parts.get(last).is_some_and(|(entry, _)| entry.region.contains(stored)) {
                let stored_key = |index| Zone::Raw.stored(operations.at(index).key);
                let all = || unasked.take().into_iter().flatten().map(stored_key).collect();
                let entry = self.router().locate_among(stored, all).await?;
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

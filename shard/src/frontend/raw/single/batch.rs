//! Batches. A batch is executed as a whole if all its keys are in one region. Otherwise it is
//! executed region by region, if the caller allows that.

use super::in_region;
use crate::core::{RETRY_AFTER, checks};
use crate::error::ShardError;
use crate::frontend::calls::routing::{ROUTE_ATTEMPTS_MAX, ROUTE_WAIT};
use crate::frontend::raw::RawCalls;
use crate::frontend::raw::disk_gets::get_all;
use crate::frontend::raw::local::{command_for, encode};
use crate::frontend::raw::lookup::{Lookup, set_value};
use crate::frontend::raw::route::has_raw_key;
use crate::reads::disk_reads::{Answer, BATCH_BYTES, Execution, GET_BYTES};
use crate::reads::small_reads::KEYS_TOGETHER;
use crate::replica::{Basis, Peer, ReadValue};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use pinion_capnp::{
    Atomicity, Operation, OperationKind, OperationResult, Operations, RawAnswer, RawCall, RawReply,
    RawRequest, ReadFrom, Results,
};
use pinion_capnp_server::CallContext;
use pinion_engine::batch::WriteBatch;
use pinion_runtime::Instant;
use pinion_types::key::Zone;
use pinion_types::map::HashMap;
use pinion_types::{Refusal, RegionId};
use std::rc::Rc;

impl RawCalls {
    /// Executes a batch: as a whole if all its keys are in one region, otherwise region by region
    /// if the caller allows that.
    pub(super) async fn batch(&self, request: RawRequest, call_context: &CallContext) -> RawAnswer {
        if self.is_of_one_region(&request.call) {
            let answer = in_region(self, &request, call_context, Answer::Sent).await;
            if !is_border_moved(&answer) {
                return answer;
            }
        }
        let RawCall::Batch { operations, atomicity } = request.call else {
            return Err(Refusal::Internal("a batch was something else".to_owned()));
        };
        self.batch_by_region(&operations, atomicity, call_context).await
    }

    /// Whether all keys of a batch are in one region, as far as this core knows.
    fn is_of_one_region(&self, call: &RawCall) -> bool {
        let RawCall::Batch { operations, .. } = call else { return true };
        let router = self.core.router();
        let mut buffer = Vec::new();
        let mut keys = operations.iter().map(|operation| operation.key);
        let Some(first) = keys.next() else { return true };
        match router.find(Zone::Raw.stored_in(first, &mut buffer)) {
            Some(route) => {
                keys.all(|key| route.region.contains(Zone::Raw.stored_in(key, &mut buffer)))
            }
            None => false,
        }
    }

    async fn batch_by_region(
        &self,
        operations: &Operations,
        atomicity: Atomicity,
        call_context: &CallContext,
    ) -> RawAnswer {
        let writes = operations.iter().any(|operation| operation.kind != OperationKind::Get);
        if !writes && let Some(results) = get_all(self, operations, None, call_context).await {
            return Ok(RawReply::Results(results));
        }
        let mut results = Results::new(operations.len());
        let mut charge = call_context.budget().charge(0);
        let mut rest: Vec<usize> = (0..operations.len()).collect();
        for _ in 0..ROUTE_ATTEMPTS_MAX {
            let parts = self.by_region(operations, &rest)?;
            if parts.len() > 1 && writes && atomicity == Atomicity::Whole {
                return Err(Refusal::BatchSpansRegions);
            }
            let execute = async |indexes: Vec<usize>| {
                let call = RawCall::Batch { operations: part_of(operations, &indexes), atomicity };
                if pinion_runtime::should_yield() {
                    pinion_runtime::yield_now().await;
                }
                (in_region(self, &RawRequest::new(call), call_context, Answer::Kept).await, indexes)
            };
            let mut answers: FuturesUnordered<_> = parts.into_iter().map(execute).collect();
            rest.clear();
            // Each part may be as large as the whole answer, so none is kept longer than needed.
            while let Some((answer, indexes)) = answers.next().await {
                if is_border_moved(&answer) {
                    rest.extend(indexes);
                } else if indexes.len() == operations.len() {
                    return answer;
                } else {
                    merge(&mut results, &indexes, answer);
                }
                drop(std::mem::replace(
                    &mut charge,
                    call_context.budget().charge(results.size_bytes()),
                ));
            }
            if rest.is_empty() {
                return Ok(RawReply::Results(results));
            }
            pinion_runtime::sleep(ROUTE_WAIT).await;
        }
        merge(&mut results, &rest, Err(Refusal::ServerBusy { retry_after: RETRY_AFTER }));
        Ok(RawReply::Results(results))
    }

    /// Groups the operations with these indexes by the regions of their keys.
    fn by_region(
        &self,
        operations: &Operations,
        indexes: &[usize],
    ) -> Result<Vec<Vec<usize>>, Refusal> {
        let router = self.core.router();
        let mut parts: Vec<Vec<usize>> = Vec::new();
        let mut part_indexes: HashMap<RegionId, usize> = HashMap::default();
        for &index in indexes {
            let key = Zone::Raw.stored(operations.at(index).key);
            let route = router.find(&key).ok_or(Refusal::NoRegionForKey)?;
            let index_of_part = *part_indexes.entry(route.region.id).or_insert_with(|| {
                parts.push(Vec::new());
                parts.len() - 1
            });
            parts[index_of_part].push(index);
        }
        Ok(parts)
    }

    /// Executes a batch whose keys are all in one region: first the reads, then the writes as one
    /// command.
    pub(super) async fn batch_in_region(
        &self,
        peer: &Rc<Peer>,
        basis: Basis,
        operations: &Operations,
        execution: &Execution,
        deadline: Option<Instant>,
    ) -> RawAnswer {
        let mut results = read_cached(peer, operations, execution)?;
        let mut batch = WriteBatch::default();
        let mut on_disk = Vec::new();
        let mut buffer = Vec::new();
        for (index, operation @ Operation { family, key, kind }) in operations.iter().enumerate() {
            if results.at(index) != OperationResult::Done {
                continue;
            }
            let key = Zone::Raw.stored_in(key, &mut buffer);
            checks::key_in_region(&peer.region(), key)?;
            if kind == OperationKind::Get {
                on_disk.push((index, family, key.to_vec()));
            } else if batch.is_empty() {
                batch = command_for(operations.len(), operations.size_bytes());
            }
            encode(&mut batch, peer, key, operation);
        }
        if !on_disk.is_empty() {
            // Nothing was written since the first read, so this snapshot is the same state.
            let snapshot = peer.tree().snapshot_without_garbage();
            let stamp = peer.stamp();
            let bytes = BATCH_BYTES.min(on_disk.len() * GET_BYTES);
            let _permit = self.reads.budgets().permit_to_read(execution, bytes).await?;
            for gets in on_disk.chunks(KEYS_TOGETHER) {
                let keys = gets.iter().map(|(_, family, key)| (*family, key.as_slice())).collect();
                let _held = self.reads.small_reads().read_ahead(&peer.tree(), keys).await;
                for (index, family, key) in gets {
                    peer.count_read(key);
                    let stored = snapshot.get(*family, key).await.map_err(ShardError::from);
                    let found = stored.and_then(|stored| ReadValue::live_at(stored, stamp));
                    set_found(&mut results, *index, found);
                }
            }
            // If a split was applied in the meantime, the tree has lost keys: the reads may have
            // missed them.
            if peer.region().epoch.version != basis.epoch.version {
                return Err(peer.epoch_not_match());
            }
        }
        if !batch.is_empty() {
            execution.check_held(results.size_bytes())?;
        }
        let puts = |operation: Operation<'_>| matches!(operation.kind, OperationKind::Put { .. });
        if operations.iter().any(puts) {
            self.write(peer, basis, batch, deadline).await?;
        } else if !batch.is_empty() {
            self.proposer.propose_deletion(peer, basis, batch).await?;
        }
        Ok(RawReply::Results(results))
    }
}

/// The gets of a batch that its leader can read together.
pub(super) fn gets_for_leader(request: &RawRequest) -> Option<&Operations> {
    let RawCall::Batch { operations, .. } = &request.call else { return None };
    let is_for_leader = request.context.as_ref().is_none_or(|it| it.read_from == ReadFrom::Leader);
    (is_for_leader && !request.call.is_write()).then_some(operations)
}

/// Keeps splits by load from dividing a batch that needs its keys in one region.
pub(super) fn note_if_atomic(peer: &Peer, operations: &Operations, atomicity: Atomicity) {
    let keys = || operations.iter().map(|operation| operation.key);
    if atomicity == Atomicity::Whole
        && operations.iter().any(|operation| operation.kind != OperationKind::Get)
        && let (Some(first), Some(last)) = (keys().min(), keys().max())
        && first < last
    {
        peer.note_atomic_batch(Zone::Raw.stored(first), Zone::Raw.stored(last));
    }
}

/// The operations with these indexes.
fn part_of(operations: &Operations, indexes: &[usize]) -> Operations {
    let bytes = operations.size_bytes() / operations.len().max(1) * indexes.len();
    let mut part = Operations::with_capacity(indexes.len(), bytes);
    for &index in indexes {
        part.push(operations.at(index));
    }
    part
}

/// The results of the gets whose keys are in the region and in memory. All others are `Done`.
fn read_cached(
    peer: &Rc<Peer>,
    operations: &Operations,
    execution: &Execution,
) -> Result<Results, Refusal> {
    let gets = || operations.iter().enumerate().filter(|(_, it)| it.kind == OperationKind::Get);
    let mut lookup = Lookup::default();
    lookup.reserve_once(gets().count());
    for (index, get) in gets().filter(|(_, get)| has_raw_key(&peer.region(), get.key)) {
        lookup.add(peer, index, get);
    }
    let mut results = Results::done(operations.len());
    let mut has_budget = Ok(());
    lookup.run(|index, value| {
        if has_budget.is_ok() {
            set_value(&mut results, index, value);
            has_budget = execution.check_growing(results.size_bytes());
        }
    });
    has_budget.map(|()| results)
}

fn set_found(results: &mut Results, index: usize, found: Result<Option<ReadValue>, ShardError>) {
    match found {
        Ok(value) => set_value(results, index, value.as_deref()),
        Err(error) => results.set_error(index, error.refusal()),
    }
}

/// Whether a part of a batch was refused because its keys are now in several regions.
fn is_border_moved(answer: &RawAnswer) -> bool {
    matches!(answer, Err(Refusal::KeyNotInRegion { .. }))
}

/// Copies the results of one region to their indexes among the results of the batch.
fn merge(results: &mut Results, indexes: &[usize], answer: RawAnswer) {
    match answer {
        Ok(RawReply::Results(part)) => {
            for (&index, result) in indexes.iter().zip(part.iter()) {
                match result {
                    OperationResult::Done => results.set_done(index),
                    OperationResult::NotFound => results.set_not_found(index),
                    OperationResult::Value(value) => results.set_value(index, value),
                    OperationResult::Error(error) => results.set_error(index, error.clone()),
                }
            }
        }
        Ok(_) => {
            let error = Refusal::Internal("a batch was answered with something else".to_owned());
            for &index in indexes {
                results.set_error(index, error.clone());
            }
        }
        Err(error) => {
            for &index in indexes {
                results.set_error(index, error.clone());
            }
        }
    }
}

//! The call that carries raw operations of many regions of one core, and its answer.

use super::request::{Check, ttl};
use super::ttl_ms;
use crate::Ticket;
use crate::convert::refusal::{read_error, write_error};
use crate::convert::region::{read_family, write_family};
use crate::convert::{DecodeError, check_length, list_length, millis32};
use crate::generated::raw_capnp as schema;
use crate::interface::{Answer, Call};
use crate::limits::{PATIENCE, RequestLimits, patience};
use crate::{
    Context, Operation, OperationKind, OperationResult, Operations, RawCall, RawRequest, Refusal,
    Results,
};
use pinion_types::{Epoch, PeerId, RegionId, Term};
use std::time::Duration;

/// Bytes that an operation takes in a message at most, besides its key and its value.
const OPERATION_BYTES: usize = 64;

/// A list of operations, each with its own context. Region 0 stands for the region of the key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegionOperations {
    operations: Operations,
    contexts: Vec<Context>,
}

impl RegionOperations {
    /// An empty list with capacity for `count` operations with `bytes` bytes of keys and values.
    pub fn with_capacity(count: usize, bytes: usize) -> Self {
        let operations = Operations::with_capacity(count, bytes);
        Self { operations, contexts: Vec::with_capacity(count) }
    }

    /// Appends an operation.
    #[inline]
    pub fn push(&mut self, context: Context, operation: Operation<'_>) {
        self.operations.push(operation);
        self.contexts.push(context);
    }

    /// Appends the operations of another list.
    pub fn append(&mut self, other: &Self) {
        for (operation, context) in other.operations.iter().zip(&other.contexts) {
            self.push(*context, operation);
        }
    }

    /// The number of operations.
    pub fn len(&self) -> usize {
        self.contexts.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.contexts.is_empty()
    }

    /// The operations, in their order.
    pub fn operations(&self) -> &Operations {
        &self.operations
    }

    /// The context of each operation.
    pub fn contexts(&self) -> &[Context] {
        &self.contexts
    }

    /// Bytes that the list takes in a message at most.
    pub fn message_bytes(&self) -> usize {
        self.operations.size_bytes() + self.len() * OPERATION_BYTES
    }

    /// Bytes that an operation adds to [`message_bytes`](Self::message_bytes).
    #[inline]
    pub fn message_bytes_of(operation: Operation<'_>) -> usize {
        operation.size_bytes() + OPERATION_BYTES
    }

    /// Removes all operations, and keeps the memory.
    #[inline]
    pub fn clear(&mut self) {
        self.operations.clear();
        self.contexts.clear();
    }

    /// The operation at `index` as a call of its own.
    pub fn request(&self, index: usize) -> RawRequest {
        let context = self.contexts[index];
        let context = (context.region != RegionId(0)).then(|| Box::new(context));
        RawRequest { context, deadline: None, call: self.call(index) }
    }

    /// The call that does one of the operations alone.
    pub fn call(&self, index: usize) -> RawCall {
        self.operations.at(index).to_call()
    }
}

/// Operations for regions that one core leads. They form parts, which end independently.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OperationBatch {
    /// The operations. Only the region and the epoch's version of each context are sent.
    pub operations: RegionOperations,
    /// Whether adjacent operations with the same context are one part. Otherwise each is a part.
    pub is_batch: bool,
    /// How long finished parts wait for the others.
    pub patience: Duration,
    /// The terms that a forwarding store's peers were in after all gets had begun, in the order of
    /// the regions' ids. A server ignores them unless a store has sent them.
    pub follower_terms: Vec<(RegionId, PeerId, Term)>,
}

impl OperationBatch {
    /// Operations of one call at most. The store runs them without letting other calls run.
    pub const COUNT_MAX: usize = 1024;
    /// Bytes that a client puts into a batch at most. A larger call would save nothing.
    pub const BYTES_MAX: usize = 256 << 10;

    /// A call whose operations have different callers.
    pub fn of_callers(operations: RegionOperations) -> Self {
        Self { operations, is_batch: false, patience: PATIENCE, follower_terms: Vec::new() }
    }

    /// A call with some parts of a batch.
    pub fn batch(operations: RegionOperations, patience: Duration) -> Self {
        Self { operations, is_batch: true, patience, follower_terms: Vec::new() }
    }

    /// Whether any operation writes.
    pub fn is_write(&self) -> bool {
        self.operations.operations.iter().any(|operation| operation.kind != OperationKind::Get)
    }
}

impl Call for OperationBatch {
    type Params = schema::raw_each_request::Owned;
    type Answer = OperationBatchAnswer;

    fn write(&self, mut params: schema::raw_each_request::Builder<'_>) {
        params.set_is_batch(self.is_batch);
        params.set_patience_ms(millis32(self.patience));
        if !self.follower_terms.is_empty() {
            let count = list_length(self.follower_terms.len());
            let mut list = params.reborrow().init_follower_terms(count);
            for (index, (region, peer, term)) in (0..).zip(&self.follower_terms) {
                let mut entry = list.reborrow().get(index);
                entry.set_region_id(region.0);
                entry.set_peer_id(peer.0);
                entry.set_term(term.0);
            }
        }
        let RegionOperations { operations, contexts } = &self.operations;
        let mut list = params.init_operations(list_length(contexts.len()));
        for ((index, operation), context) in (0..).zip(operations.iter()).zip(contexts) {
            let mut entry = list.reborrow().get(index);
            entry.set_region_id(context.region.0);
            entry.set_version(context.epoch.map_or(0, |epoch| epoch.version));
            entry.set_key(operation.key);
            entry.set_family(write_family(operation.family));
            match operation.kind {
                OperationKind::Get => entry.set_get(()),
                OperationKind::Delete => entry.set_delete(()),
                OperationKind::Put { value, ttl } => {
                    entry.set_put(value);
                    entry.set_ttl_ms(ttl.map_or(0, ttl_ms));
                }
            }
        }
    }

    fn read(
        params: schema::raw_each_request::Reader<'_>,
        limits: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        use schema::region_operation::{Delete, Get, Put};
        let (check, list) = (Check { limits }, params.get_operations()?);
        check_length("the list's length", list.len(), list_length(Self::COUNT_MAX))?;
        let value_bytes = match list.try_get(0).map(schema::region_operation::Reader::which) {
            Some(Ok(Put(Ok(value)))) => value.len(),
            _ => 0,
        };
        let mut operations = RegionOperations {
            operations: check.list_with_values(list.len(), value_bytes)?,
            contexts: Vec::with_capacity(list.len() as usize),
        };
        for entry in list {
            let family = read_family(entry.get_family())?;
            let key = check.any_key(entry.get_key()?)?;
            let kind = match entry.which()? {
                Get(()) => OperationKind::Get,
                Delete(()) => OperationKind::Delete,
                Put(value) => {
                    check.key(key)?;
                    OperationKind::Put { value: check.value(value?)?, ttl: ttl(entry.get_ttl_ms()) }
                }
            };
            let region = RegionId(entry.get_region_id());
            if region == RegionId(0) {
                return Err(Refusal::invalid("each operation needs a regionId").into());
            }
            let epoch = Some(Epoch { version: entry.get_version(), conf_ver: 0 });
            let context = Context { region, epoch, ..Context::default() };
            operations.push(context, Operation { family, key, kind });
        }
        let patience = patience(params.get_patience_ms());
        let terms = params.get_follower_terms()?;
        check_length("the number of terms", terms.len(), list_length(Self::COUNT_MAX))?;
        let follower_terms = terms
            .iter()
            .map(|it| (RegionId(it.get_region_id()), PeerId(it.get_peer_id()), Term(it.get_term())))
            .collect();
        Ok(Self { operations, is_batch: params.get_is_batch(), patience, follower_terms })
    }

    fn words(&self) -> usize {
        self.operations.message_bytes() / 8 + 3 * self.follower_terms.len()
    }
}

/// How far the store got with an operation of [`OperationBatch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// Its part has changed nothing, and needs a call of its own.
    Skipped,
    /// It is a write that is under way.
    Pending(Ticket),
    /// It has its result.
    Finished,
}

/// The answer to [`OperationBatch`]. Both lists have one item for each operation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OperationBatchAnswer {
    /// How far each operation got.
    pub progress: Vec<Progress>,
    /// The results. Only those of finished operations have a meaning.
    pub results: Results,
}

impl OperationBatchAnswer {
    /// An answer that skips `count` operations. Their results are `Done` until they are set.
    pub fn skipped(count: usize) -> Self {
        Self { progress: vec![Progress::Skipped; count], results: Results::done(count) }
    }
}

impl Answer for OperationBatchAnswer {
    type Results = schema::raw_each_answer::Owned;

    fn write(&self, results: schema::raw_each_answer::Builder<'_>) {
        let mut list = results.init_results(list_length(self.progress.len()));
        for (index, outcome) in (0..).zip(self.progress.iter().zip(self.results.iter())) {
            let mut entry = list.reborrow().get(index);
            match outcome {
                (Progress::Skipped, _) => entry.set_skipped(()),
                (Progress::Pending(ticket), _) => entry.set_pending(ticket.0),
                (_, OperationResult::Done) => entry.set_done(()),
                (_, OperationResult::NotFound) => entry.set_not_found(()),
                (_, OperationResult::Value(value)) => entry.set_value(value),
                (_, OperationResult::Error(error)) => write_error(entry.init_error(), error),
            }
        }
    }

    fn write_refusal(refusal: &Refusal, results: schema::raw_each_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::raw_each_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        use schema::raw_each_result::{Done, Error, NotFound, Pending, Skipped, Value};
        let list = match results.which()? {
            schema::raw_each_answer::Results(list) => list?,
            schema::raw_each_answer::Error(error) => return Ok(Err(read_error(error?)?)),
        };
        check_length("the number of results", list.len(), list_length(OperationBatch::COUNT_MAX))?;
        let mut progress = vec![Progress::Finished; list.len() as usize];
        let mut results = Results::done(progress.len());
        for (index, entry) in list.iter().enumerate() {
            match entry.which()? {
                Skipped(()) => progress[index] = Progress::Skipped,
                Pending(ticket) => progress[index] = Progress::Pending(Ticket(ticket)),
                Done(()) => {}
                NotFound(()) => results.set_not_found(index),
                Value(value) => results.set_value(index, value?),
                Error(error) => results.set_error(index, read_error(error?)?),
            }
        }
        Ok(Ok(Self { progress, results }))
    }

    fn words(&self) -> usize {
        self.results.size_bytes() / 8 + 4 * self.progress.len()
    }
}

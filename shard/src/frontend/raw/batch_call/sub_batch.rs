//! The operations of a `Raw.each` that another core runs.

use crate::core::RETRY_AFTER;
use crate::frontend::raw::batch::BatchResponder;
use crate::frontend::raw::batch_answer::Collected;
use crate::replica::{ProposalResult, ResultSender};
use pinion_capnp::raw::{OperationBatch, OperationBatchAnswer};
use pinion_capnp::{Context, Operation};
use pinion_types::{Outcome, Refusal};
use std::cell::RefCell;
use std::rc::Rc;

/// The outcome of a write that another core has skipped. `Raw.outcome` says it in the same way.
const SKIPPED: Refusal = Refusal::ServerBusy { retry_after: RETRY_AFTER };

/// Whether one core's share of a batch of single gets may wait for the disk, although the other
/// gets then wait too. A client sends skipped gets to their own cores, but a forwarding store
/// cannot. A sub-batch of one get says too little about the rest of the batch.
pub(super) fn may_wait_as_sub_batch(is_forwarded: bool, gets: usize) -> bool {
    is_forwarded && gets > 1
}

/// Some parts of a call. The call waits for one result for each part that writes, or for one that
/// stands for all gets.
pub(in crate::frontend::raw) struct RawSubBatch {
    call: OperationBatch,
    /// The index of each get in the whole call.
    indexes: Vec<usize>,
    /// The result sender of the part that begins at each write. A sub-batch of gets has one, which
    /// ends when the sub-batch is dropped.
    senders: RefCell<Vec<Option<ResultSender>>>,
    collected: Rc<Collected>,
    /// The sub-batch's share of the answer's bytes, for each operation.
    bytes_each: usize,
    is_forwarded: bool,
}

impl RawSubBatch {
    pub(super) fn new(
        whole: &OperationBatch,
        collected: Rc<Collected>,
        bytes_each: usize,
        is_forwarded: bool,
    ) -> Self {
        let call = OperationBatch {
            is_batch: whole.is_batch,
            patience: whole.patience,
            follower_terms: whole.follower_terms.clone(),
            ..OperationBatch::default()
        };
        Self {
            call,
            indexes: Vec::new(),
            senders: RefCell::default(),
            collected,
            bytes_each,
            is_forwarded,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.call.operations.is_empty()
    }

    pub(super) fn push_get(&mut self, index: usize, context: Context, get: Operation<'_>) {
        self.call.operations.push(context, get);
        self.indexes.push(index);
    }

    pub(super) fn push_write(&mut self, context: Context, write: Operation<'_>) {
        self.call.operations.push(context, write);
    }

    /// Adds the result sender of the operations that are pushed next.
    pub(super) fn expect(&mut self, sender: ResultSender) {
        let senders = self.senders.get_mut();
        senders.resize_with(self.call.operations.len(), || None);
        senders.push(Some(sender));
    }

    fn take_sender(&self, index: usize) -> Option<ResultSender> {
        self.senders.borrow_mut().get_mut(index)?.take()
    }

    fn end(&self, index: usize, outcome: Outcome) {
        if let Some(mut sender) = self.take_sender(index) {
            sender.send(ProposalResult { outcome, times: None });
        }
    }
}

impl BatchResponder for RawSubBatch {
    fn operations(&self) -> &OperationBatch {
        &self.call
    }

    fn values_bytes_max(&self) -> usize {
        self.bytes_each * self.call.operations.len()
    }

    fn may_wait_for_disk(&self) -> bool {
        self.call.is_batch || may_wait_as_sub_batch(self.is_forwarded, self.call.operations.len())
    }

    fn take_skipped_gets(&self, _: &OperationBatchAnswer) -> Option<Self> {
        None
    }

    #[inline]
    fn value(&self, index: usize, value: Option<&[u8]>) -> bool {
        self.collected.add(self.indexes[index], value)
    }

    fn done(&self, index: usize) {
        self.end(index, Outcome::Done);
    }

    fn refuse(&self, index: usize, refusal: Refusal) {
        self.end(index, Outcome::Refused(refusal));
    }

    fn fall_back(&self, index: usize) {
        if self.indexes.is_empty() {
            self.refuse(index, SKIPPED);
        }
    }

    fn split_off(&self, index: usize) -> Self {
        let mut single = Self::new(&self.call, self.collected.clone(), 0, false);
        single.senders.get_mut().push(self.take_sender(index));
        single
    }
}

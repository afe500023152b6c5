//! The operations of a `Raw.each` that another core runs.

use crate::replica::{Ending, EndingSender};
use crate::request::batch::Responder;
use crate::request::collected::Collected;
use crate::request::route::RETRY_AFTER;
use pinion_capnp::raw::{Each, EachAnswer};
use pinion_capnp::{Context, Operation};
use pinion_types::{Outcome, Refusal};
use std::cell::RefCell;
use std::rc::Rc;

/// The outcome of a write that another core has skipped. `Raw.outcome` says it in the same way.
const SKIPPED: Refusal = Refusal::ServerBusy { retry_after: RETRY_AFTER };

/// Some parts of a call. The call waits for one ending for each part that writes, or for one that
/// stands for all gets.
pub(in crate::request) struct SharedList {
    call: Each,
    /// The index of each get in the whole call.
    indexes: Vec<usize>,
    /// The ending of the part that begins at each write. A list of gets has one, which ends when
    /// the list is dropped.
    endings: RefCell<Vec<Option<EndingSender>>>,
    collected: Rc<Collected>,
    /// The list's share of the answer's bytes, for each operation.
    bytes_each: usize,
}

impl SharedList {
    pub(super) fn new(whole: &Each, collected: Rc<Collected>, bytes_each: usize) -> Self {
        let mut call = Each::default();
        call.is_batch = whole.is_batch;
        call.patience = whole.patience;
        Self { call, indexes: Vec::new(), endings: RefCell::default(), collected, bytes_each }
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

    /// Adds the ending of the operations that are pushed next.
    pub(super) fn expect(&mut self, ending: EndingSender) {
        let endings = self.endings.get_mut();
        endings.resize_with(self.call.operations.len(), || None);
        endings.push(Some(ending));
    }

    fn take_ending(&self, index: usize) -> Option<EndingSender> {
        self.endings.borrow_mut().get_mut(index)?.take()
    }

    fn end(&self, index: usize, outcome: Outcome) {
        if let Some(mut ending) = self.take_ending(index) {
            ending.send(Ending { outcome, times: None });
        }
    }
}

impl Responder for SharedList {
    fn operations(&self) -> &Each {
        &self.call
    }

    fn values_bytes_max(&self) -> usize {
        self.bytes_each * self.call.operations.len()
    }

    // Otherwise one cold get would hold up the callers of all other cores.
    fn may_wait_for_disk(&self) -> bool {
        self.call.is_batch
    }

    fn take_skipped_gets(&self, _: &EachAnswer) -> Option<Self> {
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
        let mut alone = Self::new(&self.call, self.collected.clone(), 0);
        alone.endings.get_mut().push(self.take_ending(index));
        alone
    }
}

//! The answer of a call with many gets, while their values arrive.

use super::lookup::set_value;
use pinion_capnp::raw::{OperationBatchAnswer, Progress};
use std::cell::{Cell, RefCell};

/// The answer of a call, while its parts fill it.
pub(super) struct Collected {
    /// It is empty once the call has answered.
    pub(super) answer: RefCell<OperationBatchAnswer>,
    /// Bytes of all values at most, and of each one.
    pub(super) bytes_max: Cell<usize>,
    value_bytes_max: usize,
}

impl Collected {
    /// An answer that skips `count` operations.
    pub(super) fn new(count: usize, bytes_max: usize, value_bytes_max: usize) -> Self {
        let answer = RefCell::new(OperationBatchAnswer::skipped(count));
        Self { answer, bytes_max: Cell::new(bytes_max), value_bytes_max }
    }

    /// Sets the result of a get, if it fits the answer.
    #[inline]
    pub(super) fn add(&self, index: usize, value: Option<&[u8]>) -> bool {
        let OperationBatchAnswer { progress, results, .. } = &mut *self.answer.borrow_mut();
        let bytes = value.map_or(0, <[u8]>::len);
        let fits =
            bytes <= self.value_bytes_max && results.size_bytes() + bytes <= self.bytes_max.get();
        let Some(progress) = progress.get_mut(index).filter(|_| fits) else { return false };
        *progress = Progress::Finished;
        set_value(results, index, value);
        true
    }

    /// Takes the answer. Later results are ignored.
    pub(super) fn take(&self) -> OperationBatchAnswer {
        self.answer.replace(OperationBatchAnswer::skipped(0))
    }
}

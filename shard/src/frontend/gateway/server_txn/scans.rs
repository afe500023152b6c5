//! The scans that the caller of a server-side transaction has begun with `Transaction.beginScan`.

use super::memory::{self, TxnMemory};
use pinion_client::{OpenScan, Refusal, Transaction, TxnRefusal};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

/// The open scans of one try.
#[derive(Default)]
pub(super) struct Scans {
    /// Each scan by its caller's id, with the bytes that are counted for its range.
    open: RefCell<BTreeMap<u32, (OpenScan, usize)>>,
    /// The bytes that are counted for replaced changes.
    replaced_bytes: Cell<usize>,
}

impl Scans {
    /// Begins a scan, in the place of an earlier one with that id.
    pub(super) fn begin(
        &self,
        transaction: &Transaction,
        memory: &TxnMemory,
        id: u32,
        (start, end): (&[u8], &[u8]),
    ) -> Result<(), TxnRefusal> {
        self.end(memory, id);
        let bytes = memory::of_bounds(start, end);
        self.count(transaction, memory, bytes);
        memory.add(bytes)?;
        self.open.borrow_mut().insert(id, (transaction.begin_scan(start, end), bytes));
        Ok(())
    }

    pub(super) fn end(&self, memory: &TxnMemory, id: u32) {
        if let Some((_, bytes)) = self.open.borrow_mut().remove(&id) {
            memory.release(bytes);
        }
    }

    pub(super) fn get(&self, id: u32) -> Result<OpenScan, Refusal> {
        let scan = self.open.borrow().get(&id).map(|(scan, _)| scan.clone());
        scan.ok_or_else(|| Refusal::invalid(format!("scan {id} has not begun, or has ended")))
    }

    /// Counts the changes that the transaction keeps for scans. If there is no budget for `wanted`
    /// more bytes, it first frees those that no scan needs.
    pub(super) fn count(&self, transaction: &Transaction, memory: &TxnMemory, wanted: usize) {
        if self.replaced_bytes.get() > 0 && !memory.has_budget(wanted) {
            transaction.sweep_scans();
        }
        let bytes = transaction.bytes_for_scans();
        let counted = self.replaced_bytes.replace(bytes);
        if bytes != counted {
            memory.release(counted);
            memory.count(bytes);
        }
    }
}

//! The memory that the open transactions of a connection hold.

use pinion_capnp::server::{AnswerRoom, TakenRoom};
use pinion_capnp::txn::{LeasedEdit, ScanKeys};
use pinion_client::{Condition, Refusal, Transaction, TxnRefusal};
use pinion_txn::compute::Edit;
use pinion_txn::{Change, Key, Mutation};
use std::cell::Cell;
use std::time::Duration;

/// Bytes of one transaction at most, and of all transactions of a connection.
const BYTES_MAX: usize = 16 << 20;
/// Bytes that a key, a change or a range takes besides its own.
const ENTRY_BYTES: usize = 128;
const BUSY: Refusal = Refusal::ServerBusy { retry_after: Duration::from_millis(20) };

/// The bytes of all transactions of a connection.
pub(super) struct Holdings {
    /// The connection is charged for them, so the core's bound on its connections includes them.
    room: AnswerRoom,
    bytes: Cell<usize>,
    bytes_max: usize,
}

/// The bytes of one transaction, until it is dropped.
pub(super) struct Holding<'a> {
    all: &'a Holdings,
    bytes: Cell<usize>,
    charge: Cell<Option<TakenRoom>>,
}

impl Holdings {
    pub(super) fn new(room: AnswerRoom, message_bytes_max: usize) -> Self {
        Self { room, bytes: Cell::new(0), bytes_max: BYTES_MAX.min(message_bytes_max) }
    }

    pub(super) fn begin(&self) -> Holding<'_> {
        Holding { all: self, bytes: Cell::new(0), charge: Cell::new(None) }
    }

    /// Refuses a transaction that would be too large even if it were alone.
    pub(super) fn check_size(&self, bytes: usize) -> Result<(), TxnRefusal> {
        if bytes <= self.bytes_max {
            return Ok(());
        }
        let what = "a transaction's bytes".to_owned();
        Err(TxnRefusal::TooLarge { what, limit: self.bytes_max as u64, got: bytes as u64 })
    }
}

impl Holding<'_> {
    pub(super) fn bytes(&self) -> usize {
        self.bytes.get()
    }

    pub(super) fn add(&self, bytes: usize) -> Result<(), TxnRefusal> {
        self.all.check_size(self.bytes() + bytes)?;
        if self.all.bytes.get() + bytes > self.all.bytes_max {
            return Err(BUSY.into());
        }
        self.count(bytes);
        Ok(())
    }

    /// Counts a change in the place of the one that it is going to replace in a transaction.
    pub(super) fn add_edit(
        &self,
        transaction: &Transaction,
        edit: &LeasedEdit,
    ) -> Result<(), TxnRefusal> {
        if let Some(Edit::Given(Mutation { key, change, .. })) = &edit.edit
            && let Some(value) = transaction.written_bytes(key)
        {
            // A check replaces no value.
            let value = if *change == Change::Check { 0 } else { value };
            let replaced = self.bytes().min(key.stored().len() + value + ENTRY_BYTES);
            self.bytes.update(|own| own - replaced);
            self.all.bytes.update(|all| all - replaced);
        }
        self.add(of_edit(edit))
    }

    /// Counts bytes that are held already. The next [`add`](Self::add) fails if they are too many.
    pub(super) fn count(&self, bytes: usize) {
        self.bytes.update(|own| own + bytes);
        self.all.bytes.update(|all| all + bytes);
        self.charge.set(Some(self.all.room.charge(self.bytes())));
    }
}

impl Drop for Holding<'_> {
    fn drop(&mut self) {
        self.all.bytes.update(|all| all - self.bytes());
    }
}

pub(super) fn of_keys(keys: &[Key]) -> usize {
    keys.iter().map(|key| key.stored().len() + ENTRY_BYTES).sum()
}

pub(super) fn of_range(scan: &ScanKeys) -> usize {
    scan.start.len() + scan.end.len() + ENTRY_BYTES
}

pub(super) fn of_edit(LeasedEdit { edit, lease }: &LeasedEdit) -> usize {
    let (key, operand, condition) = match edit {
        Some(Edit::Given(Mutation { key, change, condition })) => {
            (key, change.value().map_or(0, <[u8]>::len), condition)
        }
        Some(Edit::Computed(key, operation, condition)) => (key, operation.byte_len(), condition),
        None => return ENTRY_BYTES,
    };
    let compared = if let Some(Condition::Equals(value)) = condition { value.len() } else { 0 };
    // A put with a lease also has a member.
    let copies = if lease.is_some() { 2 } else { 1 };
    copies * (key.stored().len() + ENTRY_BYTES) + operand + compared
}

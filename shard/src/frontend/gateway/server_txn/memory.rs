//! The memory that the open transactions of a connection hold.

use super::caller::TxnCaller;
use super::large::{MemoryQueue, SMALL_BYTES_MAX};
use crate::options::ShardLimits;
use pinion_capnp::txn::{LeasedEdit, ScanKeys};
use pinion_client::{Condition, Refusal, Transaction, TxnRefusal};
use pinion_runtime::SemaphorePermit;
use pinion_txn::compute::Edit;
use pinion_txn::{Change, Key, Mutation};
use pinion_types::Oversized;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// While large transactions wait, small ones may pass the bound by one part in so many.
const PASSING_PART: usize = 16;
/// Bytes that a key, a change or a range takes besides its own.
const ENTRY_BYTES: usize = 128;
pub(super) const BUSY: Refusal = Refusal::ServerBusy { retry_after: Duration::from_millis(20) };

/// The bytes of all transactions of a connection.
pub(super) struct SessionMemory {
    bytes: Cell<usize>,
    /// The bound of one transaction, and of all together.
    bytes_max: usize,
    pub(super) queue: MemoryQueue,
}

/// The bytes of one transaction, until it is dropped.
pub(super) struct TxnMemory {
    pub(super) caller: Rc<TxnCaller>,
    bytes: Cell<usize>,
    /// Those of them that its caller has not chosen, and that are no part of its size.
    kept_bytes: Cell<usize>,
    /// Further bytes, for [its reads](super::reads) under snapshot isolation.
    pub(super) read_bytes: Cell<usize>,
    /// The connection is charged for all, so the core's bound on its connections includes them.
    charge: Cell<Option<SemaphorePermit>>,
}

impl SessionMemory {
    pub(super) fn new(message_bytes_max: usize) -> Self {
        Self {
            bytes: Cell::new(0),
            bytes_max: ShardLimits::server_txn_bytes_max(message_bytes_max),
            queue: MemoryQueue::default(),
        }
    }

    /// Refuses a transaction that would be too large even if it were alone.
    pub(super) fn check_size(&self, bytes: usize) -> Result<(), TxnRefusal> {
        if bytes <= self.bytes_max {
            return Ok(());
        }
        let what = Oversized::other("a transaction's bytes");
        Err(TxnRefusal::TooLarge { what, limit: self.bytes_max as u64, got: bytes as u64 })
    }
}

impl TxnMemory {
    pub(super) fn new(caller: &Rc<TxnCaller>) -> Self {
        Self {
            caller: caller.clone(),
            bytes: Cell::new(0),
            kept_bytes: Cell::new(0),
            read_bytes: Cell::new(0),
            charge: Cell::new(None),
        }
    }

    pub(super) fn all(&self) -> &SessionMemory {
        &self.caller.session.memory
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.get()
    }

    /// The bytes that count towards its limit.
    pub(super) fn size(&self) -> usize {
        self.bytes().saturating_sub(self.kept_bytes.get())
    }

    /// Whether the connection has budget for so many more bytes of this transaction.
    pub(super) fn has_budget(&self, bytes: usize) -> bool {
        let all = self.all();
        let excess =
            (all.bytes.get() + bytes).saturating_sub(all.bytes_max + self.kept_bytes.get());
        excess == 0
            || (self.bytes() + bytes <= SMALL_BYTES_MAX.min(all.bytes_max)
                && excess <= all.bytes_max / PASSING_PART
                && all.queue.has_waiters())
    }

    pub(super) fn add(&self, bytes: usize) -> Result<(), TxnRefusal> {
        self.all().check_size(self.size() + bytes)?;
        if !self.has_budget(bytes) {
            return Err(BUSY.into());
        }
        self.count(bytes);
        Ok(())
    }

    /// Counts what the store [keeps](Transaction::kept_bytes) for a transaction. A try that has the
    /// largest size must fit again after a conflict, so one may exceed the bound by these bytes.
    pub(super) fn follow_kept(&self, transaction: &Transaction) -> Result<(), TxnRefusal> {
        let bytes = transaction.kept_bytes();
        let more = bytes.saturating_sub(self.kept_bytes.get());
        if more > 0 && !self.has_budget(0) {
            return Err(BUSY.into());
        }
        self.kept_bytes.set(bytes);
        self.count(more);
        Ok(())
    }

    /// Counts a change in the place of the one that it is going to replace in a transaction.
    pub(super) fn add_edit(
        &self,
        transaction: &Transaction,
        edit: &LeasedEdit,
    ) -> Result<(), TxnRefusal> {
        if let Some(Edit::Given(mutation)) = &edit.edit {
            self.release(replaced_by(mutation, transaction.written_bytes(&mutation.key)));
        }
        self.add(of_edit(edit))
    }

    /// Counts bytes that are held already. The next [`add`](Self::add) fails if they are too many.
    pub(super) fn count(&self, bytes: usize) {
        self.bytes.update(|own| own + bytes);
        self.all().bytes.update(|all| all + bytes);
        let charged = self.bytes() + self.read_bytes.get();
        self.charge.set(Some(self.caller.session.call_context.budget().charge(charged)));
        if self.bytes() > SMALL_BYTES_MAX {
            self.all().queue.note_progress(self.caller.age);
        }
    }

    /// Counts so many bytes less. The connection's charge follows with the next that are counted.
    pub(super) fn release(&self, bytes: usize) {
        let bytes = bytes.min(self.bytes());
        self.bytes.update(|own| own - bytes);
        self.all().bytes.update(|all| all - bytes);
    }
}

impl Drop for TxnMemory {
    fn drop(&mut self) {
        self.release(self.bytes());
        self.set_read_bytes(0);
        self.all().queue.leave(self.caller.age);
    }
}

/// Bytes that a change frees. `written` are those of the key's value, if it has an earlier change.
pub(super) fn replaced_by(mutation: &Mutation, written: Option<usize>) -> usize {
    // A check replaces no value.
    let value = |bytes: usize| if mutation.change == Change::Check { 0 } else { bytes };
    written.map_or(0, |bytes| of_key(&mutation.key) + value(bytes))
}

pub(super) fn of_key(key: &Key) -> usize {
    key.caller_len() + ENTRY_BYTES
}

pub(super) fn of_keys(keys: &[Key]) -> usize {
    keys.iter().map(of_key).sum()
}

/// Bytes of a change that has no condition.
pub(super) fn of_mutation(Mutation { key, change, .. }: &Mutation) -> usize {
    of_key(key) + change.value().map_or(0, <[u8]>::len)
}

pub(super) fn of_range(scan: &ScanKeys) -> usize {
    of_bounds(&scan.start, &scan.end)
}

pub(super) fn of_bounds(start: &[u8], end: &[u8]) -> usize {
    start.len() + end.len() + ENTRY_BYTES
}

pub(super) fn of_edit(LeasedEdit { edit, lease, .. }: &LeasedEdit) -> usize {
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
    copies * of_key(key) + operand + compared
}

//! The memory in which transactions with snapshot isolation track their reads.
//!
//! It is no part of a transaction's size, and refuses nothing. The transactions of a core share a
//! budget for it, and one that finds the budget used up stops tracking.

use super::memory::TxnMemory;
use crate::frontend::gateway::forwarding;
use pinion_client::Transaction;

/// Bytes that each transaction has outside of the budget, so that large readers cause no conflicts
/// for small ones.
const FREE_BYTES: usize = 8 << 10;
/// The budget is one part in so many of the memory of the core's connections.
const BUDGET_PART: usize = 8;

impl TxnMemory {
    /// Counts what a transaction tracks now, or makes it stop.
    pub(super) fn follow_reads(&self, transaction: &Transaction) {
        let bytes = transaction.tracked_read_bytes();
        self.set_read_bytes(bytes);
        let session = &self.caller.session;
        let budget = forwarding::connections_bytes_max(&session.gateway) / BUDGET_PART;
        if bytes > FREE_BYTES && session.gateway.tracked_read_bytes.get() > budget {
            transaction.stop_tracking_reads();
            self.set_read_bytes(0);
        }
        self.count(0);
    }

    /// Whether a draft may read so many more bytes. Its repeated reads count again.
    pub(super) fn takes_reads(&self, bytes: usize) -> bool {
        self.read_bytes.get() + bytes <= 2 * FREE_BYTES
    }

    /// Counts the reads of a draft.
    pub(super) fn count_reads(&self, bytes: usize) {
        self.set_read_bytes(self.read_bytes.get() + bytes);
        self.count(0);
    }

    pub(super) fn set_read_bytes(&self, bytes: usize) {
        let before = self.read_bytes.replace(bytes);
        if before.max(bytes) > FREE_BYTES {
            let shared = |bytes: usize| bytes.saturating_sub(FREE_BYTES);
            let of_core = &self.caller.session.gateway.tracked_read_bytes;
            of_core.update(|all| all + shared(bytes) - shared(before));
        }
    }
}

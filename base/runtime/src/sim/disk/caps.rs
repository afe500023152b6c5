//! The caps of a cloud volume. Reads, writes and syncs share them, in the order of their arrival.

use super::file::BLOCK;
use super::operation::Operation;

const SECOND_NANOS: u64 = 1_000_000_000;

pub(in crate::sim) struct Caps {
    operations_per_second: u64,
    bytes_per_second: u64,
    /// When the last queued operation has had its share.
    free_at_nanos: u64,
}

impl Caps {
    pub(in crate::sim) fn new(operations_per_second: u64, bytes_per_second: u64) -> Self {
        assert!(operations_per_second > 0 && bytes_per_second > 0, "a cap must be above 0");
        Self { operations_per_second, bytes_per_second, free_at_nanos: 0 }
    }

    /// Queues an operation, and returns the nanoseconds for which it waits.
    pub(super) fn queue(&mut self, operation: &Operation, now_nanos: u64) -> u64 {
        let bytes = match operation {
            Operation::Read { count, .. } => count * BLOCK,
            Operation::Write { data, .. } => data.len(),
            _ if operation.is_sync() => 0,
            _ => return 0,
        };
        let for_bytes = bytes as u64 * SECOND_NANOS / self.bytes_per_second;
        let begins_at = self.free_at_nanos.max(now_nanos);
        self.free_at_nanos = begins_at + for_bytes.max(SECOND_NANOS / self.operations_per_second);
        begins_at - now_nanos
    }
}

//! The functions on raw requests that both this store's routes and the gateway need.

use pinion_capnp::raw::{OperationBatchAnswer, Progress};
use pinion_capnp::{OperationKind, RawCall};
use pinion_capnp_server::PointRequests;

/// Bytes of the keys and values of a call.
pub(crate) fn request_bytes(call: &RawCall) -> usize {
    match call {
        RawCall::Get { key, .. }
        | RawCall::Delete { key, .. }
        | RawCall::TimeToLive { key, .. } => key.len(),
        RawCall::Put { key, value, .. } => key.len() + value.len(),
        RawCall::CompareAndSwap { key, expected, value, .. } => {
            key.len() + value.len() + expected.as_ref().map_or(0, Vec::len)
        }
        RawCall::DeleteRange { start, end, .. } => start.len() + end.len(),
        RawCall::Scan(scan) | RawCall::ScanWithTtls(scan) => scan.start.len() + scan.end.len(),
        RawCall::Batch { operations, .. } => operations.size_bytes(),
    }
}

/// Moves the gets that an answer has skipped to a sub-batch of their own, unless it has skipped all
/// of them or only one. A sub-batch whose other values are in memory does not wait for the disk,
/// but the new one does. Call this before the answer is delivered.
pub(crate) fn take_skipped_gets(
    calls: &PointRequests,
    answer: &OperationBatchAnswer,
) -> Option<PointRequests> {
    let skipped = || (0..calls.count()).filter(|it| answer.progress[*it] == Progress::Skipped);
    let count = skipped().count();
    if calls.operation(0).kind != OperationKind::Get || !(2..calls.count()).contains(&count) {
        return None;
    }
    let mut rest = calls.sized_for_rest(calls.count() - count);
    skipped().for_each(|index| calls.move_to(index, &mut rest, *calls.context(index)));
    Some(rest)
}

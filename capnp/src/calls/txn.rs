//! Calls of transactions. What a call says is a command of the crate `pinion-txn`, or a read.
//!
//! - `in_region`: the header of calls for one region, and how a store finds the region;
//! - `request` and `scan`: the calls and their parameters;
//! - `parts`: what several calls have in common;
//! - `report`: what a prewrite tells of its transaction, for the metrics;
//! - `answer`: what they return;
//! - `flat`: a scan's page in one piece of memory;
//! - `get_each`: the gets of many transactions in one call;
//! - `each`: the commands of many regions in one call;
//! - `pessimistic`: locks in the leader's memory, and deadlocks;
//! - `claim`: the locks of free keys;
//! - `lease`: leases, and the changes that name them;
//! - `hold`: snapshots that users keep beyond the retention;
//! - `computed`: changes that the store computes;
//! - [`server_txn`]: transactions that the store runs;
//! - `admit`: leave to begin transactions on an overloaded core;
//! - `clocks`: timestamps of the past, and trouble with clocks;
//! - `error`: why a call was refused, and locks.

mod admit;
mod answer;
mod batch;
mod claim;
mod clocks;
mod computed;
pub(crate) mod error;
mod flat;
mod garbage;
mod get_batch;
mod hold;
mod in_region;
mod lease;
mod parts;
mod pessimistic;
mod report;
mod request;
mod scan;
pub mod server_txn;
#[cfg(test)]
mod tests;

pub use admit::{Admit, Granted};
pub use answer::{Found, LockPage, Resolved, TxnPage, TxnPair};
pub use batch::{BatchedCommand, CommandBatch, CommandResult};
pub use claim::Claim;
pub use clocks::{AskClocks, ClockJump, ClockReport, PastTimestamp, TimestampAgo};
pub use error::{Failure, write_worded_txn_error};
pub use flat::{FlatPage, FlatPair};
pub use garbage::{BARRIERS_MAX, GcBarrier, GetSafePoints, HOLDERS_MAX, Holder, SafePointsReport};
pub use get_batch::KeysAt;
pub use hold::{Held, HoldCall};
pub use in_region::{Header, InRegion, RegionLocator, TxnCommand};
pub use lease::{LeasedEdit, Leases, has_line};
pub use pessimistic::{Cycle, HeldLocks, LockOutcome};
pub use report::TxnReport;
pub use request::{GetKeys, GetTimestamps, RefreshKeys, ResolveLocks, ScanLocks, TIMESTAMPS_MAX};
pub use scan::ScanKeys;

use crate::Refusal;
pub use crate::calls::ticket::Ticket;
use crate::generated::txn_capnp as schema;
use crate::interface::DecodeError;
use crate::number_methods;
use pinion_txn::command;
pub use pinion_txn::deadlock::Wait;
pub use pinion_txn::lease::LeaseCall;
pub use pinion_txn::lease::wait_queue::QueueCall;
pub use pinion_types::Issued;
use pinion_types::TxnRefusal;

/// Reads keys.
pub type Get = InRegion<GetKeys>;
/// Reads keys for many transactions.
pub type GetBatch = InRegion<KeysAt>;
/// Reads a range of keys.
pub type ScanCall = InRegion<ScanKeys>;
/// Locks the keys that a transaction changes, or changes them at once.
pub type Prewrite = InRegion<command::Prewrite>;
/// Makes a transaction's locks visible.
pub type Commit = InRegion<command::Commit>;
/// Rolls the caller's own transaction back.
pub type BatchRollback = InRegion<command::BatchRollback>;
/// Asks what became of a transaction.
pub type CheckTxnStatus = InRegion<command::CheckTxnStatus>;
/// Asks whether an async commit is complete.
pub type CheckSecondaryLocks = InRegion<command::CheckSecondaryLocks>;
/// Commits or rolls back what is left of a transaction in a region.
pub type ResolveLock = InRegion<ResolveLocks>;
/// Prolongs a transaction's life.
pub type Heartbeat = InRegion<command::Heartbeat>;
/// Asks whether what was read is unchanged.
pub type Refresh = InRegion<RefreshKeys>;
/// Changes keys without a transaction.
pub type AtomicWrite = InRegion<command::AtomicWrite>;
/// Lists locks.
pub type Locks = InRegion<ScanLocks>;
/// Takes pessimistic locks.
pub type LockKeys = InRegion<command::LockKeys>;
/// Prolongs a transaction's pessimistic locks in a region.
pub type RenewLocks = InRegion<HeldLocks<false>>;
/// Ends a transaction's pessimistic locks in a region.
pub type UnlockKeys = InRegion<HeldLocks<true>>;
/// A prewrite with changes that the store computes.
pub type PrewriteComputed = InRegion<command::ComputedPrewrite>;
/// Takes the pessimistic locks of free keys.
pub type ClaimKeys = InRegion<Claim>;

/// Hands the table of the methods of [`TxnKv`] to a macro: see [`interface`](crate::interface).
#[macro_export]
macro_rules! txn_kv_methods {
    ($expand:ident, $header:tt) => {
        $expand! {
            $header
            /// Reads keys.
            @0 get(Get, call_context) { need: AllKeys, hold: Step, cancel: Always };
            /// Reads a range of keys.
            @1 scan(ScanCall, call_context) { need: AllKeys, hold: Long, cancel: Always };
            /// Locks the keys that a transaction changes, or changes them at once.
            @2 prewrite(Prewrite) { need: AllKeys, hold: Long };
            /// Makes a transaction's locks visible.
            @3 commit(Commit) { need: AllKeys };
            /// Rolls the caller's own transaction back.
            @4 batch_rollback(BatchRollback) { need: AllKeys };
            /// What became of a transaction.
            @5 check_txn_status(CheckTxnStatus) { need: AllKeys };
            /// Whether an async commit is complete.
            @6 check_secondary_locks(CheckSecondaryLocks) { need: AllKeys };
            /// Commits or rolls back locks of a transaction.
            @7 resolve_lock(ResolveLock) { need: AllKeys };
            /// Prolongs a transaction's life. For how long it lives after its start, in
            /// milliseconds.
            @8 heartbeat(Heartbeat) { need: AllKeys };
            /// Whether what was read is unchanged.
            @9 refresh(Refresh) { need: AllKeys, cancel: Always };
            /// Changes keys without a transaction. When that was committed.
            @10 atomic_write(AtomicWrite) { need: AllKeys, hold: Long };
            /// The locks in a range of keys.
            @11 scan_locks(Locks, call_context) { need: AllKeys, cancel: Always };
            /// Issues timestamps.
            @12 get_timestamps(GetTimestamps) { need: AllKeys, cancel: Always };
            /// Which transactions and snapshots are still served.
            @13 safe_points(GetSafePoints) { need: Monitor };
            /// Keeps what is visible at a timestamp.
            @14 set_gc_barrier(GcBarrier) { need: AllKeys };
            /// Reads keys, each at its own timestamp. Skips those that it would have to wait for.
            @15 get_each(GetBatch, call_context) { need: AllKeys, hold: Step, cancel: Always };
            /// The timestamp of an earlier state, if the store leads the system region.
            @16 timestamp_ago(TimestampAgo) { need: AllKeys };
            /// Trouble with the stores' clocks, if the store leads the system region.
            @17 clock_report(AskClocks) { need: Monitor };
            /// Runs commands of many regions concurrently.
            @18 each(CommandBatch, call_context) { need: AllKeys, hold: Long };
            /// Waits for a command that `each` has left pending.
            @19 outcome(Ticket, call_context) { need: AllKeys, is_continuing: true };
            /// Takes pessimistic locks, and reads the newest versions.
            @20 lock_keys(LockKeys) { need: AllKeys, hold: Step, cancel: Always };
            /// Prolongs a transaction's pessimistic locks in a region.
            @21 renew_locks(RenewLocks) { need: AllKeys };
            /// Ends a transaction's pessimistic locks in a region.
            @22 unlock_keys(UnlockKeys) { need: AllKeys };
            /// Looks for a deadlock, if the store leads the system region.
            @23 report_wait(Wait) { need: AllKeys };
            /// A prewrite with changes that the store computes.
            @24 prewrite_computed(PrewriteComputed) { need: AllKeys, hold: Long };
            /// Takes the pessimistic locks of free keys.
            @25 claim_keys(ClaimKeys) { need: AllKeys };
            /// Asks the lease keeper, if the store leads the system region.
            @26 lease(LeaseCall) or lock_line(QueueCall) if has_line { need: AllKeys };
            /// Waits until the core of a region has time for new transactions.
            @27 admit(Admit) { need: AllKeys, cancel: Always };
        }
    };
}

txn_kv_methods!(number_methods, (TxnKv, schema::txn_kv::Client));

/// Names the interface `TxnKv`.
#[derive(Clone, Copy, Debug)]
pub struct TxnKv;

/// The outcome of a call that may be refused for a reason of transactions.
pub type TxnAnswer<T> = Result<Result<T, TxnRefusal>, Refusal>;

/// The outcome of a call, with refusals that raw calls have too as such.
pub fn answer_of<T>(result: Result<T, TxnRefusal>) -> TxnAnswer<T> {
    match result {
        Err(TxnRefusal::Store(refusal)) => Err(refusal),
        result => Ok(result),
    }
}

/// Reads a list of bounded length.
fn read_list<T, R>(
    what: &'static str,
    len: u32,
    limit: usize,
    items: impl Iterator<Item = R>,
    read: impl FnMut(R) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    crate::convert::check_length(what, len, u32::try_from(limit).unwrap_or(u32::MAX))?;
    let mut list = Vec::with_capacity(len as usize);
    for item in items.map(read) {
        list.push(item?);
    }
    Ok(list)
}

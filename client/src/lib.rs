//! The client of a Pinion cluster.
//!
//! ```no_run
#![doc = include_str!("../examples/transfer.rs")]
//! ```
//!
//! Start with [`Client::builder`]. [`Client::transact_with`], [`Client::begin`] and
//! [`Client::snapshot`] are for transactional keys. [`Client::get`], [`Client::put`],
//! [`Client::scan_stream`] and [`Client::bulk_load`] are for raw keys. [`Client::watch`] tells of
//! the changes of either. [`Client::hold_lease`] and [`Client::lock`] are for leases, locks and
//! elections. [`Client::blocking`] has the same calls for programs without an executor.
//!
//! [`ThinClient`] leaves routing and transactions to one store. Two clients do both themselves:
//! - [`Cluster`] runs on `pinion_runtime`: on a core, and in the simulator. It knows which region a
//!   key is in, which store leads it and on which of that store's cores it is, and sends each call
//!   straight there, over one connection for each core.
//! - [`Client`] is for everybody else: it has a thread of its own with a `Cluster` on it, and its
//!   calls are futures for any executor, or wait on the calling thread.
//!
//! What is done about failures:
//! - A call has one deadline. Until then, what was refused without having been done is tried again,
//!   at once where the refusal says who to ask, else after a pause that grows and has a random
//!   part. Reads are also tried again when no answer came.
//! - A write of which nobody can say whether it was done is **not** tried again: it is
//!   [`Error::Undetermined`], and its caller decides.
//! - A batch is parted by region, and each part is all or nothing. The parts for one core share a
//!   call, and so do gets, puts and deletes that start together. Each keeps its own result.
//!
//! Bounds: calls in flight, the queue to a `Client`'s thread, and time.

mod access;
mod admin;
mod attempt;
mod cache;
mod cluster;
mod error;
mod error_kind;
mod gathering;
mod handle;
mod health;
mod holding;
mod hosted;
mod lease;
mod lookup;
mod merge;
mod options;
mod pool;
mod raw;
mod recover;
mod restores;
mod retry;
mod store_list;
mod txn;
mod watch;
mod within;

pub use cluster::Cluster;
pub use error::Error;
pub use error_kind::ErrorKind;
pub use handle::{
    Blocking, BlockingSnapshot, BlockingTransaction, Client, ClientBuilder, LoadError, LoadOptions,
    ScanIter, ScanStream, SendSnapshot, SendTransaction, SendWatcher,
};
#[doc(hidden)]
pub use health::Verdict;
#[doc(hidden)]
pub use lease::LockObstacle;
pub use lease::{Leader, Lease, Lock, LockOptions};
pub use options::Options;
/// The earlier name of [`Refusal`].
pub use pinion_capnp::WireError;
#[doc(hidden)]
pub use pinion_capnp::admin::SplitCause;
pub use pinion_capnp::admin::{
    BALANCE_OFF_FOR, CallTimes, ChangePeers, ChangeRules, ChangeSetting, CheckChange, CoreLoad,
    DefectInfo, Drain, DrainStore, Explained, HotKey, LabelStore, Load, MergeRegions, MoveToCore,
    OperatorInfo, OracleState, Placement, RawCursorPage, ReplicaLoad, Rule, RuleCheck, RuleOptions,
    SPLIT_BY_LOAD, Scatter, SchedulerState, SettingState, SettingUnit, Share, Spread, StoreClock,
    StoreLoad, StorePlacement, TransferLeader, UnmetRule,
};
pub use pinion_capnp::admin::{MaintenanceState, ScrubState, SecurityState};
pub use pinion_capnp::identity::Identity;
pub use pinion_capnp::txn::{
    ClockJump, ClockReport, GcBarrier, SafePointsReport, TxnPage, TxnPair,
};
pub use pinion_capnp::watch::{Event, EventKind, WatchBatch, WatchFrom, WatchRange};
pub use pinion_capnp::{
    Atomicity, ClientError, OperationKind, OperationResult, Operations, Page, Pairs, PeerChange,
    PeerChangeKind, RawCall, RawReply, Refusal, RegionInfo, Remaining, Results, Scan, StoreInfo,
    StoreRecord,
};
/// Certificates, tokens, users and roles.
pub use pinion_security as security;
pub use pinion_security::Credentials;
pub use pinion_txn::Condition;
pub use pinion_txn::compute::{ComputeError, Operation};
pub use pinion_txn::deadlock::Deadlock;
pub use pinion_txn::lease::{LeaseError, LeaseId, LeaseInfo};
#[doc(hidden)]
pub use pinion_txn::lease::{
    check_ttl as check_lease_ttl, fence as lease_fence, record as lease_record,
};
pub use pinion_types::key::Zone;
pub use pinion_types::{
    ColumnFamily, ErrorCode, LockInfo, RegionId, StoreId, Timestamp, TxnRefusal,
};
pub use raw::RawCursor;
pub use recover::{RegionRemains, Remains, uncovered_ranges};
#[doc(hidden)]
pub use txn::Caller;
pub use txn::{
    At, Changes, Footprint, Relayed, Snapshot, ThinClient, ThinTransaction, Transaction,
    TxnOptions, TxnOutcome, TxnRange, TxnScan, Version,
};
pub use watch::{Commit, Commits, Watcher};

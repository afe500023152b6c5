//! The client of Pinion, a distributed key-value store with transactions. It runs on Linux.
//!
//! A program needs one [`Client`], and runs each transaction with [`Client::transact_with`]:
//!
//! ```
//! use pinion_client::{Client, ColumnFamily, Error, SendTransaction, TxnOptions};
//!
//! # pinion_client_tests::example(async |client| {
//! # let address = client.stores().await?[0].addresses[0].clone();
//! // `address` is that of any store, such as "localhost:20160".
//! let client = Client::builder([address]).connect().await?;
//!
//! // Both keys change, or neither. The closure runs again after a conflict.
//! let book = async |txn: &SendTransaction| {
//!     let is_free = txn.get(b"seat/12").await?.is_none();
//!     if is_free {
//!         txn.put(b"seat/12", b"ada")?;
//!         txn.put(b"ticket/ada", b"12")?;
//!     }
//!     Ok::<_, Error>(is_free)
//! };
//! assert!(client.transact_with(TxnOptions::default(), book).await?);
//!
//! // Raw keys cost less, and need no transaction.
//! client.put(ColumnFamily::Default, b"greeting", b"hello", None).await?;
//! assert_eq!(client.get(ColumnFamily::Default, b"greeting").await?.unwrap(), "hello");
//! # Ok(()) });
//! ```
//!
//! Its futures are `Send`, and run on any executor. The other examples assume such a `client`.
//!
//! # Finding a call
//!
//! Transactional keys and raw keys are separate: a transaction does not see what [`Client::put`]
//! has written. Use transactional keys for values that must agree with each other, and raw keys for
//! independent ones.
//!
//! | To | transactional keys | raw keys |
//! | --- | --- | --- |
//! | read | [`Client::snapshot`], [`SendTransaction::get`] | [`Client::get`], [`Client::batch_get`] |
//! | write | [`Client::transact_with`] | [`Client::put`], [`Client::batch`], [`Client::bulk_load`] |
//! | write on a condition | [`Client::atomic_write`] | [`Client::compare_and_swap`] |
//! | scan | [`SendSnapshot::scan`], [`SendTransaction::scan`] | [`Client::scan_stream`] |
//! | scan for a long time | [`Client::hold_snapshot`] | [`Client::scan_stream`] |
//! | let a key expire | [`Client::hold_lease`] | [`Client::put`] with a `ttl` |
//! | follow changes | [`Client::watch`] | [`Client::watch`] |
//! | take a lock, elect a leader | [`Client::lock`] | |
//!
//! The module [`tuple`](mod@tuple) makes keys of several values. A function that takes a [`Reader`]
//! reads a snapshot and a transaction alike.
//!
//! # Other clients and transactions
//!
//! | If you | use | whose transaction is |
//! | --- | --- | --- |
//! | have an executor, such as tokio | [`Client`] | [`SendTransaction`] |
//! | have none | [`Client::blocking`] | [`BlockingTransaction`] |
//! | must save a thread switch for each read | [`Client::transact`] | [`Transaction`] |
//! | write a part of Pinion itself | [`Cluster`] | [`Transaction`] |
//! | test how a store serves other languages | [`ThinClient`] | [`ThinTransaction`] |
//!
//! # Errors
//!
//! Match on [`Error::kind`] to decide what to do.
//!
//! - Each call has a deadline, 10 s by default. Until then the client retries reads, and writes
//!   that a store has refused because of an election, a split or overload.
//! - A write whose answer was lost is **not** sent again. It fails with
//!   [`ErrorKind::Undetermined`], and may still take effect.
//! - After any other error nothing was changed, except that a batch, a bulk load or the deletion
//!   of a range may be done in part.
//! - In a secure cluster, any call may fail with [`ErrorKind::PermissionDenied`].

pub mod administration;
pub mod advanced;
pub mod security;
pub mod tuple;

mod admin;
mod call;
mod cluster;
mod error;
mod handle;
mod lease;
mod notices;
mod options;
mod raw;
mod routing;
mod txn;
mod watch;

#[doc(no_inline)]
pub use administration::*;
#[doc(no_inline)]
pub use advanced::*;
/// The type of the values that reads return.
#[doc(no_inline)]
pub use bytes::Bytes;
pub use error::{BatchError, Error, ErrorKind};
pub use handle::{
    Blocking, BlockingReader, BlockingSnapshot, BlockingTransaction, Client, ClientBuilder,
    LoadError, LoadOptions, Reader, ScanIter, ScanStream, SendSnapshot, SendTransaction,
    SendWatcher, Versioned,
};
pub use lease::{Leader, Lease, Lock, LockOptions};
pub use options::Options;
pub use pinion_capnp::admin::Usage;
pub use pinion_capnp::watch::{Event, EventKind, WatchBatch, WatchFrom, WatchRange};
pub use pinion_capnp::{
    OperationResult, Operations, Page, Pairs, Refusal, Remaining, Results, Scan,
};
pub use pinion_security::Credentials;
pub use pinion_txn::Condition;
pub use pinion_txn::compute::{ComputeError, Operation};
pub use pinion_txn::lease::{LeaseError, LeaseId, LeaseInfo};
pub use pinion_txn::lock_queue::LockWaitError;
pub use pinion_types::{ColumnFamily, ErrorCode, Oversized, Timestamp, TxnRefusal};
pub use txn::{At, Changes, TxnOptions, TxnRange};
pub use watch::{Commit, Commits};

// Only Pinion's own crates use these. They may change in any release.
#[doc(hidden)]
pub use {
    admin::Verdict,
    cluster::{ExpiryClock, batcher},
    lease::LockObstacle,
    pinion_capnp::admin::{SplitCause, UsageReport},
    pinion_txn::lease::{
        KEYS_AT_ONCE_MAX as LEASE_KEYS_AT_ONCE_MAX, check_ttl as check_lease_ttl,
        fence as lease_fence, record as lease_record,
    },
    txn::{Caller, Draft, Failures, OpenScan, Read},
};

//! The clients below [`Client`](crate::Client), and the details of the protocol.
//!
//! These types run on `pinion_runtime`, and cannot leave their thread. Most programs need none of
//! them.
//!
//! - [`Cluster`] does the work of a `Client`, on that client's thread. It caches which store and
//!   core lead each region, and sends each call straight there. Stores and the simulator use it
//!   directly, and [`Client::run`](crate::Client::run) lends it to a closure. As on the wire,
//!   `batch_get` and `send_batch` have errors as results, and a time to live is rounded up to 1 ms.
//! - [`Transaction`], [`Snapshot`] and [`Watcher`] belong to a `Cluster`.
//!   [`Client::transact`](crate::Client::transact) and [`Client::read`](crate::Client::read) lend
//!   the first two to a closure. That saves a thread switch for each read, but the closure must own
//!   what it captures, and must neither block nor use another executor's timers or sockets.
//! - [`ThinClient`] and its [`ThinTransaction`] leave routing and transactions to one store, as the
//!   clients of other languages do. They never retry, and serve to test and measure that route.
//!
//! ```
//! use pinion_client::{At, TxnOptions};
//!
//! # pinion_client_tests::example(async |client| {
//! client.transact(TxnOptions::default(), async |txn| txn.put(b"alice", b"100")).await?;
//! let alice = client.read(At::Now, async |snapshot| snapshot.get(b"alice").await).await?;
//! assert_eq!(alice.unwrap(), "100");
//! # Ok(()) });
//! ```

pub use crate::cluster::Cluster;
pub use crate::raw::RawCursor;
pub use crate::txn::{
    Footprint, Relayed, Snapshot, SnapshotHold, ThinClient, ThinTransaction, Transaction,
    TxnOutcome, TxnScan, Version,
};
pub use crate::watch::Watcher;
pub use pinion_capnp::admin::RawCursorPage;
pub use pinion_capnp::txn::{TxnPage, TxnPair};
pub use pinion_capnp::{Atomicity, ClientError, OperationKind, RawCall, RawReply};
pub use pinion_txn::deadlock::Deadlock;
pub use pinion_types::LockInfo;

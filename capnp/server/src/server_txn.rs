//! The traits by which a store runs transactions for its callers: the services of the interfaces
//! `Txn` and `Transaction`.

mod progress;

pub(crate) use progress::Stage;
pub use progress::{PROGRESS_LASTS, Progress};

use futures_util::future::LocalBoxFuture;
use pinion_capnp::txn::server_txn::{Begin, ServerTxnResult, Single, Step};
use pinion_security::Rights;
use pinion_types::{Refusal, Timestamp};
use std::rc::Rc;
use std::time::Duration;

/// An answer that is under way. Dropping it says that the connection has ended.
pub type Promise = LocalBoxFuture<'static, ServerTxnResult>;

/// Runs the server transactions of one connection.
pub trait Host {
    /// Begins a transaction. The promise ends when it has its snapshot, or has failed. Of the keys
    /// that it reads, it locks only those that `rights` may write.
    fn begin(&self, options: Begin, rights: Rc<Rights>) -> (Rc<dyn Transaction>, Promise);

    /// Does a call within `timeout`, or within the store's default. The caller's rights decide what
    /// a range shows.
    fn call(&self, call: Single, timeout: Option<Duration>, rights: &Rights) -> Promise;
}

/// A server transaction. Dropping it rolls it back, unless it was told to commit.
pub trait Transaction {
    /// Does a step after all earlier ones, whether or not their promises are polled.
    fn call(&self, step: Step) -> Promise;

    /// Ends the transaction in the place of a write that could not be read.
    fn fail(&self, refusal: Refusal);

    /// Lets its commit follow a timestamp that the caller has from another connection.
    fn observe(&self, _ts: Timestamp) {}

    /// How many tries of its connection had ended before its last one. `None` while it is open.
    fn ended_as(&self) -> Option<u64> {
        None
    }

    /// How far it has come. A host that serves users with limits must keep this.
    fn progress(&self) -> Option<&Progress> {
        None
    }
}

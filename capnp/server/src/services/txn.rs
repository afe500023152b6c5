//! The service of the interface `TxnKv`.

use super::service;
use crate::{CallContext, server_txn};
use pinion_capnp::txn::{self, Found, Get, Header, InRegion};
use pinion_txn::{Key, Mutation};
use std::rc::Rc;
use std::time::Duration;

/// A call on a nearly full connection waits so long for a lock at most.
const CROWDED_LOCK_WAIT: Duration = Duration::from_millis(10);

pinion_capnp::txn_kv_methods!(service, {
    /// The calls of transactions, as a store serves them. The inner error says that a rule of
    /// transactions refused the call; the outer one, that the store did.
    pub trait TxnService by TxnCall in txn {
        /// Serves the interface `Txn` to the connection that has this context, if the store can.
        fn host(&self, call_context: &CallContext) -> Option<Rc<dyn server_txn::Host>> {
            let _ = call_context;
            None
        }

        /// Announces a call that reads a single key soon, so that the store can prefetch keys
        /// together.
        fn expect_read(&self, header: &Header, key: &Key) {
            let _ = (header, key);
        }

        /// Answers a get of one key if that needs no waiting. After `None` the connection calls
        /// [`get`](Self::get).
        fn get_at_once(&self, call: &Get) -> Option<Found> {
            let _ = call;
            None
        }
    }
});

impl TxnCall {
    /// Lets the call wait for a lock only as long as a commit takes.
    pub(crate) fn shorten_wait(&mut self) {
        if let Self::LockKeys(InRegion { header, .. })
        | Self::Prewrite(InRegion { header, .. })
        | Self::PrewriteComputed(InRegion { header, .. })
        | Self::AtomicWrite(InRegion { header, .. }) = self
        {
            header.lock_wait = header.lock_wait.min(CROWDED_LOCK_WAIT);
        }
    }

    /// The header and the key of a get or a write of a single key.
    pub(crate) fn single_key(&self) -> Option<(&Header, &Key)> {
        let (header, mutations) = match self {
            Self::Get(InRegion { header, command }) => {
                let [key] = command.keys.as_slice() else { return None };
                return Some((header, key));
            }
            Self::Prewrite(InRegion { header, command }) => (header, &command.mutations),
            Self::AtomicWrite(InRegion { header, command }) => (header, &command.mutations),
            _ => return None,
        };
        let [Mutation { key, .. }] = mutations.as_slice() else { return None };
        Some((header, key))
    }
}

/// The service of a server without transactions.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoTxns;

impl TxnService for NoTxns {}

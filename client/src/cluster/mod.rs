//! [`Cluster`] assembles the parts of a client, and passes each of its methods on to one of them.

mod admin;
pub mod batcher;
mod expiry_clock;
mod in_store;
mod lease;
mod raw;
mod txn;

pub use expiry_clock::ExpiryClock;

use crate::admin::AdminClient;
use crate::call::Calls;
use crate::lease::LeaseClient;
use crate::raw::RawClient;
use crate::routing::{Router, Seeds, connect_to_seeds};
use crate::txn::{RecordVisibility, TxnClient};
use crate::watch::WatchClient;
use crate::{Error, Options};
use futures_util::future::LocalBoxFuture;
use pinion_security::{Certificate, Credentials};
use std::net::SocketAddr;
use std::time::Duration;

/// A cluster. Clones share what they know and their connections; runs on `pinion_runtime`.
#[derive(Clone)]
pub struct Cluster {
    raw: RawClient,
    /// It holds the watches, and through them all lower parts.
    leases: LeaseClient,
}

impl Cluster {
    /// Connects to the cluster of the first of these stores that can be reached, and that belongs
    /// to the cluster that the options name, if they name one. Each is tried once.
    pub fn connect(
        addresses: &[SocketAddr],
        options: Options,
    ) -> LocalBoxFuture<'_, Result<Self, Error>> {
        Self::connect_with(addresses, options, Credentials::default())
    }

    /// The same with certificates or a token. If these have the right to only some prefixes, the
    /// stores run the client's transactions and watches. The credentials also carry the client's
    /// [name](Credentials::with_name) and [priority](Credentials::with_low_priority).
    pub fn connect_with(
        addresses: &[SocketAddr],
        options: Options,
        credentials: Credentials,
    ) -> LocalBoxFuture<'_, Result<Self, Error>> {
        Box::pin(async move {
            let router = Router::connect(addresses, &options, credentials).await?;
            Ok(Self::new(router, options))
        })
    }

    /// Like [`Self::connect_with`], but each store is `HOST:PORT`. The lookups count toward
    /// [`Options::call_timeout`].
    #[doc(hidden)]
    pub fn connect_by_names(
        names: &[&str],
        options: Options,
        credentials: Credentials,
    ) -> LocalBoxFuture<'static, Result<Self, Error>> {
        let seeds = Seeds::new(names);
        Box::pin(async move {
            let router = connect_to_seeds(&seeds, &options, &credentials).await?;
            Ok(Self::new(router, options))
        })
    }

    /// The cluster's id.
    pub fn id(&self) -> u64 {
        self.router().id()
    }

    /// How often a store said that it was busy, and was asked again later.
    pub fn busy_count(&self) -> u64 {
        self.calls().busy_count()
    }

    /// The same client with another limit on the time of each call.
    #[must_use]
    pub fn with_timeout(&self, call_timeout: Duration) -> Self {
        self.with_txns(self.txns().with_timeout(call_timeout))
    }

    /// The same client with connections of its own: what goes over one connection is handled in
    /// turn.
    #[must_use]
    pub fn with_own_connections(&self) -> Self {
        let txns = self.txns().with_own_connections();
        Self { raw: RawClient::new(txns.calls().clone()), leases: self.leases.with_txns(txns) }
    }

    /// Whether the client has the right to only some prefixes, or is a user without TLS so far.
    /// A store then runs its transactions.
    pub fn is_confined(&self) -> bool {
        self.router().is_confined()
    }

    /// The client's own certificate, if it has one.
    pub fn certificate(&self) -> Option<Certificate> {
        self.router().credentials().certificate()
    }

    /// While this is set, the time in which stores answer `serverBusy` does not count towards a
    /// call's timeout. It is for bulk work of a user who has a limit.
    #[doc(hidden)]
    pub fn set_waits_for_limit(&self, waits: bool) {
        self.calls().set_waits_for_limit(waits);
    }

    /// See [`Self::set_waits_for_limit`].
    #[doc(hidden)]
    pub fn waits_for_limit(&self) -> bool {
        self.calls().waits_for_limit()
    }

    /// The same client, which sees the records of leases and may write them.
    #[doc(hidden)]
    #[must_use]
    pub fn with_lease_records(&self) -> Self {
        self.with_txns(self.txns().with_lease_records())
    }

    /// The same client, whose scans and watches pass all keys under the prefix of the records. A
    /// store uses it for users with prefixes.
    #[doc(hidden)]
    #[must_use]
    pub fn without_lease_prefix(self) -> Self {
        self.with_txns(self.txns().showing(RecordVisibility::Nothing))
    }

    /// The same client, whose scans and watches are those of a backup. They have all keys and the
    /// records of leases, and need the right to make backups.
    #[doc(hidden)]
    #[must_use]
    pub fn for_backup(&self) -> Self {
        self.with_txns(self.txns().showing(RecordVisibility::Backup))
    }

    /// The largest message that all reachable stores take, in bytes.
    pub async fn message_bytes_max(&self) -> Result<Option<usize>, Error> {
        self.router().message_bytes_max().await
    }

    /// Whether the client is of a user who is no administrator.
    #[doc(hidden)]
    #[inline]
    pub fn may_have_limit(&self) -> bool {
        self.raw.may_have_limit()
    }
}

impl Cluster {
    pub(crate) fn new(router: Router, options: Options) -> Self {
        let calls = Calls::new(router, options);
        let raw = RawClient::new(calls.clone());
        Self { raw, leases: LeaseClient::new(WatchClient::new(TxnClient::new(calls))) }
    }

    /// The same client with other options, or another view of the records of leases.
    fn with_txns(&self, txns: TxnClient) -> Self {
        Self { raw: self.raw.with_calls(txns.calls().clone()), leases: self.leases.with_txns(txns) }
    }

    #[inline]
    pub(crate) fn router(&self) -> &Router {
        self.txns().router()
    }

    #[inline]
    fn calls(&self) -> &Calls {
        self.txns().calls()
    }

    #[inline]
    pub(crate) fn raw(&self) -> &RawClient {
        &self.raw
    }

    #[inline]
    pub(crate) fn txns(&self) -> &TxnClient {
        self.watches().txns()
    }

    #[inline]
    pub(crate) fn watches(&self) -> &WatchClient {
        self.leases.watches()
    }

    pub(crate) fn lease_client(&self) -> &LeaseClient {
        &self.leases
    }

    fn admin(&self) -> AdminClient<'_> {
        AdminClient::new(self.txns())
    }
}

/// Gives [`Cluster`] asynchronous methods of its parts. Each row names the part, the method, its
/// arguments and its output.
///
/// `returning` returns the part's own future, so it adds no state machine to a hot path. `awaiting`
/// also works for a part that is made for the call.
macro_rules! delegate {
    (returning: $(
        $(#[$doc:meta])* $part:ident.$name:ident($($argument:ident: $given:ty),*) -> $output:ty;
    )*) => {$(
        $(#[$doc])*
        pub fn $name(&self, $($argument: $given),*) -> impl Future<Output = $output> {
            self.$part().$name($($argument),*)
        }
    )*};
    (awaiting: $(
        $(#[$doc:meta])* $part:ident.$name:ident($($argument:ident: $given:ty),*) -> $output:ty;
    )*) => {$(
        $(#[$doc])*
        pub async fn $name(&self, $($argument: $given),*) -> $output {
            self.$part().$name($($argument),*).await
        }
    )*};
}
use delegate;

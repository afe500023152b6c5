//! A client that runs on a core of a store, where it serves the store's gateway and its own work.

use super::Cluster;
use crate::call::{Departure, Destination, Judge};
use crate::routing::{Entry, Home, Open, Router};
use crate::{Credentials, Error, Options};
use futures_util::future::LocalBoxFuture;
use pinion_capnp::raw::{OperationBatch, OperationBatchAnswer};
use pinion_types::{CoreId, StoreId};
use std::cell::Cell;
use std::rc::Rc;

impl Cluster {
    /// Connects from a core of one of the cluster's stores. `open` connects to that core. With
    /// `routes`, which counts their changes, it also connects to the other stores.
    #[doc(hidden)]
    pub fn within(
        location: (StoreId, CoreId),
        open: Rc<Open>,
        routes: Option<Rc<Cell<u64>>>,
        credentials: Credentials,
    ) -> LocalBoxFuture<'static, Result<Self, Error>> {
        let home = Home::new(location, open, routes);
        Box::pin(async move {
            let options = Options::default();
            Ok(Self::new(Router::connect_within(home, &options, credentials).await?, options))
        })
    }

    /// Sends nothing to a store while `is_silent` says so. Call it once.
    #[doc(hidden)]
    pub fn avoid_stores(&self, is_silent: Box<dyn Fn(StoreId) -> bool>) {
        self.router().avoid_stores(is_silent);
    }

    /// While `is_cut_off` says so, a call that finds no leader times out at once. Call it once.
    #[doc(hidden)]
    pub fn give_up_while(&self, is_cut_off: Box<dyn Fn() -> bool>) {
        self.router().give_up_while(is_cut_off);
    }

    /// Bounds the bytes that unfinished reads over several regions hold, for all clones. Further
    /// values are refused with [`Refusal::ServerBusy`](crate::Refusal::ServerBusy). A read that is
    /// alone may hold more.
    pub fn limit_gathered_bytes(&self, bytes_max: usize) {
        self.calls().read_budget().limit_bytes(bytes_max);
    }

    /// Bounds the bytes of the values of one get of several transactional keys, for all clones. A
    /// get that finds more fails with [`Refusal::TooLarge`](crate::Refusal::TooLarge).
    pub fn limit_batch_get_bytes(&self, bytes_max: usize) {
        self.calls().read_budget().limit_values_bytes(bytes_max);
    }

    /// Sends some open batches at once, so that the caller's next call does not overtake them.
    #[doc(hidden)]
    pub fn send_now(&self, is_wanted: impl Fn(Destination) -> bool) {
        self.calls().send_now(is_wanted);
    }

    /// Tries a batch whose parts nobody ends before its last deadline.
    #[doc(hidden)]
    pub fn try_operations(
        &self,
        departure: Departure<'_>,
        call: &OperationBatch,
    ) -> impl Future<Output = (Option<OperationBatchAnswer>, Judge<'_>)> {
        self.calls().try_operations(departure, call)
    }

    /// The region of a stored key and the store that leads it, if they are known without asking.
    #[doc(hidden)]
    #[inline]
    pub fn known_leader(&self, stored: &[u8]) -> Option<(StoreId, Rc<Entry>)> {
        self.router().known_leader(stored)
    }
}

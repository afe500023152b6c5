//! Finds a connection to the core of a store: an open one, a new one, or one through a tunnel.

use super::pool::ExpectedStore;
use super::{Router, StoreList};
use futures_util::FutureExt as _;
use pinion_capnp::dial::connect_any;
use pinion_capnp::{Client as Connection, ClientError};
use pinion_runtime::compiled_once;
use pinion_types::{CoreId, RegionId, StoreId};
use std::net::SocketAddr;

impl Router {
    /// A connection for a region of a store, to the right core where that is known.
    pub(crate) async fn connection(
        &self,
        store: StoreId,
        region: RegionId,
    ) -> Result<(SocketAddr, Connection), ClientError> {
        self.inner.silent_stores.check(store)?;
        self.pool.follow_routes(&self.inner.dialer);
        let address = self.inner.stores.borrow().first_address(store, region);
        match address.and_then(|address| Some((address, self.pool.ready(store, address)?))) {
            Some(open) => Ok(open),
            // This future is large, and would be part of every call's.
            None => self.open_connection(store, region).await,
        }
    }

    /// The same, if it is open.
    pub(crate) fn ready_connection(&self, store: StoreId, region: RegionId) -> Option<Connection> {
        self.pool.ready(store, self.inner.stores.borrow().first_address(store, region)?)
    }

    #[compiled_once(?Send)]
    async fn open_connection(
        &self,
        store: StoreId,
        region: RegionId,
    ) -> Result<(SocketAddr, Connection), ClientError> {
        self.connect_to_core(store, |stores| stores.core_of(store, region)).await
    }

    /// A connection to the core of a store that `choose` names.
    pub(crate) async fn connect_to_core(
        &self,
        store: StoreId,
        choose: impl FnOnce(&StoreList) -> CoreId,
    ) -> Result<(SocketAddr, Connection), ClientError> {
        self.inner.silent_stores.check(store)?;
        self.pool.follow_routes(&self.inner.dialer);
        let core = choose(&self.inner.stores.borrow());
        let mut last = ClientError::Closed(format!("no address of store {store} is known"));
        let (mut ways, mut endpoints) = (Vec::new(), None);
        // The list of stores is read again only if it has no address for the core.
        for is_repeated in [false, true] {
            if is_repeated {
                self.learn_stores().await;
            }
            endpoints = self.inner.stores.borrow().endpoints(store);
            let has_way = !self.inner.stores.borrow().ways(store, core).is_empty();
            if let Some(endpoints) = &endpoints
                && let Err(error) = endpoints.refresh_beside(has_way).await
            {
                last = error;
            }
            ways = self.inner.stores.borrow().ways(store, core);
            if !ways.is_empty() {
                break;
            }
        }
        let expected = ExpectedStore { cluster: self.inner.id, store };
        let connect = |address| self.pool.get(address, expected, &self.inner.dialer).boxed_local();
        for way in &ways {
            match connect_any(way, connect).await {
                Ok((address, connection)) => {
                    endpoints.inspect(|endpoints| endpoints.prefer(address));
                    return Ok((address, connection));
                }
                Err(error) => last = error,
            }
        }
        // No address has answered. Another store may still reach this one.
        let Some(&address) = ways.first().and_then(|way| way.first()) else { return Err(last) };
        let connection = Box::pin(self.connect_by_tunnel(store)).await.ok_or(last)?;
        self.pool.put(store, address, connection.clone());
        Ok((address, connection))
    }

    /// A connection to any core of a store.
    #[compiled_once(?Send)]
    pub(crate) async fn store_connection(&self, store: StoreId) -> Result<Connection, ClientError> {
        self.connection(store, RegionId(0)).await.map(|(_, connection)| connection)
    }

    /// An open connection to any of a core's addresses.
    pub(crate) fn ready_connection_to_core(
        &self,
        store: StoreId,
        core: CoreId,
    ) -> Option<(SocketAddr, Connection)> {
        let addresses = self.inner.stores.borrow().addresses(store, core);
        addresses.into_iter().find_map(|address| Some((address, self.pool.ready(store, address)?)))
    }

    /// Lets go of a connection. The next call makes a new one.
    pub(crate) fn forget_connection(&self, store: StoreId, address: SocketAddr) {
        self.pool.forget(store, address);
    }

    /// Sends no further call on a connection that has left one without an answer.
    pub(crate) fn doubt_connection(&self, store: StoreId, address: SocketAddr) {
        self.pool.doubt(store, address, &self.inner.dialer);
    }

    pub(crate) fn has_open_connection(&self) -> bool {
        self.pool.has_open_connection()
    }
}

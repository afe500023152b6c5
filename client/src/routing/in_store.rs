//! A client that runs on a core of a store.
//!
//! It has one connection to each other store, to the core of its own number. It reaches its own
//! store through its own core, without a socket. The core at the other end passes calls on. The
//! store opens these connections, because it knows by which route it reaches each other store.

use super::pool::{STEP_MAX, dial};
use super::{Dialer, Router, Seeds};
use crate::{Credentials, Error, Options};
use futures_util::future::LocalBoxFuture;
use pinion_capnp::{Client as Connection, ClientError, tunnel};
use pinion_types::{CoreId, StoreId};
use std::cell::{Cell, OnceCell};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;

/// Stands for the address of a store to which the client's home connects. Nothing listens on
/// port 0.
pub(super) const OWN_CORE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// Connects to a store.
pub(crate) type Open = dyn Fn(StoreId) -> LocalBoxFuture<'static, Result<Connection, ClientError>>;

/// Where the client runs, and how it connects to that core.
#[derive(Clone)]
pub(crate) struct Home {
    pub(super) location: (StoreId, CoreId),
    pub(super) open: Rc<Open>,
    /// Grows when the route to another store changes. If it is set, `open` connects to all stores.
    pub(super) routes: Option<Rc<Cell<u64>>>,
}

impl Home {
    pub(crate) fn new(
        location: (StoreId, CoreId),
        open: Rc<Open>,
        routes: Option<Rc<Cell<u64>>>,
    ) -> Self {
        Self { location, open, routes }
    }

    /// Whether [`Self::open`] connects to this store.
    pub(super) fn opens(&self, store: StoreId) -> bool {
        self.routes.is_some() || store == self.location.0
    }
}

/// Which stores the client's home knows to be silent. Their connections may still be open, and a
/// write that is sent there would end with an unknown outcome.
#[derive(Default)]
pub(crate) struct SilentStores {
    is_silent: OnceCell<Box<dyn Fn(StoreId) -> bool>>,
    is_cut_off: OnceCell<Box<dyn Fn() -> bool>>,
}

impl SilentStores {
    pub(crate) fn check(&self, store: StoreId) -> Result<(), ClientError> {
        if self.is_silent.get().is_some_and(|is_silent| is_silent(store)) {
            return Err(ClientError::Closed(format!("store {store} does not answer")));
        }
        Ok(())
    }
}

impl Router {
    /// Connects from a core of a store, through its `home`.
    pub(crate) async fn connect_within(
        home: Home,
        options: &Options,
        credentials: Credentials,
    ) -> Result<Self, Error> {
        let dialer = Dialer { credentials, home: Some(home), ..Dialer::default() };
        Self::connect_to_first(&[OWN_CORE], Seeds::new([OWN_CORE]), options, dialer).await
    }

    pub(crate) fn avoid_stores(&self, is_silent: Box<dyn Fn(StoreId) -> bool>) {
        self.inner.silent_stores.is_silent.get_or_init(|| is_silent);
    }

    pub(crate) fn give_up_while(&self, is_cut_off: Box<dyn Fn() -> bool>) {
        self.inner.silent_stores.is_cut_off.get_or_init(|| is_cut_off);
    }

    /// The core on which the client runs, if any. Only a layer's `route.rs` asks.
    pub(crate) fn own_core(&self) -> Option<(StoreId, CoreId)> {
        self.inner.dialer.home.as_ref().map(|home| home.location)
    }

    /// Whether so many stores are silent that the callers should use another store.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.inner.silent_stores.is_cut_off.get().is_some_and(|is_cut_off| is_cut_off())
    }

    /// Connects to a store through another one. Only a client does so that runs in a store, and
    /// does not have that store's routes.
    pub(super) async fn connect_by_tunnel(&self, store: StoreId) -> Option<Connection> {
        let dialer = &self.inner.dialer;
        let home = dialer.home.as_ref().filter(|home| !home.opens(store))?;
        let others = self.inner.stores.borrow().stores();
        for other in others.into_iter().filter(|other| *other != store && !home.opens(*other)) {
            let Some((address, helper)) = self.ready_connection_to_core(other, CoreId(0)) else {
                continue;
            };
            let helper = helper.with_timeout(STEP_MAX);
            let Some(credentials) = tunnel::through(&helper, store, &dialer.credentials).await
            else {
                continue;
            };
            let through = Dialer { credentials, ..dialer.clone() };
            if let Ok((connection, info)) = dial(address, None, STEP_MAX, &through).await
                && (info.cluster, info.store) == (self.id(), store)
            {
                return Some(connection);
            }
        }
        None
    }
}

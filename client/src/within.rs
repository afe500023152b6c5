//! A client that runs on a core of a store.
//!
//! It has one connection to each other store, to the core of its own number. It reaches its own
//! store through its own core, without a socket. The core at the other end passes calls on.

use crate::cluster::Cluster;
use crate::pool::Dialer;
use crate::{Error, Options};
use futures_util::future::LocalBoxFuture;
use pinion_capnp::{Client as Connection, ClientError};
use pinion_security::Credentials;
use pinion_types::{CoreId, StoreId};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;

/// Stands for the client's own core where an address is needed. Nothing listens on port 0.
pub(crate) const OWN_CORE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

type Open = dyn Fn() -> LocalBoxFuture<'static, Result<Connection, ClientError>>;

/// Where the client runs, and how it connects to that core.
#[derive(Clone)]
pub(crate) struct Home {
    pub(crate) place: (StoreId, CoreId),
    pub(crate) open: Rc<Open>,
}

impl Cluster {
    /// Connects from a core of one of the cluster's stores. `open` connects to that core.
    #[doc(hidden)]
    pub fn within(
        place: (StoreId, CoreId),
        open: Rc<Open>,
        credentials: Credentials,
    ) -> LocalBoxFuture<'static, Result<Self, Error>> {
        let dialer = Dialer { credentials, home: Some(Home { place, open }), ..Dialer::default() };
        Box::pin(Self::connect_to_first(&[OWN_CORE], Options::default(), dialer))
    }
}

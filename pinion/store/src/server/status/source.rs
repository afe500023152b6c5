//! Lets a part of the process be a client of the store's cluster.

use crate::config::Config;
use crate::view::Keys;
use anyhow::{Context as _, Result};
use futures_util::FutureExt as _;
use pinion_capnp::Client as Connection;
use pinion_client::{ClientError, Cluster};
use pinion_runtime::time::timeout;
use pinion_security::Gate;
use pinion_types::{CoreId, StoreId};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// How long the own store may take to accept a connection, or to answer.
pub(super) const CONNECT_MAX: Duration = Duration::from_secs(1);

/// The name of this client in the list of connections.
const NAME: &str = "status port";

/// The store, as the threads beside its cores know it.
#[derive(Clone)]
pub(in crate::server) struct Source {
    /// The store and where its core 0 listens, once it serves.
    pub(in crate::server) store: Arc<OnceLock<(StoreId, SocketAddr)>>,
    /// Whether the cluster has yet to get the labels from the store's settings.
    pub(in crate::server) lacks_labels: Arc<AtomicBool>,
    pub(super) keys: Keys,
    pub(super) gate: Gate,
}

impl Source {
    pub(in crate::server) fn new(config: &Config, gate: Gate) -> Self {
        let keys = if config.status_keys { Keys::Shown } else { Keys::Hidden };
        let lacks_labels = Arc::new(AtomicBool::new(!config.labels.is_empty()));
        Self { store: Arc::default(), lacks_labels, keys, gate }
    }

    /// Returns the store's id, and a client with the store's rights.
    pub(in crate::server) async fn connect(&self) -> Result<(StoreId, Cluster)> {
        // The store may not reach its advertised address. Linux takes a wildcard for this machine.
        let &(store, address) = self.store.get().context("starting")?;
        let credentials = self.gate.credentials().clone().routing().with_name(NAME);
        let own = credentials.clone();
        let open = Rc::new(move |_| {
            let credentials = own.clone();
            let connecting = async move {
                let connection = Connection::connect_with(address, &credentials).await?;
                connection.describe_from(store, NAME, false).map(|()| connection)
            };
            let late = || Err(ClientError::TimedOut(CONNECT_MAX));
            timeout(CONNECT_MAX, connecting).map(move |it| it.unwrap_or_else(late)).boxed_local()
        });
        let cluster = Cluster::within((store, CoreId(0)), open, None, credentials).await?;
        Ok((store, cluster.with_timeout(CONNECT_MAX)))
    }
}

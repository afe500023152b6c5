//! What the modes that talk to a running store have in common.

use crate::cli::raw::{ClusterId, ConnectArguments};
use crate::cli::security::IdentityArguments;
use anyhow::Context as _;
use pinion_client::{Cluster, Options};
use pinion_runtime::machine;
use pinion_security::{Credentials, Secret};
use std::future::Future;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::time::Duration;

/// Runs a client's future on this thread.
pub(crate) fn block_on<T: 'static>(
    future: impl Future<Output = anyhow::Result<T>> + 'static,
) -> anyhow::Result<T> {
    machine::block_on(future).context("cannot start the client")?
}

/// Connects to the cluster of the stores at these addresses, if it is the one that is asked for.
/// Calls take so long at most.
pub(crate) async fn connect(
    stores: &str,
    cluster: ClusterId,
    identity: &IdentityArguments,
    timeout: Option<Duration>,
) -> anyhow::Result<Cluster> {
    let default = Options::default();
    let options = Options {
        cluster: cluster.id,
        call_timeout: timeout.unwrap_or(default.call_timeout),
        admin_timeout: timeout.unwrap_or(default.admin_timeout),
        ..default
    };
    let (mut addresses, mut failed) = (Vec::new(), None);
    for store in stores.split(',') {
        match resolve(store.trim()) {
            Ok(found) => addresses.extend(found),
            Err(error) => failed = Some(error),
        }
    }
    match failed {
        Some(error) if addresses.is_empty() => Err(error),
        _ => Ok(Cluster::connect_with(&addresses, options, identity.credentials()?).await?),
    }
}

impl IdentityArguments {
    /// Reads the certificates and the token.
    pub(crate) fn credentials(&self) -> anyhow::Result<Credentials> {
        if self.is_unused {
            return Ok(Credentials::default());
        }
        let token = std::env::var("PINION_TOKEN").ok().filter(|token| !token.is_empty());
        let Some(folder) = &self.certs else {
            let why = "PINION_TOKEN is sent only over TLS: give a folder with ca.crt as --certs";
            anyhow::ensure!(token.is_none(), why);
            return Ok(Credentials::default());
        };
        let credentials = Credentials::open(folder)?;
        Ok(match token {
            Some(token) => credentials.with_token(Secret::new(&token)),
            None => credentials,
        })
    }
}

impl ConnectArguments {
    /// Connects as the arguments say.
    pub(crate) async fn open(&self) -> anyhow::Result<Cluster> {
        connect(&self.connect, self.cluster, &self.identity, Some(self.timeout)).await
    }
}

/// All addresses of a name with a port. A store may listen on only one of them.
pub(crate) fn resolve(name: &str) -> anyhow::Result<impl Iterator<Item = SocketAddr>> {
    name.to_socket_addrs().with_context(|| format!("`{name}` is no address (HOST:PORT)"))
}

//! Opens connections to the other stores: to any address of their names, and through a
//! [tunnel](super::tunnels) if the probes have found no direct route. Links, the store's own
//! client and administrative calls all connect here, so none of them needs to know of a cut link.

use super::Transport;
use super::tunnels::Tunnel;
use pinion_capnp::dial::{Connecting, connect_any};
use pinion_capnp::tunnel::Preamble;
use pinion_capnp::{Client, ClientError, LinkHello, StoreInfo, admin};
use pinion_capnp_server::link::LinkClient;
use pinion_runtime::compiled_once;
use pinion_runtime::time::timeout;
use pinion_security::Credentials;
use pinion_types::{CoreId, Refusal, StoreId};
use std::net::SocketAddr;
use std::time::Duration;

/// How long another store may take to answer.
pub(crate) const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// How long each round trip of connecting may take.
const STEP_MAX: Duration = Duration::from_secs(1);

/// Opens connections to one other store.
pub(crate) struct Dialer<'a> {
    transport: &'a Transport,
    store: StoreId,
    tunnel: Option<Tunnel>,
}

impl<'a> Dialer<'a> {
    /// Uses the current route.
    pub(crate) fn new(transport: &'a Transport, store: StoreId) -> Self {
        Self { transport, store, tunnel: transport.reachability.tunnel_to(store) }
    }

    /// Tries a tunnel.
    pub(super) fn through(transport: &'a Transport, store: StoreId, tunnel: Tunnel) -> Self {
        Self { transport, store, tunnel: Some(tunnel) }
    }

    /// Uses no tunnel.
    pub(crate) fn direct(transport: &'a Transport, store: StoreId) -> Self {
        Self { transport, store, tunnel: None }
    }

    /// A client of the store's core 0, whose calls have a limit on their time.
    pub(crate) async fn admin(&self) -> Result<Client, ClientError> {
        Ok(self.client(CoreId(0)).await?.0.with_timeout(ASK_TIMEOUT))
    }

    /// Connects to a core of the store, and to no other store that listens there by now.
    #[compiled_once(?Send)]
    pub(crate) async fn client(&self, core: CoreId) -> Result<(Client, StoreInfo), ClientError> {
        let expected = (self.transport.cluster(), self.store);
        let own = self.transport.store();
        self.open(core, |address, credentials| {
            Box::pin(async move {
                let client = Client::connect_with(address, &credentials).await?;
                client.describe_from(own, "", false)?;
                let info = credentials.step(1, client.ask(&admin::Info)).await??;
                if (info.cluster, info.store) != expected {
                    let StoreInfo { store, cluster, .. } = info;
                    let text = format!("store {store} of cluster {cluster:016x} listens there");
                    return Err(Refusal::invalid(text).into());
                }
                client.check_is_store(info.store).map(|()| (client, info))
            })
        })
        .await
    }

    /// Opens a connection of a link.
    pub(super) async fn link(&self, hello: &LinkHello) -> Result<LinkClient, ClientError> {
        let opening = self.open(hello.from_core, |address, credentials| {
            Box::pin(async move {
                let connecting = LinkClient::connect_with(address, hello, &credentials);
                let late = || Err(ClientError::TimedOut(2 * ASK_TIMEOUT));
                timeout(2 * ASK_TIMEOUT, connecting).await.unwrap_or_else(late)
            })
        });
        let link = opening.await?;
        let shared = timeout(ASK_TIMEOUT, self.transport.share_formats(self.store, &link)).await;
        shared.unwrap_or(Err(ClientError::TimedOut(ASK_TIMEOUT))).map(|()| link)
    }

    /// Lets `connect` try the addresses of a core, modulo the store's cores.
    pub(crate) async fn open<'c, T: 'c>(
        &self,
        core: CoreId,
        connect: impl Fn(SocketAddr, Credentials) -> Connecting<'c, T>,
    ) -> Result<T, ClientError> {
        let mut credentials = self.transport.credentials.clone().with_step_max(STEP_MAX);
        let mut next = self.store;
        if let Some(Tunnel { through, ticket }) = self.tunnel {
            let preamble = Preamble { ticket, store: self.store, core };
            (credentials, next) = (credentials.with_preamble(&preamble.encode()), through);
        }
        let stores = &self.transport.stores;
        let endpoints = stores.endpoints(next).filter(|it| !it.names().is_empty());
        let unknown = || ClientError::Closed(format!("no address of store {next} is known"));
        let endpoints = endpoints.ok_or_else(unknown)?;
        endpoints.refresh().await?;
        let index = usize::from(core.0) % endpoints.names().len();
        let own = endpoints.known(index);
        let mut addresses = own.clone();
        // A firewall may let only the first port through. Every core passes calls on.
        if index > 0 && stores.is_unanswered(next) {
            addresses.extend(endpoints.known(0));
        }
        let connect = |address| connect(address, credentials.clone());
        let connected = connect_any(&addresses, connect).await;
        // A store whose key was revoked while it was away learns of that only here.
        if let Err(ClientError::Denied(why)) = &connected {
            credentials.note_refusal(why);
        }
        let (address, connection) = connected?;
        endpoints.prefer(address);
        if index > 0 && own.contains(&address) {
            stores.note_answered(next);
        }
        Ok(connection)
    }
}

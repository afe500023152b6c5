//! Connects to a store by its address, when its id is not known.

use super::ASK_TIMEOUT;
use pinion_capnp::dial::connect_named;
use pinion_capnp::{Client, ClientError, StoreInfo, admin};
use pinion_security::Credentials;
use std::net::SocketAddr;

/// Connects to the store that listens at any address of a name, and asks who it is.
pub(crate) async fn meet(
    name: &str,
    credentials: &Credentials,
) -> Result<(SocketAddr, Client, StoreInfo), ClientError> {
    let met = connect_named(name, |address| {
        Box::pin(async move {
            let client = connect(address, credentials).await?;
            let info = client.ask(&admin::Info).await?;
            client.check_is_store(info.store).map(|()| (client, info))
        })
    });
    met.await.map(|(address, (client, info))| (address, client, info))
}

/// Connects to a store that may be down.
pub(crate) async fn connect(
    address: SocketAddr,
    credentials: &Credentials,
) -> Result<Client, ClientError> {
    let credentials = credentials.clone().with_step_max(ASK_TIMEOUT);
    Ok(Client::connect_with(address, &credentials).await?.with_timeout(ASK_TIMEOUT))
}

/// Whether an address means every address of its host. Nobody else can connect to such an address.
pub(crate) fn is_any(address: &str) -> bool {
    address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_unspecified())
}

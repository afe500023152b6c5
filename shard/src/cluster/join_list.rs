//! The list of stores given with `--join`. A new store finds its cluster there. A member uses it to
//! find the other stores if all of them have moved while it was down.
//!
//! The list is the same on every store, so it also contains the store's own address.

use crate::cluster::store_list::{ASK_TIMEOUT, connect};
use crate::core::Shard;
use futures_util::future::join_all;
use pinion_capnp::{ClientError, StoreInfo, admin};
use pinion_runtime::net::{resolve, resolve_all};
use pinion_runtime::time::timeout;
use pinion_security::Credentials;
use std::net::SocketAddr;

/// A store that has answered.
pub(crate) struct Listed {
    /// Its address as it is in the list.
    pub(crate) name: String,
    pub(crate) address: SocketAddr,
    pub(crate) info: StoreInfo,
}

/// The answers of all stores in a list.
pub(crate) struct Answers {
    pub(crate) stores: Vec<Listed>,
    /// How many of the addresses are the asking store's own.
    pub(crate) own: usize,
    /// The error of the last store that did not answer.
    pub(crate) error: Option<ClientError>,
}

/// Asks all stores of a list at the same time who they are. `own` are the addresses of the asking
/// store.
pub(crate) async fn ask_all(
    names: &[String],
    own: &[String],
    credentials: &Credentials,
) -> Answers {
    let own_addresses = resolve_all(own).await.unwrap_or_default();
    let asked = names.iter().map(async |name| {
        if own.contains(name) {
            return Ok(None);
        }
        let answer = timeout(ASK_TIMEOUT, ask(name, &own_addresses, credentials)).await;
        answer.unwrap_or(Err(ClientError::TimedOut(ASK_TIMEOUT)))
    });
    let mut answers = Answers { stores: Vec::new(), own: 0, error: None };
    for answer in join_all(asked).await {
        match answer {
            Ok(Some(store)) => answers.stores.push(store),
            Ok(None) => answers.own += 1,
            Err(error) => answers.error = Some(error),
        }
    }
    answers
}

/// Asks the store at this address who it is. `None` if it is the asking store itself.
async fn ask(
    name: &str,
    own: &[SocketAddr],
    credentials: &Credentials,
) -> Result<Option<Listed>, ClientError> {
    let unknown = |error: std::io::Error| ClientError::Io(format!("{name}: {error}"));
    let addresses = resolve(name).await.map_err(unknown)?;
    if addresses.iter().any(|address| own.contains(address)) {
        return Ok(None);
    }
    let mut last = ClientError::Io(format!("{name} has no address"));
    for address in addresses {
        let asked = async {
            let client = connect(address, credentials).await?;
            let info = client.ask(&admin::Info).await?;
            client.check_is_store(info.store).map(|()| info)
        };
        match asked.await {
            Ok(info) => return Ok(Some(Listed { name: name.to_owned(), address, info })),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Whether an address means every address of its host. Nobody else can connect to such an address.
pub(crate) fn is_any(address: &str) -> bool {
    address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_unspecified())
}

impl Shard {
    /// Sets the list in which this store looks for the others if it cannot reach them.
    pub(crate) fn set_join_list(&self, names: &[String]) {
        *self.0.links.join_list.borrow_mut() = names.to_vec();
    }

    /// Looks for the other stores at the addresses given with `--join`. They may all have moved
    /// while this store was down. The stores that it finds learn its own address from its links.
    pub(crate) async fn look_for_moved_stores(&self) {
        let names = self.0.links.join_list.borrow().clone();
        if names.is_empty() {
            return;
        }
        let (own, credentials) = (self.own_addresses(), self.0.security.credentials());
        for Listed { name, info, .. } in ask_all(&names, &own, &credentials).await.stores {
            if info.cluster == self.cluster() {
                self.hear_store(info.store, &info.addresses);
            } else {
                log::warn!(
                    "{name}, which --join names, belongs to cluster {:016x}, and this store to \
                     cluster {:016x}",
                    info.cluster,
                    self.cluster()
                );
            }
        }
    }
}

//! The list of stores given with `--join`. A new store finds its cluster there. A member uses it to
//! find the other stores if all of them have moved while it was down.
//!
//! The list is the same on every store, so it also contains the store's own address.

use crate::cluster::ClusterState;
use crate::error::ShardError;
use crate::transport::meet;
use pinion_capnp::dial::Endpoints;
use pinion_capnp::{ClientError, StoreInfo, admin};
use pinion_runtime::cold::join_all;
use pinion_security::Credentials;
use std::net::{Ipv6Addr, SocketAddr};

/// A store that has answered.
pub(crate) struct ListedStore {
    /// Its address as it is in the list.
    pub(crate) name: String,
    pub(crate) address: SocketAddr,
    pub(crate) info: StoreInfo,
}

/// The answers of all stores in a list.
pub(crate) struct JoinAnswers {
    pub(crate) stores: Vec<ListedStore>,
    /// How many of the addresses are the asking store's own.
    pub(crate) own: usize,
    /// Why a store did not answer.
    pub(crate) error: Option<ClientError>,
}

/// Asks all stores of a list at the same time who they are. `own` are the addresses of the asking
/// store.
pub(crate) async fn ask_all(
    names: &[String],
    own: &[String],
    credentials: &Credentials,
) -> JoinAnswers {
    let own_addresses = addresses_of(own).await;
    let asked = names.iter().map(async |name| {
        if own.contains(name) {
            return Ok(None);
        }
        ask(name, &own_addresses, credentials).await
    });
    let mut answers = JoinAnswers { stores: Vec::new(), own: 0, error: None };
    for answer in join_all(asked).await {
        match answer {
            Ok(Some(store)) => answers.stores.push(store),
            Ok(None) => answers.own += 1,
            // An answer says more than a store that is not there yet.
            Err(_)
                if matches!(answers.error, Some(ClientError::Denied(_) | ClientError::Tls(_))) => {}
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
) -> Result<Option<ListedStore>, ClientError> {
    // A name may stand for all stores, this one included.
    let (ours, others): (Vec<_>, Vec<_>) =
        addresses_of(&[name.to_owned()]).await.into_iter().partition(|it| own.contains(it));
    if !ours.is_empty() && others.iter().all(|address| address.ip() == Ipv6Addr::LOCALHOST) {
        return Ok(None);
    }
    let (address, _, info) = meet(name, credentials).await?;
    Ok(Some(ListedStore { name: name.to_owned(), address, info }))
}

/// All addresses of these names. None if one of them cannot be looked up.
async fn addresses_of(names: &[String]) -> Vec<SocketAddr> {
    let endpoints = Endpoints::new(names);
    drop(endpoints.refresh().await);
    (0..names.len()).flat_map(|core| endpoints.known(core)).collect()
}

impl ClusterState {
    /// Fails if the list leads only to another cluster, which a member cannot join any more. `own`
    /// are the addresses of this store's cores.
    ///
    /// It accepts the list of a cluster that has lost stores or addresses to another one.
    pub(crate) async fn check_join_list(&self, own: &[String]) -> Result<(), ShardError> {
        let names = self.core.transport().stores().join_list();
        let credentials = self.core.credentials();
        let answers = ask_all(&names, own, &credentials).await;
        let records = self.core.transport().stores().records();
        let is_common_list = answers.own > 0 && !records.is_empty();
        let is_ours = |ListedStore { info, .. }: &ListedStore| {
            info.cluster == self.core.cluster_id()
                || records.iter().any(|record| record.addresses == info.addresses)
        };
        if is_common_list || answers.stores.iter().any(is_ours) {
            return Ok(());
        }
        let Some(ListedStore { name, info, .. }) = answers.stores.first() else { return Ok(()) };
        // The stores that `recover` has given up keep the old cluster id, and still list this one.
        let Ok((_, client, _)) = meet(name, &credentials).await else { return Ok(()) };
        let Ok(theirs) = client.ask(&admin::Stores).await else { return Ok(()) };
        if theirs.iter().any(|it| it.id == self.core.store() && it.addresses.first() == own.first())
        {
            return Ok(());
        }
        Err(ShardError::Identity(format!(
            "--join names {name} of cluster {:016x}, but this store belongs to cluster {:016x}; \
             start it without that address, or give a new store an empty directory and --join",
            info.cluster,
            self.core.cluster_id()
        )))
    }

    /// Looks for the other stores at the addresses given with `--join`. They may all have moved
    /// while this store was down. The stores that it finds learn its own address from its links.
    pub(crate) async fn look_for_moved_stores(&self) {
        let names = self.core.transport().stores().join_list();
        if names.is_empty() {
            return;
        }
        let (own, credentials) =
            (self.core.transport().stores().own_addresses(), self.core.credentials());
        for ListedStore { name, info, .. } in ask_all(&names, &own, &credentials).await.stores {
            if info.cluster == self.core.cluster_id() {
                self.core.transport().hear_store(info.store, &info.addresses);
            } else {
                log::warn!(
                    "{name}, which --join names, belongs to cluster {:016x}, and this store to \
                     cluster {:016x}",
                    info.cluster,
                    self.core.cluster_id()
                );
            }
        }
    }
}

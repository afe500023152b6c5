//! The list of stores: applying its records, joining it, and finding a twin of this store.

use crate::cluster::ClusterState;
use crate::error::ShardError;
use crate::transport::{Dialer, connect, meet};
use futures_util::future::LocalBoxFuture;
use pinion_capnp::{ClientError, JoinRequest, Joined, admin, tunnel};
use pinion_runtime::time::timeout;
use pinion_security::Credentials;
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::{Refusal, StoreRecord};
use std::net::SocketAddr;
use std::time::Duration;

/// How long a start waits for each of the two answers that would show that this store already runs
/// elsewhere. If stores start at the same time, they wait for each other in vain.
const CHECK_MAX: Duration = Duration::from_millis(300);
/// How long a store that knows no other waits for those of `--join`. It may have been founded by
/// mistake.
const LONE_CHECK_MAX: Duration = Duration::from_secs(1);

impl ClusterState {
    /// Applies records of stores from the cluster metadata, on every core.
    pub(crate) fn learn_stores(&self, records: &[StoreRecord]) {
        if self.learn_stores_here(records) {
            let records = records.to_vec();
            self.core
                .tell_others(move |cluster: &ClusterState| _ = cluster.learn_stores_here(&records));
        }
    }

    /// The same on this core only. Returns whether any record was new.
    pub(crate) fn learn_stores_here(&self, records: &[StoreRecord]) -> bool {
        self.core.transport().learn_stores(records, || self.core.fail(&self.removed()))
    }

    /// Why this store does not serve after it was removed.
    pub(crate) fn removed(&self) -> ShardError {
        ShardError::Removed { store: self.core.store(), cluster: self.core.cluster_id() }
    }

    /// Fails if this store must not run: because it was removed from the cluster, or because
    /// another process already runs as this store. One of the two then uses a copy of the other's
    /// directory, and neither knows what the other promises. Must be called before anything is
    /// sent. `own` are the addresses of this store's cores.
    ///
    /// # Errors
    /// If the other stores say that it was removed, or if the store answers at another address that
    /// they know, or if `--join` names another cluster. If no store can be reached, nothing can be
    /// checked.
    pub(crate) fn check_is_the_only_one<'a>(
        &'a self,
        own: &'a [String],
    ) -> LocalBoxFuture<'a, Result<(), ShardError>> {
        Box::pin(async move {
            // The first calls should not meet a time that is in doubt.
            let settled = timeout(CHECK_MAX, self.core.transport().settle_time());
            let is_alone = self.core.transport().stores().is_alone();
            let patience = if is_alone { LONE_CHECK_MAX } else { CHECK_MAX };
            let listed = timeout(patience, Box::pin(self.check_join_list(own)));
            let (twin, listed, _) =
                futures_util::future::join3(self.look_for_twin(own), listed, settled).await;
            twin.and(listed.unwrap_or(Ok(())))
        })
    }

    async fn look_for_twin(&self, own: &[String]) -> Result<(), ShardError> {
        let ask = async |store| {
            Dialer::direct(self.core.transport(), store).admin().await?.ask(&admin::Stores).await
        };
        let asked: Vec<_> = self
            .core
            .transport()
            .stores()
            .others()
            .into_iter()
            .map(|it| Box::pin(ask(it)))
            .collect();
        if asked.is_empty() {
            return Ok(());
        }
        let answer = timeout(CHECK_MAX, futures_util::future::select_ok(asked)).await;
        let records = answer.and_then(Result::ok).map_or_default(|(records, _)| records);
        let newest = records.into_iter().find(|record| record.id == self.core.store());
        if newest.as_ref().is_some_and(|record| record.is_removed) {
            return Err(self.removed());
        }
        let Some(elsewhere) = newest.and_then(|record| record.addresses.into_iter().next()) else {
            return Ok(());
        };
        if own.contains(&elsewhere) {
            return Ok(());
        }
        match timeout(CHECK_MAX, meet(&elsewhere, &self.core.credentials())).await {
            Some(Ok((_, _, info)))
                if info.store == self.core.store() && info.cluster == self.core.cluster_id() =>
            {
                Err(ShardError::Identity(format!(
                    "store {} of this cluster runs already, at {elsewhere}: this directory is a \
                     copy of its; \
                     give a new store an empty directory and --join",
                    self.core.store()
                )))
            }
            _ => Ok(()),
        }
    }
}

/// Asks the stores of a cluster to let this one join, until the store that leads the system region
/// answers. The stores do not pass the call on: while nobody leads, each call would cause ever more
/// calls.
pub(crate) async fn ask_to_join(
    member: SocketAddr,
    request: &JoinRequest,
    credentials: &Credentials,
) -> Result<Joined, ClientError> {
    let client = connect(member, credentials).await?;
    let mut last = match client.ask(request).await {
        Err(ClientError::Refused(error)) if may_be_elsewhere(&error) => error,
        answer => return answer,
    };
    let mut stores = client.ask(&admin::Stores).await?;
    if let Refusal::NotLeader { leader: Some(leader), .. } = &last {
        stores.cold_sort_by_key(|record| (record.id != leader.store, record.id));
    }
    let helper = client;
    for (store, name) in stores.iter().filter_map(|it| Some((it.id, it.addresses.first()?))) {
        let client = match meet(name, credentials).await {
            Ok((address, ..)) if address == member => continue,
            Ok((_, client, _)) => client,
            Err(_) => {
                let Some(through) = tunnel::through(&helper, store, credentials).await else {
                    continue;
                };
                let Ok(client) = connect(member, &through).await else { continue };
                client
            }
        };
        match client.ask(request).await {
            Err(ClientError::Refused(error)) if may_be_elsewhere(&error) => last = error,
            Err(ClientError::Refused(error)) => return Err(error.into()),
            Err(_) => {}
            Ok(joined) => return Ok(joined),
        }
    }
    Err(last.into())
}

/// Whether another store may be able to answer the call.
fn may_be_elsewhere(error: &Refusal) -> bool {
    matches!(
        error,
        Refusal::NotLeader { .. }
            | Refusal::CutOff
            | Refusal::RegionNotFound(_)
            | Refusal::NoRegionForKey
    )
}

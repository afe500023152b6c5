//! Joining: a new store asks the stores of a cluster to take it in.

use crate::cluster::join_list::{self, JoinAnswers};
use crate::cluster::{known_addresses, store_list};
use crate::error::ShardError;
use crate::records::identity::Identity;
use pinion_capnp::{ClientError, JoinRequest, StoreRecord};
use pinion_engine::Opening;
use pinion_runtime::{Instant, now};
use pinion_security::Credentials;
use pinion_types::{Refusal, StoreId};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

/// The most attempts to find the cluster, and then to join it, of a store that does not wait.
const TRIES_MAX: usize = 10;
/// How long the store waits between two attempts to join.
const TRY_EVERY: Duration = Duration::from_millis(500);
/// How often a store that waits says so.
const TELL_EVERY: Duration = Duration::from_secs(10);

/// Where a store finds the others of its cluster.
#[derive(Clone, Debug, Default)]
pub struct Join {
    /// Stores of the cluster, each as `HOST:PORT`. This store itself may be among them. A store
    /// that belongs to no cluster joins theirs; one that does looks for the others there if they
    /// have moved. Empty: the store must belong to a cluster already.
    pub stores: Vec<String>,
    /// Where this store's cores listen, in their order, as the others reach them.
    pub addresses: Vec<String>,
}

impl Join {
    /// Asks the cluster to take this store in.
    ///
    /// The token under which the store asks is durable before it asks, and the answer before the
    /// store acts on it: after a crash at any moment the cluster has one store more, not two.
    pub(super) async fn enter(
        &self,
        opening: &Opening,
        kept: Option<Identity>,
        data_dir: &Path,
        credentials: &Credentials,
        waits: bool,
    ) -> Result<(Identity, Vec<StoreRecord>), ShardError> {
        if let Some(address) =
            self.addresses.iter().find(|address| crate::transport::is_any(address))
        {
            return Err(self.refused(format!(
                "the other stores can't reach this one at {address}: give --advertise HOST, the \
                 name or the IP address under which they do"
            )));
        }
        // If no cluster is found, nothing is written to the directory.
        let mut members = self.find_cluster(credentials, JoinAttempts::new(self, waits)).await?;
        let token = match kept {
            Some(kept) => kept.token,
            None => {
                let token = pinion_runtime::random_u64().max(1);
                let asking = Identity { cluster: 0, store: StoreId(0), token };
                opening.write_structure(&asking.encode()).await?;
                token
            }
        };
        let request = JoinRequest::new(token, self.addresses.clone());
        let mut tries = JoinAttempts::new(self, waits);
        let joined = loop {
            let member = members[tries.count % members.len()];
            match store_list::ask_to_join(member, &request, credentials).await {
                Ok(joined) => break joined,
                Err(ClientError::Refused(error)) if !may_pass(&error) => {
                    return Err(self.refused(error.to_string()));
                }
                Err(error @ ClientError::Denied(_)) if tries.count >= TRIES_MAX => {
                    return Err(self.refused(error.to_string()));
                }
                Err(error) => tries.pause(error.to_string()).await?,
            }
            if tries.count.is_multiple_of(TRIES_MAX) {
                // The stores may have moved, or others may have come.
                members = self.find_cluster(credentials, JoinAttempts::new(self, waits)).await?;
            }
        };
        let identity = Identity { cluster: joined.cluster, store: joined.store, token };
        known_addresses::write(data_dir, &joined.stores).await?;
        opening.write_structure(&identity.encode()).await?;
        Ok((identity, joined.stores))
    }

    /// Waits until stores of the list answer, and returns where they do.
    async fn find_cluster(
        &self,
        credentials: &Credentials,
        mut tries: JoinAttempts<'_>,
    ) -> Result<Vec<SocketAddr>, ShardError> {
        loop {
            let JoinAnswers { stores, own, error } =
                join_list::ask_all(&self.stores, &self.addresses, credentials).await;
            if let Some(first) = stores.first() {
                let other = stores.iter().find(|store| store.info.cluster != first.info.cluster);
                return match other {
                    None => Ok(stores.iter().map(|store| store.address).collect()),
                    Some(other) => Err(self.refused(format!(
                        "{} belongs to cluster {:016x}, and {} to cluster {:016x}",
                        first.name, first.info.cluster, other.name, other.info.cluster
                    ))),
                };
            }
            if own == self.stores.len() {
                return Err(self.refused(
                    "that is this store's own address. Name another store, or found a new \
                     cluster with `pinion init`"
                        .to_owned(),
                ));
            }
            if let Some(denied @ ClientError::Denied(_)) = &error {
                let advice = "A new store of a secure cluster needs --join-token, or a certificate";
                return Err(self.refused(format!("{denied}. {advice}")));
            }
            // Waiting does not repair certificates.
            tries.waits &= !matches!(error, Some(ClientError::Tls(_)));
            let error = error.map_or_default(|error| format!(": {error}"));
            tries.pause(format!("no store can be reached there{error}")).await?;
        }
    }

    fn refused(&self, what: String) -> ShardError {
        ShardError::Join { stores: self.stores.join(","), what }
    }
}

/// The attempts of a new store to find its cluster, or to join it.
struct JoinAttempts<'a> {
    join: &'a Join,
    /// Whether they have no bound.
    waits: bool,
    count: usize,
    told: Option<Instant>,
}

impl<'a> JoinAttempts<'a> {
    fn new(join: &'a Join, waits: bool) -> Self {
        Self { join, waits, count: 0, told: None }
    }

    /// Waits until the next attempt is due, or gives up.
    async fn pause(&mut self, why: String) -> Result<(), ShardError> {
        self.count += 1;
        if !self.waits && self.count >= TRIES_MAX {
            return Err(self.join.refused(why));
        }
        if self.told.is_none_or(|told| told.elapsed() >= TELL_EVERY) {
            self.told = Some(now());
            log::warn!("waiting to join the cluster at {}: {why}", self.join.stores.join(","));
        }
        pinion_runtime::sleep(TRY_EVERY).await;
        Ok(())
    }
}

/// Whether a member's refusal says no more than that the cluster is busy with itself.
fn may_pass(error: &Refusal) -> bool {
    matches!(
        error,
        Refusal::NotLeader { .. }
            | Refusal::CutOff
            | Refusal::RegionNotFound(_)
            | Refusal::NoRegionForKey
            | Refusal::ServerBusy { .. }
            | Refusal::StaleCommand
            | Refusal::Undetermined
            | Refusal::TimedOut
    )
}

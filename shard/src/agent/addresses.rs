//! A store announces its addresses to the leader of the system region, and learns those of the
//! other stores.

use crate::cluster::known_addresses;
use crate::cluster::link_calls::asked;
use crate::cluster::system_region::{ClusterCall, ClusterReply};
use crate::core::Shard;
use crate::transport::Dialer;
use pinion_capnp::{JoinRequest, StoreRecord, admin};
use pinion_types::{Refusal, StoreId};
use std::time::Duration;

/// How often the cluster metadata is checked.
const LOOK_EVERY: Duration = Duration::from_millis(500);

impl Shard {
    /// Keeps the addresses of the stores up to date. Runs on core 0.
    pub(crate) async fn keep_place_in_cluster(self) {
        let (mut announced, mut kept) = (false, Vec::new());
        loop {
            let addresses = self.0.transport.stores().own_addresses();
            if !announced && !addresses.is_empty() {
                let call = ClusterCall::Announce { store: self.0.store, addresses };
                announced = self.cluster_anywhere(call).await.is_ok();
            }
            let stores = self.cluster_anywhere(ClusterCall::Stores).await;
            if stores.is_err() {
                self.look_for_moved_stores().await;
            }
            if let Ok(ClusterReply::Stores(records)) = stores {
                self.learn_stores(&records);
            }
            self.keep_stores(&mut kept).await;
            pinion_runtime::pause(LOOK_EVERY).await;
        }
    }

    /// Saves the addresses of the other stores for the next start if they have changed.
    async fn keep_stores(&self, kept: &mut Vec<StoreRecord>) {
        let known = self.0.transport.stores().records();
        if known == *kept {
            return;
        }
        match known_addresses::write(&self.0.engine.options().data_dir, &known).await {
            Ok(()) => *kept = known,
            Err(error) => log::warn!("where the other stores listen is not kept: {error}"),
        }
    }

    /// Executes a cluster call here, or on the store that leads the system region.
    pub(crate) async fn cluster_anywhere(
        &self,
        call: ClusterCall,
    ) -> Result<ClusterReply, Refusal> {
        let refused = match self.cluster_call(call.clone()).await {
            Ok(reply) => return Ok(reply),
            Err(error) => error,
        };
        let asked = match &refused {
            Refusal::NotLeader { leader: Some(leader), .. } => vec![leader.store],
            Refusal::NotLeader { leader: None, .. }
            | Refusal::RegionNotFound(_)
            | Refusal::NoRegionForKey
            | Refusal::CutOff => self.0.transport.stores().others(),
            _ => return Err(refused),
        };
        let mut last = refused;
        for store in asked.into_iter().filter(|store| *store != self.0.store) {
            match self.ask_store(store, &call).await {
                Ok(reply) => return Ok(reply),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    async fn ask_store(&self, store: StoreId, call: &ClusterCall) -> Result<ClusterReply, Refusal> {
        let failed = |error| asked(store, error);
        let client = Dialer::new(&self.0.transport, store).admin().await.map_err(failed)?;
        match call {
            ClusterCall::AllocateIds(_)
            | ClusterCall::Timestamps(_)
            | ClusterCall::ReportClean(_)
            | ClusterCall::SetBarrier(_)
            | ClusterCall::Heartbeat(_)
            | ClusterCall::MarkBorders(_)
            | ClusterCall::Access(_)
            | ClusterCall::Spans
            | ClusterCall::AdoptFormats(_)
            | ClusterCall::HoldRegion(_) => self.ask_by_link(store, call).await,
            ClusterCall::Join { token, addresses, .. } => {
                let request = JoinRequest { token: *token, addresses: addresses.clone() };
                let joined = client.ask(&request).await.map_err(failed)?;
                Ok(ClusterReply::Joined(joined.store))
            }
            ClusterCall::Announce { store, addresses } => {
                client
                    .ask(&admin::Announce {
                        store: *store,
                        addresses: addresses.clone(),
                        leaves: addresses.is_empty(),
                    })
                    .await
                    .map_err(failed)?;
                Ok(ClusterReply::Announced)
            }
            ClusterCall::Stores => {
                client.ask(&admin::Stores).await.map(ClusterReply::Stores).map_err(failed)
            }
        }
    }
}

//! A store announces its addresses to the leader of the system region, and learns those of the
//! other stores.

use crate::agent::ClusterAgent;
use crate::cluster::known_addresses;
use crate::cluster::system_region::{ClusterCall, ClusterReply};
use pinion_capnp::StoreRecord;
use std::time::Duration;

/// How often the cluster metadata is checked.
const LOOK_EVERY: Duration = Duration::from_millis(500);

impl ClusterAgent {
    /// Keeps the addresses of the stores up to date. Runs on core 0.
    pub(crate) async fn maintain_membership(self) {
        let (mut announced, mut kept) = (false, Vec::new());
        loop {
            let addresses = self.core.transport().stores().own_addresses();
            if !announced && !addresses.is_empty() {
                let call = ClusterCall::Announce { store: self.core.store(), addresses };
                announced = self.cluster.cluster_anywhere(call).await.is_ok();
            }
            let stores = self.cluster.cluster_anywhere(ClusterCall::Stores).await;
            if stores.is_err() {
                self.cluster.look_for_moved_stores().await;
            }
            if let Ok(ClusterReply::Stores(records)) = stores {
                self.cluster.learn_stores(&records);
            }
            self.keep_stores(&mut kept).await;
            pinion_runtime::pause(LOOK_EVERY).await;
        }
    }

    /// Saves the addresses of the other stores for the next start if they have changed.
    async fn keep_stores(&self, kept: &mut Vec<StoreRecord>) {
        let known = self.core.transport().stores().records();
        if known == *kept {
            return;
        }
        match known_addresses::write(&self.core.engine().options().data_dir, &known).await {
            Ok(()) => *kept = known,
            Err(error) => log::warn!("where the other stores listen is not kept: {error}"),
        }
    }
}

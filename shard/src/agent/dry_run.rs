//! What a change of an administrator would do: it is checked as if it were made, and nothing
//! changes.

use crate::agent::ClusterAgent;
use crate::cluster::ClusterState;
use crate::core::mailbox::NoAnswer;
use pinion_capnp::admin::{ChangePeers, CheckChange, TransferLeader};
use pinion_types::Refusal;

impl ClusterAgent {
    /// Refuses a change that another call would refuse. About how many regions would move because
    /// of it.
    pub(crate) async fn check_change(&self, change: CheckChange) -> Result<u64, Refusal> {
        match change {
            CheckChange::Peers(ChangePeers { region, changes }) => {
                let check = async move |cluster: ClusterState| {
                    cluster.check_members(region, &changes).await.map(drop)
                };
                let checked = self.core.call(self.core.core_of(region), check).await;
                checked.map_err(NoAnswer::for_read)?.map(|()| 0)
            }
            CheckChange::Leader(TransferLeader { region, to }) => {
                let check =
                    async move |cluster: ClusterState| cluster.check_transfer(region, to).map(drop);
                let checked = self.core.call(self.core.core_of(region), check).await;
                checked.map_err(NoAnswer::for_read)?.map(|()| 0)
            }
            change => self.cluster.at_coordinator(async |it| it.check_change(change).await).await,
        }
    }
}

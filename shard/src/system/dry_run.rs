//! What a change of an administrator would do: it is checked as if it were made, and nothing
//! changes.

use crate::core::Shard;
use crate::core::mailbox::NoAnswer;
use crate::replica::Peer;
use pinion_capnp::admin::{ChangePeers, CheckChange, TransferLeader};
use pinion_scheduler::plan::Change;
use pinion_types::Refusal;
use std::rc::Rc;

impl Shard {
    /// Refuses a change that another call would refuse. About how many regions would move because
    /// of it.
    pub(crate) async fn check_change(&self, change: CheckChange) -> Result<u64, Refusal> {
        match change {
            CheckChange::Peers(ChangePeers { region, changes }) => {
                let check =
                    async move |shard: Self| shard.check_members(region, &changes).await.map(drop);
                let checked = self.call(self.core_of(region), check).await;
                checked.map_err(NoAnswer::for_read)?.map(|()| 0)
            }
            CheckChange::Leader(TransferLeader { region, to }) => {
                let check = async move |shard: Self| shard.check_transfer(region, to).map(drop);
                let checked = self.call(self.core_of(region), check).await;
                checked.map_err(NoAnswer::for_read)?.map(|()| 0)
            }
            change => {
                let check = async |shard: Self, peer| shard.check_here(&peer, change).await;
                self.at_system_leader(check).await
            }
        }
    }

    async fn check_here(&self, peer: &Rc<Peer>, change: CheckChange) -> Result<u64, Refusal> {
        let change = match change {
            CheckChange::Setting(change) => {
                let mut settings = self.read_settings(peer).await?.1;
                // A setting can always have its default again, if there is such a setting.
                let present = settings.get(&change.name).unwrap_or_default();
                let changed = settings.set(&change.name, change.value.unwrap_or(present));
                changed.map_err(|error| Refusal::invalid(error.to_string()))?;
                // No setting says where a region has to be.
                return Ok(0);
            }
            CheckChange::Rules(change) => Change::Rules(self.changed_rules(peer, change).await?.1),
            CheckChange::Labels(call) => {
                self.check_store(peer, call.store).await?;
                Change::Labels(call.store, call.labels)
            }
            CheckChange::Peers(_) | CheckChange::Leader(_) => {
                return Err(Refusal::Internal("the region's leader checks this".to_owned()));
            }
        };
        self.with_scheduler(peer, |present| present.view.regions_to_move(change))
    }
}

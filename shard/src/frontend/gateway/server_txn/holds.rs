//! Passes the holds of snapshots on to the leader of the system region. A gateway keeps nothing
//! for a hold, so its client may renew it at any store.

use super::SessionState;
use crate::cluster::system_region::{ClusterCall, ClusterReply};
use crate::coordinator::RETRY_AFTER;
use pinion_capnp::txn::{Held, HoldCall};
use pinion_client::{At, Cluster, Error, Refusal, Timestamp};

impl SessionState {
    pub(super) async fn hold(&self, cluster: &Cluster, mut call: HoldCall) -> Result<Held, Error> {
        if call.read_ts == Timestamp::ZERO {
            call.read_ts = cluster.snapshot(At::Now).await?.read_ts();
        }
        let reply = self.gateway.cluster.ask_system_region(ClusterCall::HoldSnapshot(call)).await;
        match reply.and_then(ClusterReply::snapshot) {
            Ok(held) => held.map_err(Error::Txn),
            Err(refusal @ (Refusal::InvalidArgument(_) | Refusal::DiskFull)) => Err(refusal.into()),
            Err(_) if self.gateway.core.transport().reachability().is_cut_off() => {
                Err(Refusal::CutOff.into())
            }
            // The call may be sent again, so it does not matter whether it was done.
            Err(_) => Err(Refusal::ServerBusy { retry_after: RETRY_AFTER }.into()),
        }
    }
}

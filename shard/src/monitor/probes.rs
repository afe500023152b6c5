//! A store's checks of its own cores and disk. The transport's probes spread the results.

mod own;
mod pulse;

use crate::core::Shard;
use pinion_capnp::admin::ChangeRules;

/// Does nothing: every store that accepts connections probes its cluster.
pub fn start(_: &Shard) {}

/// Probes this store and the others until it stops. Runs on core 0.
pub(crate) async fn run(shard: Shard) {
    let (own, local) = (own::OwnFaults::watch(&shard), shard.clone());
    let rules = async move || {
        local.at_coordinator(async |it| it.change_rules(ChangeRules::None).await).await.ok()
    };
    shard.0.transport.run_probes(shard.0.limits.replicas, move || own.faults(), rules).await;
}

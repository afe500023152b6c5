//! A store's checks of its own cores and disk. The transport's probes spread the results.

mod own;
mod pulse;

use crate::monitor::Monitor;
use pinion_capnp::admin::ChangeRules;

/// Probes this store and the others until it stops. Runs on core 0.
pub(crate) async fn run(monitor: Monitor) {
    let own = own::OwnFaults::watch(&monitor);
    let cluster = monitor.cluster.clone();
    let rules = async move || {
        cluster.at_coordinator(async |it| it.change_rules(ChangeRules::None).await).await.ok()
    };
    monitor
        .core
        .transport()
        .run_probes(monitor.core.limits().replicas, move || own.faults(), rules)
        .await;
}

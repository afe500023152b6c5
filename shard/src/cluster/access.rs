//! A store's copy of users, roles, tokens, limits and quotas. A store asks the coordinator once a
//! second whether its copy is up to date, if it has certificates or its cluster has ever had a
//! limit or a quota.

use crate::cluster::ClusterState;
use crate::cluster::system_region::ClusterCall;
use crate::coordinator::RETRY_AFTER;
use crate::core::Core;
use crate::core::mailbox::NoAnswer;
use crate::records::formats::FormatSet;
use pinion_capnp_server::link::{AccessReply, AccessRequest};
use pinion_runtime::time::timeout;
use pinion_runtime::{now, pause};
use pinion_security::{Gate, Mode, ShutOut};
use pinion_types::{CoreId, Refusal};
use std::time::Duration;

/// How often a store asks, and how long an answer may take.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// Keeps the store's gate up to date. It runs on core 0.
pub(crate) async fn keep_gate_current(cluster: ClusterState, gate: Gate) {
    loop {
        let records = cluster.core.transport().stores().records().into_iter();
        gate.shut_out(&ShutOut::of_stores(records.filter(|it| it.is_removed).map(|it| it.id)));
        let needs_table = gate.credentials().mode() != Mode::Plain
            || cluster.formats().adopted().contains(FormatSet::LIMITS);
        let has_asked = !needs_table || ask(&cluster).await.is_ok();
        pause(if has_asked { ASK_EVERY } else { RETRY_AFTER }).await;
    }
}

/// Brings the store's copy up to date, from any core.
pub(crate) async fn refresh(core: &Core) -> Result<(), Refusal> {
    let asked = core.call(CoreId(0), async |cluster: ClusterState| ask(&cluster).await);
    asked.await.map_err(NoAnswer::for_read)?
}

async fn ask(cluster: &ClusterState) -> Result<(), Refusal> {
    let Some(gate) = cluster.core.gate() else { return Ok(()) };
    let _guard = cluster.asking_for_access.lock().await;
    let (asked, call) = (now(), ClusterCall::Access(AccessRequest::Read(gate.table().version)));
    let answer = timeout(ASK_EVERY, cluster.ask_system_region(call)).await;
    match answer.ok_or(Refusal::TimedOut)??.access()? {
        AccessReply::Table(table) => gate.confirm(Some(*table), asked),
        _ => gate.confirm(None, asked),
    }
    Ok(())
}

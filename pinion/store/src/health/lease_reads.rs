//! The stores that answer reads under a lease. That is their operator's choice, and no fault.

use super::Seen;
use crate::config::LEASE_READS_RISK;
use pinion_client::Cluster;
use pinion_runtime::cold::join_all;
use serde_json::Value;

/// The stores that answer, and have `raft.reads = "lease"` in effect.
pub(super) async fn stores(cluster: &Cluster, stores: &[Seen]) -> Vec<u64> {
    let ask = async |Seen { record, .. }: &Seen| {
        let report: Value = cluster.store_settings(record.id).await.ok()?.parse().ok()?;
        (report["settings"]["raft.reads"] == "lease").then_some(record.id.0)
    };
    let answers = join_all(stores.iter().filter(|seen| seen.info.is_some()).map(ask)).await;
    answers.into_iter().flatten().collect()
}

pub(super) fn line(stores: &[u64]) -> Option<String> {
    let ids: Vec<_> = stores.iter().map(u64::to_string).collect();
    let subject = match &ids[..] {
        [] => return None,
        [id] => format!("store {id} uses"),
        ids => format!("stores {} use", ids.join(", ")),
    };
    Some(format!("warning: {subject} {LEASE_READS_RISK}"))
}

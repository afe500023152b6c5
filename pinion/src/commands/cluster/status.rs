//! `pinion cluster status`: prints the health of a cluster.

use super::{ClusterContext, say};
use crate::cli::cluster::{ClusterOutput, StatusArguments};
use crate::commands::region;
use pinion_console::exit;
use pinion_store::health::{Health, clocks, gc_holders, restores};
use serde_json::{Value, json};
use std::num::NonZeroUsize;
use std::process::ExitCode;
use std::time::Duration;

/// How often to look again while somebody waits.
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(500);

impl ClusterContext {
    /// Says how the cluster is, and waits until it is healthy if that is asked for.
    pub(super) async fn status(&self, arguments: StatusArguments) -> anyhow::Result<ExitCode> {
        let StatusArguments { wait, stores, details } = arguments;
        self.cluster.check_is_monitor()?;
        let stores_min = stores.map_or(0, NonZeroUsize::get);
        let is_healthy = |health: &Health| health.is_healthy() && health.stores >= stores_min;
        let begun = pinion_runtime::now();
        let mut health = Health::of(&self.cluster, self.timeout).await?;
        while wait && !is_healthy(&health) && begun.elapsed() < self.timeout {
            pinion_runtime::sleep(LOOK_EVERY).await;
            health =
                Health::of(&self.cluster, self.timeout.saturating_sub(begun.elapsed())).await?;
        }
        match self.output {
            ClusterOutput::Json => say(&json(&health, is_healthy(&health)))?,
            ClusterOutput::Table => say(&lines(&health, stores_min, details).join("\n"))?,
        }
        let code = if is_healthy(&health) { 0 } else { exit::NOT_FOUND };
        Ok(ExitCode::from(code))
    }
}

fn lines(health: &Health, stores_min: usize, details: bool) -> Vec<String> {
    let mut lines = health.lines(details);
    if health.stores < stores_min {
        lines.push(format!("the cluster has only {} of {stores_min} stores", health.stores));
    }
    lines
}

fn json(health: &Health, is_healthy: bool) -> Value {
    let Health { regions, down, leaderless, waiting, damaged, few, .. } = health;
    let faults = health.verdict.faults.iter().map(
        |fault| json!({ "store": fault.store.0, "cause": fault.cause.name(), "what": fault.what }),
    );
    json!({
        "cluster": format!("{:016x}", health.cluster),
        "well": is_healthy,
        "stores": health.stores,
        "stores_down": down,
        "stores_that_may_be_lost": health.verdict.stores_that_may_be_lost,
        "faults": faults.collect::<Value>(),
        "replicas": health.replicas,
        "regions": regions.len(),
        "regions_without_leader": leaderless,
        "regions_that_wait_for_all_voters": waiting,
        "regions_with_damaged_files": damaged,
        "regions_with_few_voters": few,
        "regions_with_defects": health.defects(),
        "unmet_rules": super::rules::unmet_json(&health.unmet_rules),
        "regions_against_their_rule": health.adapting,
        "missing_ranges": health.missing,
        "clocks": clocks::json(&health.clocks),
        "security": health.security.json(),
        "formats": health.maintenance.formats().json(),
        "quotas_exceeded": health.security.exceeded_quotas(),
        "scrub": health.maintenance.scrub_json(),
        "stores_with_lease_reads": health.lease_reads,
        "slow_stores": health.slow_stores(),
        "writers_slowed": health.maintenance.slowed_json(),
        "set_aside": health.maintenance.set_aside_json(),
        "files_lost": health.maintenance.lost_json(),
        "unfinished_restores": restores::json(&health.restores),
        "long_gc_holders": gc_holders::json(&health.gc_holders),
        "operators": health.scheduler.as_ref().map_or(0, |state| state.operators.len()),
        "shortages": health
            .shortages()
            .map(|(store, what)| json!({ "store": store, "what": what }))
            .collect::<Vec<_>>(),
        "oversized_regions": health.maintenance.oversized_json(),
        "largest_region": health.largest_region().map(region::json),
    })
}

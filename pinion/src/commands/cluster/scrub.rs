//! `pinion cluster scrub`: lets a store check its tables now.

use super::{ClusterContext, say};
use crate::cli::cluster::ClusterOutput;
use anyhow::{Context as _, ensure};
use pinion_client::StoreId;
use serde_json::json;

impl ClusterContext {
    pub(super) async fn scrub(&self, store: u64) -> anyhow::Result<()> {
        let id = StoreId(store);
        let stores = self.cluster.stores().await?;
        ensure!(stores.iter().any(|it| it.id == id), "the cluster has no store {store}");
        let failed = || format!("store {store} cannot begin a scrub");
        let scrub = self.cluster.maintenance(id).await.with_context(failed)?.scrub;
        ensure!(scrub.is_on, "the scrub of store {store} is off: its scrub.rate is 0");
        if !self.dry_run {
            self.cluster.scrub(id).await.with_context(failed)?;
        }
        let verb = if self.dry_run { "would begin" } else { "begins" };
        let when = if scrub.is_running { "after the present one" } else { "now" };
        match self.output {
            ClusterOutput::Json => say(&json!({ "store": store, "dry_run": self.dry_run })),
            ClusterOutput::Table => {
                say(&format!("store {store} {verb} a pass {when}; see pinion cluster status"))
            }
        }
    }
}

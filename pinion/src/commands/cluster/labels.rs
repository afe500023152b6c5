//! `labels`: sets the labels of a store.

use super::{ClusterContext, say};
use crate::cli::cluster::ClusterOutput;
use pinion_client::{CheckChange, LabelStore, StoreId};
use pinion_console::text;
use serde_json::json;
use std::collections::BTreeMap;

impl ClusterContext {
    /// Replaces all labels of a store, and says which of the old ones are gone.
    pub(super) async fn label(
        &self,
        store: StoreId,
        labels: &[(String, String)],
    ) -> anyhow::Result<()> {
        let labels: BTreeMap<String, String> = labels.iter().cloned().collect();
        let stores = self.cluster.scheduler().await?.stores;
        let before = stores.into_iter().find(|there| there.store == store);
        let mut erased = before.map_or_default(|there| there.labels);
        erased.retain(|name, value| labels.get(name) != Some(value));
        let call = LabelStore { store, labels: labels.clone() };
        let is_json = self.output == ClusterOutput::Json;
        if self.dry_run {
            let moves = self.cluster.check_change(CheckChange::Labels(call)).await?;
            if is_json {
                return say(&json!({"regions_to_move": moves, "new_borders": 0, "erased": erased}));
            }
            self.say_moves(moves, 0)?;
        } else {
            self.cluster.label_store(call).await?;
            if is_json {
                return say(&json!({"done": true, "labels": labels, "erased": erased}));
            }
        }
        let verb = if self.dry_run { "would erase" } else { "erased" };
        match (erased.is_empty(), labels.is_empty()) {
            (false, _) => say(&format_args!("store {store}: {verb} {}", written(&erased))),
            (true, true) => say(&format_args!("store {store} has no labels to erase")),
            (true, false) => Ok(()),
        }
    }
}

/// Labels for a terminal: `rack=7,zone=a`, or `-` if there are none.
pub(super) fn written(labels: &BTreeMap<String, String>) -> String {
    let labels: Vec<String> =
        labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
    if labels.is_empty() { "-".to_owned() } else { text::name(&labels.join(",")) }
}

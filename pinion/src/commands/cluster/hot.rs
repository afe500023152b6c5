//! `hot`: the regions with the most load, and their hot keys.

use super::{ClusterContext, say, warn};
use crate::cli::cluster::ClusterOutput;
use crate::commands::listing::{self, Listing};
use crate::commands::region::{self, bound_for};
use anyhow::ensure;
use futures_util::future::join_all;
use pinion_client::{ReplicaLoad, StoreId, StoreLoad};
use pinion_console::printer::{Output, row_limit};
use pinion_console::table::Table;
use pinion_console::text::bound;
use serde_json::json;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::process::ExitCode;

/// Rows that a terminal gets without `--limit`.
pub(super) const TERMINAL_ROWS: usize = 20;

impl ClusterContext {
    /// Prints the `limit` busiest replicas that answer calls.
    pub(super) async fn hot(&self, limit: Option<NonZeroUsize>) -> anyhow::Result<ExitCode> {
        let limit = row_limit(limit.map(NonZeroUsize::get), TERMINAL_ROWS);
        let listed = region::list(&self.cluster).await?;
        let regions: BTreeMap<_, _> =
            listed.found.iter().map(|it| (it.region.id, &it.region)).collect();
        let loads = self.store_loads().await?;
        let mut replicas = serving_replicas(loads.found);
        replicas.retain(|(_, replica)| regions.contains_key(&replica.region));
        replicas.sort_by_key(|(_, replica)| Reverse(replica.load.processor_us));
        let mut table = Table::new(&[
            "region", "start", "end", "store", "core", "load", "reads/s", "writes/s", "hot key",
        ]);
        for (store, replica) in replicas.iter().take(limit) {
            let (region, load) = (regions[&replica.region], replica.load);
            let hot = replica.hot_key.as_ref();
            if self.output == ClusterOutput::Json {
                say(&json!({
                    "region": region.id.0,
                    "start": bound(&region.start, "-"),
                    "end": bound(&region.end, "+"),
                    "store": store.0,
                    "core": replica.core.0,
                    "is_leader": replica.is_leader,
                    "load_us_per_s": load.processor_us,
                    "reads_per_s": load.reads,
                    "writes_per_s": load.writes,
                    "hot_key": hot.map(|hot| bound(&hot.key, "")),
                    "hot_key_percent": hot.map(|hot| hot.percent),
                }))?;
                continue;
            }
            let shown = |key, open| bound_for(Output::Plain, key, open);
            let hot = hot.map(|hot| format!("{} ({}%)", shown(&hot.key, ""), hot.percent));
            table.row(vec![
                region.id.to_string(),
                shown(&region.start, "-"),
                shown(&region.end, "+"),
                format!("{store}{}", if replica.is_leader { "*" } else { "" }),
                replica.core.to_string(),
                format!("{}.{}%", load.processor_us / 10_000, load.processor_us / 1000 % 10),
                load.reads.to_string(),
                load.writes.to_string(),
                hot.unwrap_or_else(|| "-".to_owned()),
            ]);
        }
        if self.output == ClusterOutput::Table {
            say(&table.text().trim_end())?;
        }
        Ok(listing::status(listed.is_complete && loads.is_complete))
    }

    /// Asks all stores, and warns of the stores and cores that do not answer.
    pub(super) async fn store_loads(&self) -> anyhow::Result<Listing<Vec<StoreLoad>>> {
        let mut stores = self.cluster.stores().await?;
        stores.retain(|record| !record.addresses.is_empty());
        let loads = join_all(stores.iter().map(|record| self.cluster.store_load(record.id))).await;
        let mut found = Vec::new();
        for (record, load) in stores.iter().zip(loads) {
            match load {
                Ok(load) => found.push(load),
                Err(error) => warn(&format!("the load of store {} is missing: {error}", record.id)),
            }
        }
        ensure!(!found.is_empty(), "no store has reported its load");
        let mut is_complete = found.len() == stores.len();
        for load in &found {
            for stalled in load.cores.iter().filter(|core| core.is_stalled) {
                warn(&format!("core {} of store {} does not answer", stalled.core, load.store));
                is_complete = false;
            }
        }
        Ok(Listing { found, is_complete })
    }
}

fn serving_replicas(loads: Vec<StoreLoad>) -> Vec<(StoreId, ReplicaLoad)> {
    let mut replicas = Vec::new();
    for StoreLoad { store, replicas: of_store, .. } in loads {
        replicas.extend(of_store.into_iter().map(|replica| (store, replica)));
    }
    replicas.retain(|(_, replica)| replica.load.has_calls());
    replicas
}

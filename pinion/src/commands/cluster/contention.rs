//! `contention`: the keys at which transactions conflict and wait for locks most.

use super::hot::TERMINAL_ROWS;
use super::{ClusterContext, say, warn};
use crate::cli::cluster::ClusterOutput;
use crate::commands::region::bound_for;
use pinion_client::ContendedKey;
use pinion_console::printer::{Output, row_limit};
use pinion_console::table::Table;
use pinion_console::text::bound;
use serde_json::json;
use std::num::NonZeroUsize;

impl ClusterContext {
    /// Prints the `limit` most contended keys of all stores.
    pub(super) async fn contention(&self, limit: Option<NonZeroUsize>) -> anyhow::Result<()> {
        self.cluster.check_is_monitor()?;
        let mut keys = Vec::new();
        for load in self.store_loads().await? {
            if load.cores.iter().any(|core| core.transactions.is_none()) {
                let store = load.store;
                warn(&format!("keys of store {store} are missing: it stalls, or is of 0.5.0"));
            }
            keys.extend(load.contended_keys);
        }
        let limit = row_limit(limit.map(NonZeroUsize::get), TERMINAL_ROWS);
        let keys = ContendedKey::ranked(keys, limit);
        match self.output {
            ClusterOutput::Json => keys.iter().try_for_each(|key| say(&json(key))),
            ClusterOutput::Table => say(&table(&keys).text().trim_end()),
        }
    }
}

fn json(contended: &ContendedKey) -> serde_json::Value {
    json!({
        "key": bound(&contended.key, ""),
        "conflicts": contended.conflicts,
        "lock_waits": contended.lock_waits,
        "waited_seconds": contended.waited.as_secs_f64(),
    })
}

fn table(keys: &[ContendedKey]) -> Table {
    let mut table = Table::new(&["conflicts", "lock waits", "waited", "key"]);
    for contended in keys {
        table.row(vec![
            contended.conflicts.to_string(),
            contended.lock_waits.to_string(),
            format!("{:.3}s", contended.waited.as_secs_f64()),
            bound_for(Output::Plain, &contended.key, ""),
        ]);
    }
    table
}

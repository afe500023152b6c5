//! `contention`: the keys at which transactions conflict and wait for locks most.

use super::hot::TERMINAL_ROWS;
use super::{ClusterContext, say};
use crate::cli::cluster::ClusterOutput;
use crate::commands::listing;
use crate::commands::region::bound_for;
use pinion_client::ContendedKey;
use pinion_console::printer::{Output, row_limit};
use pinion_console::table::Table;
use pinion_console::text::bound;
use serde_json::json;
use std::num::NonZeroUsize;
use std::process::ExitCode;

impl ClusterContext {
    /// Prints the `limit` most contended keys of all stores.
    pub(super) async fn contention(&self, limit: Option<NonZeroUsize>) -> anyhow::Result<ExitCode> {
        self.cluster.check_is_monitor()?;
        let loads = self.store_loads().await?;
        let keys: Vec<_> = loads.found.into_iter().flat_map(|load| load.contended_keys).collect();
        let limit = row_limit(limit.map(NonZeroUsize::get), TERMINAL_ROWS);
        let keys = ContendedKey::ranked(keys, limit);
        match self.output {
            ClusterOutput::Json => keys.iter().try_for_each(|key| say(&json(key)))?,
            ClusterOutput::Table => say(&table(&keys).text().trim_end())?,
        }
        Ok(listing::status(loads.is_complete))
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

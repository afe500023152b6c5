//! The restores that have begun and not ended. They leave a cluster healthy: its stores work,
//! and a part of a backup may be restored into a cluster that serves.

use pinion_console::text;
use serde_json::{Value, json};

/// The lines show only the backup's name. The rest of a record may have a prefix of keys, which the
/// live view must not show.
pub(super) fn lines(records: &[String]) -> impl Iterator<Item = String> {
    records.iter().map(|record| {
        format!(
            "the restore of backup {} is unfinished, so keys are missing: unless it still runs, \
             finish it with pinion restore DEST --continue",
            text::name(backup_of(record))
        )
    })
}

/// The unfinished restores as JSON.
pub fn json(records: &[String]) -> Value {
    let one = |it: &String| json!({ "backup": backup_of(it), "record": it });
    records.iter().map(one).collect()
}

fn backup_of(record: &str) -> &str {
    record.split_once('.').map_or(record, |(backup, _)| backup)
}

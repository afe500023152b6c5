//! `pinion backup list`.

use super::{destination, failure, summary_json};
use crate::cli::backup::DestinationArguments;
use anyhow::ensure;
use indicatif::HumanBytes;
use pinion_backup::{Dates, Listed, State};
use pinion_console::failure::warn;
use pinion_console::printer::{Output, json_line, print};
use pinion_console::table::Table;
use pinion_console::text::printable;
use serde_json::json;

/// Prints all backups. Fails afterwards if one with a manifest cannot be restored.
pub(super) async fn run(arguments: &DestinationArguments, output: Output) -> anyhow::Result<()> {
    let destination = destination::for_reading(arguments)?;
    let listed = pinion_backup::list(&destination).await.map_err(|error| failure(&error, ""))?;
    let mut table =
        Table::new(&["backup", "state", "keys", "size", "stored", "base", "changes until"]);
    let dates = Dates::for_messages(&destination).await;
    let time_of = |timestamp| dates.text(timestamp);
    let mut problems = Vec::new();
    let without_key = listed.iter().filter(|it| matches!(it.state, State::NeedsKey(_))).count();
    let expects_encryption =
        !arguments.key_file.is_empty() || listed.iter().any(|it| it.is_encrypted);
    for Listed { id, state, until, is_encrypted, .. } in listed {
        let name = match state {
            State::Complete(_) => "complete",
            State::Broken(..) => "broken",
            State::WithoutBase(..) => "without-base",
            State::Unreadable(_) => "unreadable",
            State::NeedsKey(_) => "needs-key",
            _ => "unfinished",
        };
        let summary = state.summary();
        problems.extend(state.fault());
        if output == Output::Json {
            let mut object = summary.map_or_else(|| json!({"name": id}), summary_json);
            object["state"] = name.into();
            object["encrypted"] = is_encrypted.into();
            object["changes_until"] = until.map(time_of).into();
            json_line(&object)?;
        }
        let figures = summary.into_iter().flat_map(|summary| {
            [
                summary.keys.to_string(),
                HumanBytes(summary.bytes).to_string(),
                HumanBytes(summary.stored_bytes).to_string(),
                summary.base.map_or_else(|| "-".to_owned(), String::from),
                until.map_or_else(|| "-".to_owned(), time_of),
            ]
        });
        table.row([id.to_string(), name.to_owned()].into_iter().chain(figures).collect());
    }
    if output == Output::Plain {
        print(table.text().as_bytes())?;
    }
    for problem in pinion_backup::unread(&destination).await.iter().chain(&problems) {
        warn(printable(problem.as_bytes()));
    }
    if expects_encryption && let Some(warning) = pinion_backup::plain_changes(&destination).await {
        warn(printable(warning.as_bytes()));
    }
    let broken = problems.len() - without_key;
    ensure!(broken == 0, "{broken} of the backups cannot be restored");
    ensure!(
        without_key == 0,
        "the key of {without_key} of the backups is missing; pass --key-file"
    );
    Ok(())
}

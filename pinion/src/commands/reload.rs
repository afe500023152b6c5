//! `pinion config reload`, and the outcome of a reload in words, for commands and for the log.

pub(super) mod socket;

use crate::cli::cluster::ClusterOutput;
use crate::cli::server::ReloadArguments;
use anyhow::Result;
use log::Level;
use pinion_console::deadline::{Deadline, Termination};
use pinion_console::failure::Failure;
use pinion_console::{exit, printer, text};
use pinion_store::config::Config;
use serde_json::{Value, json};
use socket::Store;
use std::time::Duration;

/// How long the command waits for the store, and for the files that name it.
const ANSWER_MAX: Duration = Duration::from_secs(30);

/// Runs the command.
pub(super) fn run(arguments: &ReloadArguments) -> Result<()> {
    let late = format!("no answer within {ANSWER_MAX:?}; the store may still reload");
    let deadline = Deadline::with_message(ANSWER_MAX, Termination::Status(exit::ERROR), Some(late));
    let outcome = socket::ask(&store_of(arguments)?, arguments.dry_run)?;
    drop(deadline);
    match arguments.output {
        ClusterOutput::Json => printer::json_line(&outcome)?,
        ClusterOutput::Table => {
            lines(&outcome).iter().try_for_each(|(_, line)| printer::line(line.as_bytes()))?;
        }
    }
    match error_lines(&outcome) {
        Some(error) => Err(Failure::new(exit::USAGE, error.join("\n")).into()),
        None => Ok(()),
    }
}

fn store_of(arguments: &ReloadArguments) -> Result<Store, Failure> {
    let usage = |error: anyhow::Error| Failure::new(exit::USAGE, format!("{error:#}"));
    let data_dir = match arguments {
        ReloadArguments { pid: Some(pid), .. } => return Ok(Store::Process(*pid)),
        ReloadArguments { data_dir: Some(data_dir), .. } => data_dir.clone(),
        ReloadArguments { config: Some(file), .. } => {
            Config::from_file(file).map_err(usage)?.data_dir
        }
        _ => Config::default().data_dir,
    };
    if data_dir.as_os_str().is_empty() {
        let message = "name the store with --data-dir DIR or --pid PID, or use `pinion cluster \
                       reload` to reach stores over the network";
        return Err(Failure::new(exit::USAGE, message));
    }
    Ok(Store::Directory(data_dir))
}

/// Gives an outcome all its fields. One with an error may have only that.
pub(super) fn completed(outcome: Value, dry_run: bool) -> Value {
    let mut whole = json!({
        "file": null,
        "dry_run": dry_run,
        "changed": [],
        "pending": [],
        "warnings": [],
        "error": null,
    });
    if let (Some(whole), Value::Object(fields)) = (whole.as_object_mut(), outcome) {
        whole.extend(fields);
    }
    whole
}

/// What a reload has done, with each line's level in the log. It is empty after an error.
pub(super) fn lines(outcome: &Value) -> Vec<(Level, String)> {
    if !outcome["error"].is_null() {
        return Vec::new();
    }
    let list = |name: &str| outcome[name].as_array().map_or(&[][..], Vec::as_slice);
    let (read, changed) = match outcome["dry_run"] == true {
        true => ("checked", "would change"),
        false => ("reloaded", "changed"),
    };
    let is_same = list("changed").is_empty() && list("pending").is_empty();
    let rest = if is_same { ": no setting has changed" } else { "" };
    let mut lines = vec![(Level::Info, format!("{read} {}{rest}", shown(&outcome["file"])))];
    for (name, level, verb) in
        [("changed", Level::Info, changed), ("pending", Level::Warn, "needs a restart to change")]
    {
        for change in list(name) {
            let [name, old, new] = ["name", "old", "new"].map(|field| shown(&change[field]));
            lines.push((level, format!("{name} {verb} from {old} to {new}")));
        }
    }
    let warning = |warning| (Level::Warn, format!("warning: {}", shown(warning)));
    lines.extend(list("warnings").iter().map(warning));
    lines
}

/// Why a reload has failed, if it has. The lines may quote the file.
pub(super) fn error_lines(outcome: &Value) -> Option<Vec<String>> {
    let error = format!("no setting has changed: {}", outcome["error"].as_str()?);
    Some(error.lines().map(text::name).collect())
}

/// A value for people.
pub(super) fn shown(value: &Value) -> String {
    match value {
        Value::Null => "(unset)".to_owned(),
        Value::String(value) => text::name(value),
        other => text::name(&other.to_string()),
    }
}

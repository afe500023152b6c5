//! `pinion salvage`: runs the salvage, and prints its report.

use crate::cli::salvage::SalvageArguments;
use anyhow::Context as _;
use pinion_bulk::rows::counted;
use pinion_console::exit;
use pinion_console::failure::Failure;
use pinion_console::printer::{Output, line};
use pinion_salvage::{Findings, Options, Outcome, REPORT_NAME, Report};
use pinion_store::config::Config;
use std::io::{self, Write as _};
use std::process::ExitCode;

/// Runs the mode.
pub(crate) fn run(arguments: &SalvageArguments) -> anyhow::Result<ExitCode> {
    pinion_store::allocator::begin_streaming();
    // The new store keeps its tables open.
    drop(pinion_runtime::resources::raise_open_files());
    let (outcome, mut report) = pinion_salvage::run(Options {
        source: &arguments.source,
        destination: &arguments.destination,
        backup: arguments.backup,
        secure: arguments.secure,
        keys: super::backup::keys::read(arguments.key_file.as_slice())?,
        config: settings(arguments)?,
    })?;
    match arguments.output {
        Output::Json => {
            let copied = io::copy(report.json_lines()?, &mut io::stdout().lock());
            copied.and_then(|_| io::stdout().flush()).context("cannot write to standard output")?;
        }
        Output::Plain => line(text(&outcome, &report).as_bytes())?,
    }
    Ok(if report.is_clean() { ExitCode::SUCCESS } else { ExitCode::from(exit::LOSS) })
}

/// The settings of `--config`, which a backup does not need.
fn settings(arguments: &SalvageArguments) -> Result<Config, Failure> {
    let file = arguments.config.as_deref().filter(|_| !arguments.backup);
    let config = file.map(Config::from_file).transpose();
    Ok(config.map_err(|error| Failure::new(exit::USAGE, format!("{error:#}")))?.unwrap_or_default())
}

fn text(outcome: &Outcome, report: &Report) -> String {
    let Outcome { destination, keys, cluster, .. } = outcome;
    let result = match outcome.backup {
        Some(id) => format!("the backup {id} in {destination}"),
        None => format!("{destination}, the only store of the new cluster {cluster:016x}"),
    };
    let mut lines = vec![format!("salvaged {} into {result}", counted(*keys, "key"))];
    let effects = "may lack keys, or have old values, deleted keys and parts of transactions";
    show(&report.files, "file", "could not be used in full", &mut lines);
    show(&report.ranges, "range", effects, &mut lines);
    show(&report.keys, "key", "may be wrong", &mut lines);
    lines.push(if report.is_clean() {
        "no loss was found; a log that has lost only its last writes looks sound".to_owned()
    } else {
        format!("the whole list is in {destination}/{REPORT_NAME}")
    });
    let notes = report.notes.lines.iter().cloned().chain(advice(outcome));
    lines.extend(notes.map(|note| format!("note: {note}")));
    lines.join("\n")
}

fn show(findings: &Findings, noun: &str, predicate: &str, lines: &mut Vec<String>) {
    let count = findings.count;
    lines.extend((count > 0).then(|| format!("{} {predicate}:", counted(count, noun))));
    lines.extend(findings.lines.iter().map(|line| format!("  {line}")));
    let more = count - findings.lines.len() as u64;
    lines.extend((more > 0).then(|| format!("  and {more} more")));
}

/// Lists the steps that the operator of a secure cluster has to take.
fn advice(outcome: &Outcome) -> Vec<String> {
    let mut advice = Vec::new();
    let is_store = outcome.backup.is_none();
    if outcome.is_secure && is_store {
        advice.push(format!(
            "the store took only TLS, so the new one needs certificates: `pinion cert authority \
             ADMIN`, then `pinion cert store 1 --with-authority --certs ADMIN --out {}/certs`",
            outcome.destination
        ));
    } else if outcome.is_secure {
        let state = if outcome.is_encrypted { "" } else { ", and this backup is not encrypted" };
        advice.push(format!("the store took only TLS{state}: restore into a secure cluster"));
    }
    if outcome.has_users {
        let how = if is_store { "are kept" } else { "come back with `pinion restore`" };
        advice.push(format!("the users and roles {how}, but their tokens are gone"));
    }
    advice
}

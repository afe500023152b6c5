//! `pinion backup`: creates, follows, lists, verifies and prunes backups. The crate `pinion-backup`
//! does the work; this module chooses the destination, and prints.

mod destination;
mod follow;
pub(crate) mod keys;
mod list;
mod progress;
pub(crate) mod restore;

use crate::cli::backup::{
    BackupArguments, BackupCommand, CreateArguments, PruneArguments, VerifyArguments,
};
use indicatif::HumanBytes;
use pinion_backup::{CreateOptions, Error, Event, PruneOptions, Summary, utc};
use pinion_console::connection::{ConnectArguments, block_on};
use pinion_console::exit;
use pinion_console::failure::{Failure, warn};
use pinion_console::printer::{Output, json_line, line};
use pinion_console::text::printable;
use progress::Progress;
use serde_json::{Value, json};
use std::cell::Cell;
use std::process::ExitCode;
use std::time::Duration;

/// The default of `--hold` for `create`.
const DEFAULT_HOLD: Duration = Duration::from_hours(1);

/// Runs a command of `pinion backup`.
pub(crate) fn run(arguments: BackupArguments) -> anyhow::Result<ExitCode> {
    let BackupArguments { connection, command } = arguments;
    pinion_store::allocator::begin_streaming();
    block_on(async move {
        match command {
            BackupCommand::Create(arguments) => create(&connection, &arguments).await,
            BackupCommand::Follow(arguments) => follow::run(&connection, &arguments).await,
            BackupCommand::List(arguments) => list::run(&arguments, connection.output).await,
            BackupCommand::Verify(arguments) => verify(&arguments, connection.output).await,
            BackupCommand::Prune(arguments) => prune(&arguments, connection.output).await,
            BackupCommand::AbandonRestore => abandon_restore(&connection).await,
        }
    })?;
    Ok(ExitCode::SUCCESS)
}

async fn create(connection: &ConnectArguments, arguments: &CreateArguments) -> anyhow::Result<()> {
    let is_stream = arguments.destination.is_standard();
    if is_stream && arguments.incremental {
        let message = "--incremental needs a directory or S3, where it finds the earlier backups";
        return Err(Failure::new(exit::USAGE, message).into());
    }
    if is_stream && arguments.hold.is_some() {
        let message = "--hold needs a directory or S3: a backup to a pipe cannot be continued";
        return Err(Failure::new(exit::USAGE, message).into());
    }
    let hold = arguments.hold.unwrap_or(DEFAULT_HOLD);
    let destination = destination::for_writing(&arguments.destination)?;
    let cluster = connection.open_with(arguments.priority).await?;
    let options = CreateOptions::default()
        .incremental(arguments.incremental)
        .fresh(arguments.fresh)
        .bytes_per_second(arguments.rate)
        .parallel(arguments.parallel)
        .hold(hold);
    let progress = Progress::new("backup {wide_bar} {pos}/{len} regions, {msg}")?;
    let is_continued = Cell::new(false);
    let show = |event| match event {
        Event::Continued => is_continued.set(true),
        event => progress.show(event),
    };
    let made = pinion_backup::create(&cluster, &destination, options, &show).await;
    let has_begun = progress.end();
    let summary = made.map_err(|error| match error {
        Error::NoBackup { .. } => failure(&error, "make the first one without --incremental"),
        Error::Format { .. } | Error::Missing { .. } | Error::MissingBase { .. } => {
            failure(&error, "--fresh without --incremental needs no earlier file")
        }
        Error::HalfRestored(_) => failure(
            &error,
            "wait for it, finish it with `pinion restore DEST --continue`, or give it up with \
             `pinion backup abandon-restore`",
        ),
        Error::Storage { .. } | Error::Cluster(_) if has_begun && !is_stream => {
            let hold = pinion_console::times::spelled(hold);
            failure(&error, &format!("the same command continues the backup within {hold}"))
        }
        _ => failure(&error, ""),
    })?;
    let text = match connection.output {
        Output::Json => {
            let mut object = summary_json(&summary);
            object["continued"] = is_continued.get().into();
            object["encrypted"] = (!arguments.destination.key_file.is_empty()).into();
            object.to_string()
        }
        Output::Plain => format!("created {}", described(&summary)),
    };
    if is_stream {
        warn(text);
        return Ok(());
    }
    line(text.as_bytes())
}

async fn verify(arguments: &VerifyArguments, output: Output) -> anyhow::Result<()> {
    let destination = destination::for_restoring(&arguments.destination, &arguments.trust)?;
    let progress = Progress::new("verify {wide_bar} {bytes}/{total_bytes}, {eta} left")?;
    let read = pinion_backup::verify(&destination, arguments.backup, &|it| progress.show(it)).await;
    progress.end();
    let summary = read.map_err(|error| failure(&error, ""))?;
    match output {
        Output::Json => json_line(&summary_json(&summary)),
        Output::Plain => line(format!("verified {}", described(&summary)).as_bytes()),
    }
}

async fn prune(arguments: &PruneArguments, output: Output) -> anyhow::Result<()> {
    let destination = destination::for_reading(&arguments.destination)?;
    let mut options = PruneOptions::keep(arguments.keep).dry_run(arguments.dry_run);
    options = options.verify(!arguments.no_verify);
    if let Some(age) = arguments.keep_within {
        options = options.keep_within(age);
    }
    let show = |event| {
        if let Event::Notice(text) = event {
            warn(printable(text.as_bytes()));
        }
    };
    let removed = pinion_backup::prune_observed(&destination, options, &show).await;
    let removed = removed.map_err(|error| match error {
        Error::Format { .. } => failure(&error, "nothing was removed: move that folder away first"),
        _ => failure(&error, ""),
    })?;
    let verb = if arguments.dry_run { "would remove" } else { "removed" };
    removed.iter().try_for_each(|id| match output {
        Output::Json => json_line(&json!({"name": id, "removed": !arguments.dry_run})),
        Output::Plain => line(format!("{verb} {id}").as_bytes()),
    })
}

async fn abandon_restore(connection: &ConnectArguments) -> anyhow::Result<()> {
    let cluster = connection.open().await?;
    for record in cluster.unfinished_restores().await? {
        cluster.record_restore(&record, false).await?;
        match connection.output {
            Output::Json => json_line(&json!({ "abandoned": record }))?,
            Output::Plain => {
                line(format!("abandoned {}", printable(record.as_bytes())).as_bytes())?;
            }
        }
    }
    Ok(())
}

/// An error with advice. Files and servers may have put any text into it.
fn failure(error: &Error, advice: &str) -> anyhow::Error {
    let status = if matches!(error, Error::Destination(_)) { exit::USAGE } else { exit::ERROR };
    let advice = match error {
        Error::MissingKey { .. } => "pass --key-file",
        Error::WrongKey { .. } => "pass --key-file for each key, the newest first",
        Error::NewKey { .. } => "leave out --incremental",
        Error::NotEncrypted { .. } => "if you trust it, pass --allow-unencrypted",
        Error::Unread(_) => {
            "put these in their places or move them away, or name the backup with --backup, and \
             for --until a time"
        }
        _ => advice,
    };
    let separator = if advice.is_empty() { "" } else { "; " };
    Failure::new(status, printable(format!("{error}{separator}{advice}").as_bytes())).into()
}

fn described(summary: &Summary) -> String {
    let Summary { id, keys, .. } = summary;
    let (bytes, stored) = (HumanBytes(summary.bytes), HumanBytes(summary.stored_bytes));
    let base = summary.base.map_or_default(|base| format!(" on top of {base}"));
    format!("{id}: {keys} keys, {bytes}, stored in {stored}{base}")
}

fn summary_json(summary: &Summary) -> Value {
    json!({
        "name": summary.id,
        "cluster_id": format!("{:016x}", summary.cluster),
        "ts": summary.timestamp.0,
        "ts_string": summary.timestamp.0.to_string(),
        "time": utc(summary.time),
        "base": summary.base,
        "needs": summary.needs,
        "keys": summary.keys,
        "bytes": summary.bytes,
        "stored_bytes": summary.stored_bytes,
    })
}

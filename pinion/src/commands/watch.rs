//! `pinion watch`: prints the changes of keys.

mod position_file;

use crate::cli::watch::WatchArguments;
use anyhow::ensure;
use pinion_bulk::watch_lines;
use pinion_client::{
    Commits, Error, Refusal, Timestamp, TxnRefusal, WatchFrom, WatchRange, Watcher,
};
use pinion_console::connection::block_on;
use pinion_console::exit;
use pinion_console::failure::{Failure, warn_promptly};
use pinion_console::printer::{Printer, print};
use pinion_console::text::Notation;
use position_file::{PositionFile, Saved};
use std::process::ExitCode;
use std::time::Duration;

/// Runs the mode.
pub(crate) fn run(arguments: &WatchArguments) -> anyhow::Result<ExitCode> {
    let usage = |error: anyhow::Error| Failure::new(exit::USAGE, format!("{error:#}"));
    let range = range_of(arguments).map_err(usage)?;
    let new_file = |path| PositionFile::new(path, &range, arguments.after);
    let mut file = arguments.position_file.as_deref().map(new_file);
    let saved = file.as_mut().map(PositionFile::read).transpose().map_err(usage)?.flatten();
    let arguments = arguments.clone();
    block_on(async move {
        watch(&arguments, &range, file, saved).await.map_err(|error| explain(error, &arguments))
    })
}

fn range_of(arguments: &WatchArguments) -> anyhow::Result<WatchRange> {
    let notation = Notation::new(arguments.hex);
    let (start, end) =
        match arguments.key.as_deref().map(|key| notation.argument(key)).transpose()? {
            Some(key) => {
                ensure!(!key.is_empty(), "the key is empty");
                (key.clone(), [key, vec![0]].concat())
            }
            None => notation.range(&arguments.range)?,
        };
    let range = match arguments.txn {
        true => WatchRange::txn(&start, &end),
        false => WatchRange::raw(&start, &end).family(arguments.family),
    };
    range.stored()?;
    Ok(range)
}

async fn watch(
    arguments: &WatchArguments,
    range: &WatchRange,
    mut file: Option<PositionFile>,
    saved: Option<Saved>,
) -> anyhow::Result<ExitCode> {
    let cluster = arguments.connection.open().await?;
    let is_resumed = saved.is_some();
    let from = match (saved, arguments.after) {
        (Some(saved), _) => saved.resume_in(cluster.id())?,
        (None, Some(after)) => WatchFrom::After(Timestamp(after)),
        (None, None) => WatchFrom::Now,
    };
    let mut watcher = match cluster.watch(range, from).await {
        // The cluster had issued the mark in the file, so it has gone back.
        Err(Error::Txn(TxnRefusal::FromFuture(_))) if is_resumed => Err(Error::WatchLost),
        begun => begun,
    }?;
    let mut save =
        |watcher: &Watcher| file.as_mut().map_or(Ok(()), |it| it.save(cluster.id(), watcher));
    save(&watcher)?;
    warn_promptly("watching");
    let printer =
        Printer { notation: Notation::new(arguments.hex), output: arguments.connection.output };
    let (mut commits, mut count) = (Commits::default(), 0);
    while arguments.limit.is_none_or(|limit| count < limit) {
        let before = watcher.mark();
        let batch = match watcher.poll(Duration::MAX).await {
            Err(error @ Error::TimedOut { .. }) => {
                warn_promptly(format_args!("still watching, but a region is unreachable: {error}"));
                continue;
            }
            Err(Error::OtherCluster { address, .. }) => {
                warn_promptly(format_args!(
                    "the store at {address} now belongs to another cluster"
                ));
                return Err(Error::WatchLost.into());
            }
            batch => batch?,
        };
        let events = match arguments.txn {
            true => commits.push(batch).into_iter().flat_map(|commit| commit.events).collect(),
            false => batch.events,
        };
        let mut text: String =
            events.iter().map(|event| watch_lines::event(&printer, event)).collect();
        if arguments.marks && watcher.mark() > before {
            text += &watch_lines::mark(&printer, watcher.mark());
        }
        print(text.as_bytes())?;
        count += events.len();
        save(&watcher)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Gives an error of a watch its exit status.
fn explain(error: anyhow::Error, arguments: &WatchArguments) -> anyhow::Error {
    let (status, advice) = match error.downcast_ref::<Error>() {
        Some(Error::WatchLost) => (exit::AGAIN, ""),
        Some(Error::Txn(TxnRefusal::TooOld(_))) => {
            (exit::AGAIN, "; begin a new watch, and scan the range again")
        }
        Some(
            Error::Txn(TxnRefusal::FromFuture(_)) | Error::Refused(Refusal::InvalidArgument(_)),
        ) => (exit::USAGE, ""),
        _ => return error,
    };
    let file = arguments.position_file.as_ref().filter(|it| status == exit::AGAIN && it.exists());
    let removal = file.map_or_default(|it| format!("; remove {} first", it.display()));
    Failure::new(status, format!("{error:#}{advice}{removal}")).into()
}

//! `pinion restore`: writes a backup into a cluster.

use super::progress::Progress;
use super::{destination, failure, summary_json};
use crate::cli::backup::{KeyKind, RestoreArguments};
use pinion_backup::{Dates, Error, RestoreOptions, Restored, Until};
use pinion_bulk::rows::counted;
use pinion_client::Zone;
use pinion_console::connection::block_on;
use pinion_console::exit;
use pinion_console::failure::{Failure, warn};
use pinion_console::keys::RangeArguments;
use pinion_console::printer::{Output, json_line, line};
use pinion_console::text::Notation;
use serde_json::json;
use std::process::ExitCode;

/// Restores a backup, and prints how many keys were written.
pub(crate) fn run(arguments: RestoreArguments) -> anyhow::Result<ExitCode> {
    pinion_store::allocator::begin_streaming();
    let options = options(&arguments)?;
    let destination = destination::for_restoring(&arguments.destination, &arguments.trust)?;
    let RestoreArguments { connection, priority, prefix, start, end, continues, .. } = arguments;
    let output = connection.output;
    let (restored, dates) = block_on(async move {
        let cluster = connection.open_with(priority).await?;
        let progress = Progress::new("restore {wide_bar} {bytes}/{total_bytes}, {eta} left")?;
        let show = |event| progress.show(event);
        let restored = pinion_backup::restore(&cluster, &destination, &options, &show).await;
        let has_begun = progress.end();
        let restored = restored.map_err(|error| match &error {
            Error::LaterCommits { backup, .. } => {
                let verb = if continues { "keep --continue, and add" } else { "pass" };
                let advice = format!(
                    "nothing was written; {verb} --until latest for all commits, --until TIME for \
                     those up to a time, or --backup {backup} for none"
                );
                failure(&error, &advice)
            }
            _ => failure(&error, &with_omissions(advice(&error, has_begun))),
        })?;
        let dates = match restored.until {
            Some(_) => Dates::for_messages(&destination).await,
            None => Dates::default(),
        };
        Ok((restored, dates))
    })?;
    let Restored { backup, keys, expired, timestamp, changes, until, left_out, .. } = restored;
    for omission in &left_out {
        warn(format_args!("warning: {}", omission.text));
    }
    let omitted: Vec<_> = left_out.iter().map(|omission| omission.kind).collect();
    let is_empty = !continues && keys + expired + changes == 0;
    if is_empty && prefix.is_some() {
        warn("warning: the backup has no key with this prefix");
    } else if is_empty && (start.is_some() || end.is_some()) {
        warn("warning: the backup has no key in this range");
    }
    if matches!(until, Some(Until::Latest)) && timestamp == backup.timestamp {
        warn("warning: `pinion backup follow` has kept no time after this backup");
    }
    let left_out = if expired > 0 {
        format!(", and left out {}", counted(expired, "expired key"))
    } else {
        String::new()
    };
    let later = until
        .map(|_| format!("; then {} until {}", counted(changes, "change"), dates.text(timestamp)));
    let later = later.unwrap_or_default();
    match output {
        Output::Json => {
            json_line(&json!({
                "backup": summary_json(&backup),
                "keys": keys,
                "expired": expired,
                "changes": changes,
                "left_out": omitted,
                "ts": timestamp.0,
                "ts_string": timestamp.to_string(),
            }))?;
        }
        Output::Plain => {
            line(format!("restored {keys} keys of {}{left_out}{later}", backup.id).as_bytes())?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn options(arguments: &RestoreArguments) -> Result<RestoreOptions, Failure> {
    let mut options = RestoreOptions::default()
        .settings(!arguments.no_settings)
        .continues(arguments.continues)
        .bytes_per_second(arguments.rate)
        .parallel(arguments.parallel);
    if arguments.users || arguments.no_users {
        options = options.users(arguments.users);
    }
    if let Some(backup) = arguments.backup {
        options = options.backup(backup);
    }
    if let Some(until) = arguments.until {
        if arguments.only == Some(KeyKind::Raw) {
            return Err(Failure::new(exit::USAGE, "--until is for transactional keys"));
        }
        options = options.until(until);
    }
    if let Some(prefix) = &arguments.prefix {
        let prefix = Notation::new(arguments.hex).argument(prefix);
        let prefix = prefix.map_err(|error| Failure::new(exit::USAGE, error.to_string()))?;
        // A shell variable that is not set must not restore everything.
        if prefix.is_empty() {
            return Err(Failure::new(
                exit::USAGE,
                "--prefix is empty; omit it to restore all keys",
            ));
        }
        options = options.prefix(&prefix);
    }
    if arguments.start.is_some() || arguments.end.is_some() {
        let (start, end) = range(arguments)?;
        options = options.range(&start, &end);
    }
    Ok(match arguments.only {
        Some(KeyKind::Raw) => options.only(Zone::Raw),
        Some(KeyKind::Txn) => options.only(Zone::Transactional),
        None => options,
    })
}

/// An empty end is no end.
fn range(arguments: &RestoreArguments) -> Result<(Vec<u8>, Vec<u8>), Failure> {
    let RestoreArguments { start, end, hex, .. } = arguments;
    let given = RangeArguments { start: start.clone(), end: end.clone(), prefix: None };
    let range = Notation::new(*hex).range(&given);
    let (start, end) = range.map_err(|error| Failure::new(exit::USAGE, error.to_string()))?;
    // Shell variables that are not set must not restore everything.
    if start.is_empty() && end.is_empty() {
        let text = "--start and --end are empty; omit them to restore all keys";
        return Err(Failure::new(exit::USAGE, text));
    }
    if !end.is_empty() && start >= end {
        return Err(Failure::new(exit::USAGE, "--start must be before --end"));
    }
    Ok((start, end))
}

/// Adds all that the advised options leave out, which is more than the error is about.
fn with_omissions(advice: &str) -> String {
    let omissions = [
        ("--no-users", "all users, roles and limits"),
        ("--no-settings", "all rules and settings, and without --users all quotas"),
    ];
    let advised = omissions.into_iter().filter(|(option, _)| advice.contains(option));
    advised.fold(advice.to_owned(), |text, (option, what)| {
        format!("{text}; {option} leaves out {what}")
    })
}

/// The advice if the revocations or the newest access table cannot be had.
fn advice_on_access(error: &Error) -> Option<&'static str> {
    Some(match error {
        Error::Revocations(cause) if matches!(**cause, pinion_client::Error::Denied(_)) => {
            "no key was written; restore as an administrator"
        }
        Error::Revocations(_) => "no key was written",
        Error::CallerRevoked => {
            "no key was written; restore as another administrator, or renew the certificate with \
             --new-key"
        }
        Error::LaterRevocations { .. } => {
            "no key was written; pass --key-file with its key, or move that backup's folder away \
             to restore without its revocations"
        }
        Error::RevocationFile(cause)
            if matches!(**cause, Error::MissingKey { .. } | Error::WrongKey { .. }) =>
        {
            "no key was written; pass --key-file with its key, or move the file away to restore \
             without the revocations after the last backup"
        }
        Error::RevocationFile(_) => {
            "no key was written; move the file away to restore without the revocations after the \
             last backup"
        }
        Error::NewestAccess(cause)
            if matches!(**cause, Error::MissingKey { .. } | Error::WrongKey { .. }) =>
        {
            "nothing was written; pass --key-file with its key, or --no-users"
        }
        Error::NewestAccess(_) => {
            "nothing was written; pass --no-users, or move the file out of the destination to \
             restore the last users that can be read"
        }
        _ => return None,
    })
}

fn advice(error: &Error, has_begun: bool) -> &'static str {
    if let Some(advice) = advice_on_access(error) {
        return advice;
    }
    match error {
        Error::Occupied { .. } => {
            "restore into an empty cluster, or a --prefix or range without keys (--only names \
             their kind), or pass --continue if a restore was interrupted"
        }
        Error::Configuration { .. } => {
            "no key was written; give the cluster the stores and labels that it needs, or pass \
             --no-settings"
        }
        Error::KeyRights(_) => {
            "nothing was written; restore as an administrator, or only a --prefix that this user \
             may write"
        }
        Error::LeaseRights => "nothing was written",
        Error::LargeLease => "upgrade all stores, and then run the restore again with --continue",
        Error::UserRights(_) => {
            "restore as an administrator, or pass --no-users, and --no-settings for the quotas"
        }
        Error::WhetherUsers => "keep --continue, and add --users or --no-users",
        Error::Differs { .. } if has_begun => {
            "the restore is unfinished: delete that key and pass --continue, or give up with \
             `pinion backup abandon-restore`"
        }
        Error::OtherLimit { .. } | Error::LimitRefused { .. } if has_begun => {
            "the keys are restored; fix that and pass --continue, or leave out the quotas with \
             --no-settings and without --users"
        }
        Error::LimitRefused { .. } => "no key was written; fix that, or pass --no-users",
        Error::OtherLimit { .. } => {
            "nothing was written; remove it from the cluster, or keep it: with --no-users for a \
             limit, and for a quota with --no-settings and without --users"
        }
        Error::LeaseRecord { .. } => "restore into a new cluster, or the other keys by --prefix",
        Error::OtherRights { .. } => "remove it from the cluster, or pass --no-users",
        Error::WhichRestore(_) => "give its --prefix, --start, --end and --only again",
        Error::TooLarge { .. } => {
            "raise limits.value_max or limits.message_max in the stores' configuration, and \
             --continue resumes from there"
        }
        Error::Format { .. } | Error::Missing { .. } | Error::MissingBase { .. } if !has_begun => {
            "`pinion backup list` shows the backups that --backup can take in its place"
        }
        Error::OutOfReach { .. } => "`pinion backup list` shows the times that can be restored",
        _ if has_begun => "some keys may be restored; --continue resumes from there",
        _ => "",
    }
}

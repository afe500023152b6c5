//! `pinion txn`: reads and writes transactional keys of a running cluster.

mod file;
mod step;

pub(super) use step::Step;

use super::raw::value_argument;
use crate::cli::txn::{TxnArguments, TxnCommand};
use anyhow::{Context as _, ensure};
use futures_util::{Stream, TryStreamExt as _};
use pinion_bulk::scan::print_snapshot;
use pinion_client::administration::Holder;
use pinion_client::{
    Cluster, ComputeError, Error, GcBarrier, LeaseError, Operation, SafePointsReport, Timestamp,
    Transaction, TxnOptions, TxnOutcome, TxnRange, TxnRefusal, Version,
};
use pinion_console::connection::{ConnectArguments, block_on, finish_cleanups};
use pinion_console::failure::{Failure, warn};
use pinion_console::printer::{
    Output, Printer, TERMINAL_ROWS, json_line, line, row_limit, warn_of_limit,
};
use pinion_console::signals::{Signals, die_of};
use pinion_console::snapshot::AtArguments;
use pinion_console::text::Notation;
use pinion_console::{exit, text};
use serde_json::json;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use std::os::unix::ffi::OsStrExt as _;
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

/// Runs the mode.
pub(crate) fn run(arguments: &TxnArguments) -> anyhow::Result<ExitCode> {
    let notation = Notation::new(arguments.hex);
    let request = TxnRequest::new(&arguments.command, notation)
        .map_err(|error| Failure::new(exit::USAGE, format!("{error:#}")))?;
    let arguments = arguments.clone();
    block_on(async move {
        let call = TxnContext::open(&arguments.connection, notation).await?;
        let is_write = matches!(request, TxnRequest::Run(_) | TxnRequest::DeleteRange(..));
        let work = Box::pin(call.run(request));
        let ended = if is_write {
            let signals = Signals::delay(&[SIGINT, SIGTERM, SIGHUP])?;
            let ended = signals.cancel(work).await;
            call.finish_cleanups().await;
            signals.take().map_or(ended, Err).unwrap_or_else(|signal| die_of(signal))
        } else {
            work.await
        };
        ended.map_err(|error| explain(error, &arguments.connection, notation))
    })
}

/// Gives the error of a transaction its exit status, and says what to do next.
pub(crate) fn explain(
    error: anyhow::Error,
    connection: &ConnectArguments,
    notation: Notation,
) -> anyhow::Error {
    let (status, advice) = match error.downcast_ref::<Error>() {
        Some(
            Error::Txn(TxnRefusal::ConditionFailed(_))
            | Error::Lease(LeaseError::Ended(_))
            | Error::Compute(ComputeError::OutOfBounds { .. }),
        ) => (exit::NOT_FOUND, String::new()),
        Some(Error::LockHeld(_)) => (exit::AGAIN, String::new()),
        Some(Error::TxnUndetermined { start_ts, primary }) => {
            let store = &connection.connect;
            let hex = if notation == Notation::Hex { " --hex" } else { "" };
            // For a shell.
            let primary = notation.show(primary).replace('\'', "\\x27");
            let command = format!("pinion txn --connect {store}{hex} outcome {start_ts}");
            (exit::UNKNOWN, format!("; ask with: {command} '{primary}'"))
        }
        // A read of the past, or a question about a transaction: another try is no use.
        Some(Error::Txn(TxnRefusal::TooOld(_))) => {
            let advice = format!(
                "; old versions are kept for the retention (the setting txn.retention_seconds, {} \
                 by default); to keep a state for longer, run `pinion txn safe-point --hold NAME \
                 --for TIME` before it is too old; a scan or an export holds its state \
                 up to the age of the cluster's setting hold_max",
                pinion_store::config::TxnSection::default().retention_seconds
            );
            (exit::ERROR, advice)
        }
        Some(refused) if refused.is_retryable() => {
            (exit::AGAIN, "; nothing was changed, run it again".to_owned())
        }
        _ => return error,
    };
    Failure::new(status, format!("{error:#}{advice}")).into()
}

/// A command with its keys and values as bytes.
pub(super) enum TxnRequest {
    Get { key: Vec<u8>, at: AtArguments, exact: bool },
    Scan { range: TxnRange, limit: usize, keys_only: bool, at: AtArguments },
    Run(Vec<Step>),
    DeleteRange(Vec<u8>, Vec<u8>),
    Locks { older: Duration, limit: usize },
    History { key: Vec<u8>, limit: usize },
    Resolve { older: Duration, limit: usize },
    SafePoint(Option<Hold>),
    Outcome(Timestamp, Vec<u8>),
    Timestamp,
}

/// A change of a GC barrier.
pub(super) struct Hold {
    owner: String,
    /// `None` is the present.
    at: Option<Timestamp>,
    /// Zero removes the barrier.
    lasts: Duration,
}

impl TxnRequest {
    pub(super) fn new(command: &TxnCommand, notation: Notation) -> anyhow::Result<Self> {
        let compute = |key, operation| {
            anyhow::Ok(Self::Run(vec![Step::Compute(notation.argument(key)?, operation)]))
        };
        let rows = |limit: Option<usize>| row_limit(limit, TERMINAL_ROWS);
        Ok(match command {
            TxnCommand::Get { key, at, exact } => {
                Self::Get { key: notation.argument(key)?, at: *at, exact: *exact }
            }
            TxnCommand::Put { key, value, lease } => {
                let (key, value) = (notation.argument(key)?, value_argument(value, notation)?);
                Self::Run(vec![Step::put(key, value, *lease)])
            }
            TxnCommand::Delete { key } => Self::Run(vec![Step::Delete(notation.argument(key)?)]),
            TxnCommand::DeleteRange(keys) => {
                let (start, end) = keys.range(notation)?;
                Self::DeleteRange(start, end)
            }
            TxnCommand::Add { key, amount, min, max } => {
                let bounds = min.unwrap_or(i64::MIN)..=max.unwrap_or(i64::MAX);
                ensure!(!bounds.is_empty(), "--min is more than --max");
                compute(key, Operation::add_within(*amount, bounds))?
            }
            TxnCommand::Append { key, value } => {
                compute(key, Operation::append(&value_argument(value, notation)?))?
            }
            TxnCommand::Max(given) => compute(&given.key, Operation::max(given.number))?,
            TxnCommand::Min(given) => compute(&given.key, Operation::min(given.number))?,
            TxnCommand::Scan { range, limit, reverse, keys_only, at } => {
                let (start, end) = notation.range(range)?;
                let range = TxnRange::new(&start, &end).reverse(*reverse);
                Self::Scan { range, limit: rows(*limit), keys_only: *keys_only, at: *at }
            }
            TxnCommand::Cas { key, value, expect, absent: _ } => {
                let key = notation.argument(key)?;
                let condition = match expect {
                    None => Step::Absent(key.clone()),
                    Some(value) => Step::Equals(key.clone(), notation.argument(value)?),
                };
                Self::Run(vec![condition, Step::Put(key, value_argument(value, notation)?)])
            }
            TxnCommand::Run(input) => Self::Run(file::read(input, notation)?),
            TxnCommand::Locks { older, limit } => {
                Self::Locks { older: older.unwrap_or_default(), limit: rows(*limit) }
            }
            TxnCommand::History { key, limit } => {
                Self::History { key: notation.argument(key)?, limit: rows(*limit) }
            }
            TxnCommand::Resolve { older, limit } => {
                let limit = limit.unwrap_or(usize::MAX);
                Self::Resolve { older: older.unwrap_or_default(), limit }
            }
            TxnCommand::SafePoint { hold, lasts, at, release } => {
                let owner = hold.clone().or_else(|| release.clone());
                ensure!(owner.is_some() || lasts.is_none(), "--for holds nothing without --hold");
                ensure!(
                    hold.is_none() || lasts.is_none_or(|lasts| lasts >= Duration::from_millis(1)),
                    "--for takes 1ms at least; --release removes the hold"
                );
                Self::SafePoint(owner.map(|owner| Hold {
                    owner,
                    at: at.map(Timestamp),
                    // Nothing to hold is to let go.
                    lasts: lasts.filter(|_| hold.is_some()).unwrap_or_default(),
                }))
            }
            TxnCommand::Outcome { start_ts, primary } => {
                // As the error has printed it.
                Self::Outcome(Timestamp(*start_ts), notation.field(primary.as_bytes())?)
            }
            TxnCommand::Timestamp => Self::Timestamp,
        })
    }
}

/// A connection, and how its answers are printed.
pub(super) struct TxnContext {
    pub(super) client: Cluster,
    pub(super) printer: Printer,
    pub(super) options: TxnOptions,
}

impl TxnContext {
    pub(super) async fn open(
        connection: &ConnectArguments,
        notation: Notation,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            client: connection.open().await?,
            printer: Printer { notation, output: connection.output },
            options: TxnOptions { timeout: connection.timeout, ..TxnOptions::default() },
        })
    }

    /// Waits until the locks of ended transactions are removed.
    pub(super) async fn finish_cleanups(&self) {
        finish_cleanups(&self.client).await;
    }

    pub(super) async fn run(&self, request: TxnRequest) -> anyhow::Result<ExitCode> {
        match request {
            TxnRequest::Get { key, at, exact } => {
                let value = at.snapshot(&self.client).await?.get(&key).await?;
                self.printer.value(&key, value.as_deref(), exact)
            }
            TxnRequest::Scan { range, limit, keys_only, at } => {
                let snapshot = at.snapshot(&self.client).await?;
                print_snapshot(&snapshot, &self.printer, range, limit, keys_only).await?;
                Ok(ExitCode::SUCCESS)
            }
            TxnRequest::Run(steps) => {
                let work = async |transaction: &Transaction| {
                    for step in &steps {
                        step.play(transaction).await?;
                    }
                    Ok(())
                };
                self.client.transact(self.options.clone(), work).await?;
                self.printer.done()
            }
            TxnRequest::DeleteRange(start, end) => self.delete_range(&start, &end).await,
            TxnRequest::Locks { older, limit } => self.locks(older, limit).await,
            TxnRequest::History { key, limit } => self.history(&key, limit).await,
            TxnRequest::Resolve { older, limit } => self.resolve(older, limit).await,
            TxnRequest::SafePoint(hold) => self.safe_point(hold).await,
            TxnRequest::Outcome(start_ts, primary) => {
                let committed = self.client.txn_outcome(start_ts, &primary).await?;
                match self.printer.output {
                    Output::Json => {
                        json_line(&json!({
                            "committed": committed.map(|ts| ts.0),
                            "committed_string": committed.map(|ts| ts.0.to_string()),
                        }))?;
                    }
                    Output::Plain => {
                        let text = committed.map_or_else(
                            || "rolled back".to_owned(),
                            |committed| format!("committed at {committed}"),
                        );
                        line(text.as_bytes())?;
                    }
                }
                Ok(ExitCode::SUCCESS)
            }
            TxnRequest::Timestamp => {
                let timestamp = self.client.timestamp().await?;
                match self.printer.output {
                    Output::Json => json_line(&json!({
                        "timestamp": timestamp.0,
                        "timestamp_string": timestamp.0.to_string(),
                    }))?,
                    Output::Plain => line(timestamp.to_string().as_bytes())?,
                }
                Ok(ExitCode::SUCCESS)
            }
        }
    }

    async fn delete_range(&self, start: &[u8], end: &[u8]) -> anyhow::Result<ExitCode> {
        let (mut deleted, mut next) = (0, Some(start.to_vec()));
        while let Some(start) = next {
            let (count, resume) =
                match self.client.delete_txn_page(&start, end, self.options.timeout).await {
                    Err(error) if deleted == 0 && !error.is_undetermined() => {
                        return Err(error.into());
                    }
                    // Other errors' advice says that nothing was changed.
                    Err(error) if error.is_retryable() => {
                        let text = format!("the range may be removed in part: {error}");
                        return Err(Failure::new(exit::AGAIN, text).into());
                    }
                    page => page.context("the range may be removed in part")?,
                };
            (deleted, next) = (deleted + count, resume);
        }
        match self.printer.output {
            Output::Json => json_line(&json!({ "deleted": deleted }))?,
            Output::Plain => line(deleted.to_string().as_bytes())?,
        }
        Ok(ExitCode::SUCCESS)
    }

    async fn history(&self, key: &[u8], limit: usize) -> anyhow::Result<ExitCode> {
        let mut versions = pin!(at_most(limit, "versions", self.client.history_stream(key)));
        let mut is_found = false;
        while let Some(Version { commit_ts, value }) = versions.try_next().await? {
            is_found = true;
            let value = value.map(|value| self.printer.show(&value));
            match self.printer.output {
                Output::Json => json_line(&json!({
                    "commit_ts": commit_ts.0,
                    "commit_ts_string": commit_ts.0.to_string(),
                    "value": value,
                }))?,
                Output::Plain => {
                    let text = value.map_or_else(
                        || format!("{commit_ts}\tdeleted"),
                        |value| format!("{commit_ts}\tput\t{value}"),
                    );
                    line(text.as_bytes())?;
                }
            }
        }
        if is_found { Ok(ExitCode::SUCCESS) } else { self.printer.not_found(key) }
    }

    async fn resolve(&self, older: Duration, limit: usize) -> anyhow::Result<ExitCode> {
        let now = self.client.timestamp().await?;
        let older_ms = u64::try_from(older.as_millis())?;
        let locks = self.client.lock_stream(now.minus_ms(older_ms));
        let mut locks = pin!(at_most(limit, "locks", locks));
        while let Some(lock) = locks.try_next().await? {
            let (outcome, commit_ts) = match self.client.resolve(&lock).await? {
                TxnOutcome::Committed(commit_ts) => ("committed", Some(commit_ts.0)),
                TxnOutcome::RolledBack => ("rolled back", None),
                TxnOutcome::Alive => ("alive", None),
            };
            let key = self.printer.show(&lock.key);
            match self.printer.output {
                Output::Json => json_line(&json!({
                    "key": key,
                    "start_ts": lock.start_ts.0,
                    "start_ts_string": lock.start_ts.0.to_string(),
                    "outcome": outcome,
                    "commit_ts": commit_ts,
                    "commit_ts_string": commit_ts.map(|ts| ts.to_string()),
                }))?,
                Output::Plain => line(format!("{key}\t{}\t{outcome}", lock.start_ts).as_bytes())?,
            }
        }
        Ok(ExitCode::SUCCESS)
    }

    async fn safe_point(&self, hold: Option<Hold>) -> anyhow::Result<ExitCode> {
        let report = match hold {
            None => self.client.safe_points().await?,
            Some(Hold { owner, at, lasts }) => {
                if lasts.is_zero() {
                    let barriers = self.client.safe_points().await?.barriers;
                    if barriers.iter().all(|barrier| barrier.owner != owner) {
                        warn(format_args!("there is no barrier named {owner:?}"));
                    }
                }
                let ts = match at {
                    Some(ts) => ts,
                    None => self.held_by(&owner).await?,
                };
                let ttl_ms = u64::try_from(lasts.as_millis())?;
                self.client.set_gc_barrier(GcBarrier { owner, ts, ttl_ms }).await?
            }
        };
        self.print_safe_points(report).await
    }

    async fn print_safe_points(&self, report: SafePointsReport) -> anyhow::Result<ExitCode> {
        let SafePointsReport { txn, gc, barriers, holders } = report;
        let calendar = self.client.calendar().await?;
        let now = self.client.time().await?.earliest;
        let age = |ts: Timestamp| {
            let date = calendar.time_of(ts).map_or(ts.nominal_time(), |date| date.earliest);
            Duration::from_secs(now.since(date).as_secs())
        };
        match self.printer.output {
            Output::Json => {
                let holds = barriers.iter().map(|barrier| {
                    json!({
                        "owner": barrier.owner,
                        "timestamp": barrier.ts.0,
                        "timestamp_string": barrier.ts.0.to_string(),
                        "ttl_ms": barrier.ttl_ms,
                    })
                });
                let holds: Vec<_> = holds.collect();
                let holders = holders.iter().map(|holder| {
                    json!({
                        "user": holder.user,
                        "holds": holder.holds,
                        "timestamp": holder.oldest_ts.0,
                        "timestamp_string": holder.oldest_ts.0.to_string(),
                    })
                });
                json_line(&json!({
                    "transactions": txn.0,
                    "transactions_string": txn.0.to_string(),
                    "snapshots": gc.0,
                    "snapshots_string": gc.0.to_string(),
                    "held": holds,
                    "holders": holders.collect::<Vec<_>>(),
                }))?;
            }
            Output::Plain => {
                let (txn_age, gc_age) = (age(txn), age(gc));
                line(
                    format!(
                        "transactions are served that began at {txn} or later: {txn_age:?} ago"
                    )
                    .as_bytes(),
                )?;
                let snapshots = match gc {
                    Timestamp::ZERO => "all snapshots are served".to_owned(),
                    gc => format!("snapshots are served from {gc} on: {gc_age:?} ago"),
                };
                line(snapshots.as_bytes())?;
                for GcBarrier { owner, ts, ttl_ms } in barriers {
                    let left = Duration::from_secs(ttl_ms / 1000);
                    let owner = text::name(&owner);
                    line(format!("{owner} holds {ts}, for {left:?} more").as_bytes())?;
                }
                for Holder { user, holds, oldest_ts } in holders {
                    let who = match user.as_str() {
                        "" => "programs hold".to_owned(),
                        user => format!("user {} holds", text::name(user)),
                    };
                    let ago = age(oldest_ts);
                    line(format!("{who} {oldest_ts}: {ago:?} ago (holds: {holds})").as_bytes())?;
                }
            }
        }
        Ok(ExitCode::SUCCESS)
    }

    /// The timestamp that a GC barrier keeps, so that renewing it keeps the same; a new one if
    /// there is no such barrier.
    async fn held_by(&self, owner: &str) -> Result<Timestamp, Error> {
        let barriers = self.client.safe_points().await?.barriers;
        match barriers.iter().find(|barrier| barrier.owner == owner) {
            Some(barrier) => Ok(barrier.ts),
            None => self.client.timestamp().await,
        }
    }

    async fn locks(&self, older: Duration, limit: usize) -> anyhow::Result<ExitCode> {
        let now = self.client.timestamp().await?;
        let older_ms = u64::try_from(older.as_millis())?;
        let locks = self.client.lock_stream(now.minus_ms(older_ms));
        let mut locks = pin!(at_most(limit, "locks", locks));
        while let Some(lock) = locks.try_next().await? {
            let age_ms = now.physical_ms().saturating_sub(lock.start_ts.physical_ms());
            let (key, primary) = (self.printer.show(&lock.key), self.printer.show(&lock.primary));
            match self.printer.output {
                Output::Json => json_line(&json!({
                    "key": key,
                    "start_ts": lock.start_ts.0,
                    "start_ts_string": lock.start_ts.0.to_string(),
                    "primary": primary,
                    "age_ms": age_ms,
                }))?,
                Output::Plain => {
                    line(format!("{key}\t{}\t{primary}\t{age_ms}ms", lock.start_ts).as_bytes())?;
                }
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// The first `limit` rows. Tells the user if there are more.
fn at_most<T>(
    limit: usize,
    name: &'static str,
    rows: impl Stream<Item = Result<T, Error>>,
) -> impl Stream<Item = Result<T, Error>> {
    let mut count: usize = 0;
    rows.try_take_while(move |_| {
        count += 1;
        if count > limit {
            warn_of_limit(limit, name);
        }
        std::future::ready(Ok(count <= limit))
    })
}

//! `pinion raw`: reads and writes raw keys of a running store.

use crate::cli::raw::{RawArguments, RawCommand};
use anyhow::{Context as _, ensure};
use pinion_bulk::batch_put::Load;
use pinion_bulk::options::file::BatchPutArguments;
use pinion_bulk::scan::print_raw;
use pinion_client::{Cluster, Scan};
use pinion_console::connection::block_on;
use pinion_console::exit;
use pinion_console::failure::{Failure, warn};
use pinion_console::printer::{Printer, TERMINAL_ROWS, row_limit};
use pinion_console::text::Notation;
use pinion_types::ColumnFamily;
use std::ffi::OsStr;
use std::io::Read as _;
use std::process::ExitCode;
use std::time::Duration;

/// Runs the mode.
pub(crate) fn run(arguments: &RawArguments) -> anyhow::Result<ExitCode> {
    let notation = Notation::new(arguments.hex);
    let request = RawRequest::new(&arguments.command, arguments.family, notation)
        .map_err(|error| Failure::new(exit::USAGE, format!("{error:#}")))?;
    let arguments = arguments.clone();
    block_on(async move {
        let client = arguments.connection.open().await?;
        let printer = Printer { notation, output: arguments.connection.output };
        RawContext { client, printer, family: arguments.family }.run(request).await
    })
}

/// A command with its keys and values as bytes.
pub(super) enum RawRequest {
    Get { key: Vec<u8>, exact: bool },
    Put(Vec<u8>, Vec<u8>, Option<Duration>),
    Delete(Vec<u8>),
    Scan { scan: Scan, limit: usize },
    BatchPut(Box<Load>),
    DeleteRange(Vec<u8>, Vec<u8>),
    Cas { key: Vec<u8>, expected: Option<Vec<u8>>, value: Vec<u8>, ttl: Option<Duration> },
    Ttl(Vec<u8>),
}

impl RawRequest {
    pub(super) fn is_write(&self) -> bool {
        !matches!(self, Self::Get { .. } | Self::Scan { .. } | Self::Ttl(_))
    }

    pub(super) fn new(
        command: &RawCommand,
        family: ColumnFamily,
        notation: Notation,
    ) -> anyhow::Result<Self> {
        if let RawCommand::Put { ttl, .. }
        | RawCommand::Cas { ttl, .. }
        | RawCommand::BatchPut(BatchPutArguments { ttl, .. }) = command
        {
            ensure!(
                ttl.is_none_or(|ttl| ttl >= Duration::from_millis(1)),
                "--ttl takes 1ms at least; without --ttl a key lives for ever"
            );
        }
        Ok(match command {
            RawCommand::Get { key, exact } => {
                Self::Get { key: notation.argument(key)?, exact: *exact }
            }
            RawCommand::Put { key, value, ttl } => {
                Self::Put(notation.argument(key)?, value_argument(value, notation)?, *ttl)
            }
            RawCommand::Delete { key } => Self::Delete(notation.argument(key)?),
            RawCommand::Scan { range, limit, reverse, keys_only } => {
                let (start, end) = notation.range(range)?;
                let scan = Scan {
                    start,
                    end,
                    reverse: *reverse,
                    keys_only: *keys_only,
                    ..Scan::default()
                };
                Self::Scan { scan, limit: row_limit(*limit, TERMINAL_ROWS) }
            }
            RawCommand::BatchPut(arguments) => {
                Self::BatchPut(Box::new(Load::open(arguments, family, notation)?))
            }
            RawCommand::DeleteRange(keys) => {
                let (start, end) = keys.range(notation)?;
                if start == end && !end.is_empty() {
                    warn("warning: the range is empty, since its end is the first key to stay");
                }
                Self::DeleteRange(start, end)
            }
            RawCommand::Cas { key, value, expect, absent: _, ttl } => Self::Cas {
                key: notation.argument(key)?,
                expected: expect.as_deref().map(|value| notation.argument(value)).transpose()?,
                value: value_argument(value, notation)?,
                ttl: *ttl,
            },
            RawCommand::Ttl { key } => Self::Ttl(notation.argument(key)?),
        })
    }
}

/// A value of the command line, or standard input's bytes as they are for `-`.
pub(super) fn value_argument(value: &OsStr, notation: Notation) -> anyhow::Result<Vec<u8>> {
    if value != "-" {
        return notation.argument(value);
    }
    let mut bytes = Vec::new();
    std::io::stdin().read_to_end(&mut bytes).context("cannot read standard input")?;
    Ok(bytes)
}

/// A connection, and how its answers are printed.
pub(super) struct RawContext {
    pub(super) client: Cluster,
    pub(super) printer: Printer,
    pub(super) family: ColumnFamily,
}

impl RawContext {
    pub(super) async fn run(&self, request: RawRequest) -> anyhow::Result<ExitCode> {
        let (client, family) = (&self.client, self.family);
        match request {
            RawRequest::Get { key, exact } => {
                self.printer.value(&key, client.get(family, &key).await?.as_deref(), exact)
            }
            RawRequest::Put(key, value, ttl) => {
                client.put(family, &key, &value, ttl).await?;
                self.printer.done()
            }
            RawRequest::Delete(key) => {
                client.delete(family, &key).await?;
                self.printer.done()
            }
            RawRequest::Scan { scan, limit } => {
                print_raw(client, &self.printer, Scan { family, ..scan }, limit).await?;
                Ok(ExitCode::SUCCESS)
            }
            RawRequest::BatchPut(load) => {
                load.write(client).await?;
                self.printer.done()
            }
            RawRequest::DeleteRange(start, end) => {
                let mut regions = 0;
                match client.delete_range_counting(family, &start, &end, &mut regions).await {
                    Ok(()) => self.printer.done(),
                    Err(error) if regions == 0 && !error.is_undetermined() => Err(error.into()),
                    Err(error) => Err(error).context("the range may be removed in part"),
                }
            }
            RawRequest::Cas { key, expected, value, ttl } => {
                let swap =
                    client.compare_and_swap(family, &key, expected.as_deref(), &value, ttl).await?;
                self.printer.swap(swap.0, swap.1.as_deref())
            }
            RawRequest::Ttl(key) => {
                self.printer.remaining(&key, client.time_to_live(family, &key).await?)
            }
        }
    }
}

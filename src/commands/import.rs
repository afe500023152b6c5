//! `pinion import`: writes the pairs of a file, batch after batch.

mod json;
#[cfg(test)]
mod tests;

use super::connection::block_on;
use super::printer::{json_line, line};
use super::rows::{BatchOptions, Batches, Record, Records, Table, counted};
use super::text::Notation;
use super::txn;
use crate::cli::exit;
use crate::cli::export::{Existing, Format, ImportArguments, ImportCommand, ImportOptions};
use crate::cli::file::ExtraCells;
use crate::cli::raw::Output;
use crate::failure::Failure;
use anyhow::ensure;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use json::JsonLines;
use pinion_capnp::limits::{ENTRY_BYTES_MAX, RequestLimits};
use pinion_client::{Atomicity, Error, OperationKind, Operations, Transaction, TxnRefusal};
use pinion_types::ColumnFamily;
use pinion_types::map::HashSet;
use serde_json::json;
use std::io::Read;
use std::process::ExitCode;
use std::time::Duration;

/// Pairs of one transaction at most. More take more of a core's room for locks.
const TXN_PAIRS_MAX: usize = 4096;
/// Calls of compare-and-swap that are in flight at most.
const SWAPS_MAX: usize = 256;

/// Runs the mode.
pub(crate) fn run(arguments: &ImportArguments) -> anyhow::Result<ExitCode> {
    let mut import = Import::open(&arguments.command)
        .map_err(|error| Failure::new(exit::USAGE, format!("{error:#}; nothing was written")))?;
    let connection = arguments.connection.clone();
    block_on(async move {
        let call = txn::Call::open(&connection, Notation::Plain).await?;
        let ended = import.write(&call).await;
        import.batches.progress.finish_and_clear();
        call.finish_cleanups().await;
        ended?;
        import.report(connection.output).map(|()| ExitCode::SUCCESS)
    })
}

struct Import {
    options: ImportOptions,
    /// `None` for transactional keys.
    family: Option<ColumnFamily>,
    batches: Batches,
    /// Pairs that were left out because their keys exist.
    skipped: u64,
}

impl Import {
    fn open(command: &ImportCommand) -> anyhow::Result<Self> {
        let (options, family, ttl) = match command {
            ImportCommand::Raw { options, family, ttl } => (options, Some(family.cf), *ttl),
            ImportCommand::Txn(options) => (options, None, None),
        };
        ensure!(
            ttl != Some(Duration::ZERO),
            "with --ttl 0 the keys would expire at once; without --ttl they live for ever"
        );
        let format = Format::choose(options.format, &options.input.file)?;
        let is_raw = family.is_some();
        let batch = BatchOptions {
            family: family.unwrap_or(ColumnFamily::Default),
            ttl,
            pairs_max: if is_raw { RequestLimits::default().operations_max } else { TXN_PAIRS_MAX },
            bytes_max: options.batch_size.bytes().min(ENTRY_BYTES_MAX),
            has_many: true,
        };
        let batches = Batches::open(&options.input, batch, |input| {
            let records = parse(input, format, options)?;
            Ok(Box::new(Selection { records, options: options.clone(), is_raw }))
        })?;
        Ok(Self { options: options.clone(), family, batches, skipped: 0 })
    }

    async fn write(&mut self, call: &txn::Call) -> Result<(), Failure> {
        self.batches.progress.tick();
        let mut has_batch = !self.batches.batch.is_empty();
        while has_batch {
            self.skipped += self.send(call).await.map_err(|error| self.explain(&error))? as u64;
            has_batch = self.batches.advance().map_err(|error| {
                Failure::new(exit::USAGE, format!("{error:#}; {}", self.so_far()))
            })?;
        }
        Ok(())
    }

    /// Writes the current batch. Returns how many of its pairs were left out.
    async fn send(&self, call: &txn::Call) -> Result<usize, Error> {
        let (client, batch) = (&call.client, &self.batches.batch);
        let written = match (self.family, self.options.existing) {
            (Some(_), Existing::Replace) => {
                self.batches.put(client, Atomicity::PerRegion).await?;
                batch.len()
            }
            (Some(family), Existing::Keep) => {
                let swaps = stream::iter(first_puts(batch)).map(async |(key, value, ttl)| {
                    client.compare_and_swap(family, key, None, value, ttl).await
                });
                let count = async |sum, (swapped, _)| Ok(sum + usize::from(swapped));
                swaps.buffer_unordered(SWAPS_MAX).try_fold(0, count).await?
            }
            (None, existing) => {
                let work =
                    async |transaction: &Transaction| put(transaction, batch, existing).await;
                client.transact(call.options.clone(), work).await?
            }
        };
        Ok(batch.len() - written)
    }

    /// Adds to a batch's error the line that caused it, what is written, and how to go on.
    fn explain(&self, error: &Error) -> Failure {
        let (name, lines) = (self.options.input.name(), &self.batches.lines);
        let culprit = self.batches.culprit(error);
        let mut parts = vec![match culprit {
            Some(line) => format!("line {line} of {name}: {error}"),
            None => error.to_string(),
        }];
        let outcome = match self.family {
            Some(_) => "may be written in part",
            None if error.is_undetermined() => "may be written, all or none",
            None => "are not written",
        };
        parts.push(format!("lines {} to {} {outcome}", lines[0], lines[lines.len() - 1]));
        parts.extend((self.batches.written > 0).then(|| self.so_far()));
        match error {
            // A store closes the connection on a message that is too long.
            Error::Undetermined(_) | Error::Failed(_) => {
                parts.push("--batch-size must be below the stores' limits.message_max".to_owned());
            }
            Error::Txn(TxnRefusal::TooLarge { .. }) if culprit.is_none() => {
                parts.push("a smaller --batch-size may help".to_owned());
            }
            _ => {}
        }
        let status = match error {
            _ if error.is_undetermined() => exit::UNKNOWN,
            _ if error.is_retryable() => exit::AGAIN,
            _ => exit::ERROR,
        };
        Failure::new(status, parts.join("; "))
    }

    fn so_far(&self) -> String {
        let (pairs, line) = (counted(self.imported(), "pair"), self.batches.lines[0]);
        format!("{pairs} written before line {line}; --from-line {line} continues there")
    }

    fn imported(&self) -> u64 {
        self.batches.written - self.skipped
    }

    fn report(&self, output: Output) -> anyhow::Result<()> {
        if output == Output::Json {
            return json_line(&json!({ "imported": self.imported(), "skipped": self.skipped }));
        }
        let existing = match self.options.existing {
            _ if self.batches.written == 0 => String::new(),
            Existing::Replace => ", replacing any keys that existed".to_owned(),
            Existing::Keep => format!(", and kept {}", counted(self.skipped, "existing key")),
        };
        line(format!("imported {}{existing}", counted(self.imported(), "pair")).as_bytes())
    }
}

fn parse(
    input: Box<dyn Read>,
    format: Format,
    options: &ImportOptions,
) -> anyhow::Result<Box<dyn Records>> {
    let (file, notation) = (&options.input, Notation::new(options.hex));
    Ok(match format {
        Format::Jsonl => Box::new(JsonLines::new(input, file, notation)?),
        table => Box::new(Table::new(input, file, table == Format::Csv, notation)?),
    })
}

/// The pairs of a file that an import takes.
struct Selection {
    records: Box<dyn Records>,
    options: ImportOptions,
    is_raw: bool,
}

impl Records for Selection {
    fn record(&mut self) -> anyhow::Result<Option<(u64, Record)>> {
        let ImportOptions { from_line, input, .. } = &self.options;
        while let Some((line, record)) = self.records.record()? {
            ensure!(
                self.is_raw
                    || record.ttl.is_none()
                    || input.extra_cells == Some(ExtraCells::Ignore),
                "line {line} of {}: a transactional key cannot have a time to live; pass \
                 --extra-cells ignore to leave `ttl_ms` out",
                input.name()
            );
            if line >= *from_line {
                return Ok(Some((line, record)));
            }
        }
        Ok(None)
    }

    fn settle(&mut self) -> anyhow::Result<()> {
        self.records.settle()
    }
}

/// Puts a batch into a transaction. Returns how many of its pairs are written.
async fn put(
    transaction: &Transaction,
    batch: &Operations,
    existing: Existing,
) -> Result<usize, Error> {
    if existing == Existing::Replace {
        puts(batch).try_for_each(|(key, value, _)| transaction.put(key, value))?;
        return Ok(batch.len());
    }
    let pairs: Vec<_> = first_puts(batch).collect();
    let mut written = 0;
    // A read returns the values too, and those may be large.
    for pairs in pairs.chunks(SWAPS_MAX) {
        let keys: Vec<_> = pairs.iter().map(|(key, ..)| key.to_vec()).collect();
        for ((key, value, _), found) in pairs.iter().zip(transaction.batch_get(&keys).await?) {
            if found.is_none() {
                transaction.put(key, value)?;
                written += 1;
            }
        }
    }
    Ok(written)
}

/// A key, its value and its time to live.
type Put<'a> = (&'a [u8], &'a [u8], Option<Duration>);

fn puts(batch: &Operations) -> impl Iterator<Item = Put<'_>> {
    batch.iter().filter_map(|operation| match operation.kind {
        OperationKind::Put { value, ttl } => Some((operation.key, value, ttl)),
        OperationKind::Get | OperationKind::Delete => None,
    })
}

/// The first put of each key. For a later one, the key exists.
fn first_puts(batch: &Operations) -> impl Iterator<Item = Put<'_>> {
    let mut seen = HashSet::default();
    puts(batch).filter(move |(key, ..)| seen.insert(*key))
}

//! `pinion import`: writes the pairs of a file, batch after batch.
//!
//! An import does not use `atomicWrite`. That call must not be sent twice, so a change of leader
//! would end the import with an unknown outcome.

mod by_region;
mod documents;
mod fields;
mod json;
mod limits;
mod objects;
mod repeats;
#[cfg(test)]
mod tests;

use crate::limited;
use crate::options::export::{Existing, Format, ImportArguments, ImportCommand, ImportOptions};
use crate::rows::{BatchOptions, Batches, Record, RecordSource, Table, WideTable, counted};
use anyhow::ensure;
use documents::Documents;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use json::JsonLines;
use pinion_capnp::limits::{ENTRY_BYTES_MAX, RequestLimits};
use pinion_client::{
    Atomicity, Cluster, Error, OperationKind, Operations, Refusal, Transaction, TxnOptions,
    TxnRefusal,
};
use pinion_console::connection::{block_on, finish_cleanups};
use pinion_console::exit;
use pinion_console::failure::{Failure, warn};
use pinion_console::printer::{Output, json_line, line};
use pinion_console::text::{Notation, excerpt};
use pinion_types::ColumnFamily;
use pinion_types::map::HashSet;
use repeats::{KNOWN_KEYS_MAX, KeyCheck, Repeats};
use serde_json::json;
use std::io::Read;
use std::process::ExitCode;
use std::time::Duration;

/// Pairs of one transaction at most. More take more of a core's budget for locks.
const TXN_PAIRS_MAX: usize = 4096;
/// Bytes of a batch that commits in one phase, at most. It is one entry of the log.
const ONE_PHASE_BYTES_MAX: usize = 8 << 20;
/// Calls of compare-and-swap that are in flight at most.
const SWAPS_MAX: usize = 256;

/// Runs the mode.
pub fn run(arguments: &ImportArguments) -> anyhow::Result<ExitCode> {
    let mut import = Import::open(&arguments.command, arguments.connection.timeout)
        .map_err(|error| Failure::new(exit::USAGE, format!("{error:#}; nothing was written")))?;
    let (connection, priority) = (arguments.connection.clone(), arguments.priority);
    block_on(async move {
        let client = connection.open_with(priority).await?;
        let ended = import.write(&client).await;
        import.batches.progress.finish_and_clear();
        finish_cleanups(&client).await;
        ended?;
        import.report(connection.output).map(|()| ExitCode::SUCCESS)
    })
}

struct Import {
    options: ImportOptions,
    /// `None` for transactional keys.
    family: Option<ColumnFamily>,
    batches: Batches,
    /// Whether each region's part of a transactional batch commits by itself.
    is_per_region: bool,
    /// How long all tries of a transaction may take.
    timeout: Duration,
    /// Pairs that were left out because their keys exist.
    skipped: u64,
    /// Counts repeated keys, unless `key_check` does.
    repeats: Repeats,
    key_check: Option<KeyCheck>,
    /// The stores' limit, if they have told it. They close the connection on a longer message.
    message_bytes_max: Option<usize>,
    /// The last line of any batch that was sent. One that was halved may be written in part.
    sent_line: u64,
    /// The line of the last pair that is written. An array may have further documents there.
    written_line: Option<u64>,
}

impl Import {
    fn open(command: &ImportCommand, timeout: Duration) -> anyhow::Result<Self> {
        let (options, family, ttl) = match command {
            ImportCommand::Raw { options, family, ttl } => (options, Some(family.cf), *ttl),
            ImportCommand::Txn { options, .. } => (options, None, None),
        };
        let is_per_region = matches!(command, ImportCommand::Txn { per_region: true, .. });
        ensure!(
            ttl.is_none_or(|ttl| ttl >= Duration::from_millis(1)),
            "--ttl takes 1ms at least; without --ttl a key lives for ever"
        );
        let format = options.chosen_format()?;
        let is_raw = family.is_some();
        let batch = BatchOptions {
            family: family.unwrap_or(ColumnFamily::Default),
            ttl,
            pairs_max: match (is_raw, is_per_region) {
                (true, _) => RequestLimits::default().operations_max,
                (false, true) => by_region::PAIRS_MAX,
                (false, false) => TXN_PAIRS_MAX,
            },
            bytes_max: options.batch_size.bytes().min(ENTRY_BYTES_MAX),
            has_many: true,
        };
        let key_check = KeyCheck::new(options);
        let batches = Batches::open(&options.input, batch, |input| {
            let mut records = parse(input, format, options)?;
            if let Some(key_check) = &key_check {
                records = key_check.wrap(records);
            }
            Ok(Box::new(Selection { records, options: options.clone(), is_raw }))
        })?;
        key_check.as_ref().map_or(Ok(()), KeyCheck::ensure_decidable)?;
        Ok(Self {
            options: options.clone(),
            family,
            batches,
            is_per_region,
            timeout,
            skipped: 0,
            repeats: Repeats::new(KNOWN_KEYS_MAX),
            key_check,
            message_bytes_max: None,
            sent_line: 0,
            written_line: None,
        })
    }

    async fn write(&mut self, client: &Cluster) -> Result<(), Failure> {
        limited::wait_for_limits(client);
        self.batches.progress.tick();
        self.message_bytes_max = client.message_bytes_max().await.ok().flatten();
        limits::check(self, client).await?;
        let mut has_batch = !self.batches.batch.is_empty();
        while has_batch {
            let sent = self.send_fitting(client).await;
            self.skipped += sent.map_err(|error| self.explain(&error))? as u64;
            self.written_line = self.batches.lines.last().copied();
            if self.key_check.is_none() {
                for ((key, ..), line) in puts(&self.batches.batch).zip(&self.batches.lines) {
                    self.repeats.note(key, *line);
                }
            }
            has_batch = self.batches.advance().map_err(|error| {
                let caveat = self.batches.caveat();
                Failure::new(exit::USAGE, format!("{error:#}; {}{caveat}", self.so_far()))
            })?;
        }
        Ok(())
    }

    /// Cuts the current batch until the stores take it. A file of one batch stays one transaction
    /// if that is possible in any way.
    async fn send_fitting(&mut self, client: &Cluster) -> Result<usize, Error> {
        if self.is_per_region {
            return Ok(self.batches.batch.len() - by_region::write(self, client).await?);
        }
        let mut is_bulk = self.family.is_none() && self.batches.bytes <= ONE_PHASE_BYTES_MAX;
        if is_bulk && !self.batches.is_whole_file() {
            self.cut_at_border(client).await;
        }
        let is_raw_batch = self.family.is_some() && self.options.existing == Existing::Replace;
        if is_raw_batch || is_bulk && !self.batches.is_whole_file() {
            while self.fits_message() == Some(false) && self.batches.batch.len() > 1 {
                self.halve();
            }
        }
        is_bulk &= self.fits_message() == Some(true);
        loop {
            self.sent_line = self.batches.lines.iter().copied().fold(self.sent_line, u64::max);
            let error = match self.send(client, is_bulk).await {
                Err(error) if is_too_large(&error) && self.batches.culprit(&error).is_none() => {
                    error
                }
                done => return done,
            };
            let has_several = self.batches.batch.len() > 1;
            if is_bulk && (self.batches.is_whole_file() || !has_several) {
                is_bulk = false;
            } else if has_several && (is_raw_batch || self.family.is_none()) {
                self.halve();
            } else {
                return Err(error);
            }
        }
    }

    /// Ends a batch of ascending keys with its first region, so that it commits in one phase.
    async fn cut_at_border(&mut self, client: &Cluster) {
        let keys: Vec<_> = puts(&self.batches.batch).map(|(key, ..)| key).collect();
        if keys.is_sorted()
            && let Some(count) = client.count_in_first_region(&keys).await
            && (1..keys.len()).contains(&count)
        {
            self.batches.cut(count);
        }
    }

    fn fits_message(&self) -> Option<bool> {
        // A transactional pair takes up to 32 bytes more, and the call has a header.
        let more = if self.family.is_none() { 32 * self.batches.batch.len() } else { 0 };
        self.message_bytes_max.map(|limit| self.batches.bytes + more + 2048 <= limit)
    }

    fn halve(&mut self) {
        if self.batches.is_whole_file() {
            let warning = "warning: the stores do not take the file as one batch; writing several";
            self.batches.progress.suspend(|| warn(warning));
        }
        self.batches.halve();
    }

    /// Writes the current batch. Returns how many of its pairs were left out as existing.
    async fn send(&mut self, client: &Cluster, is_bulk: bool) -> Result<usize, Error> {
        match (self.family, self.options.existing) {
            (Some(_), Existing::Replace) => {
                self.batches.put(client, Atomicity::PerRegion).await.map(|()| 0)
            }
            (Some(family), Existing::Keep) => {
                let batch = self.batches.living(client).await?;
                let swaps = stream::iter(first_puts(&batch)).map(async |(key, value, ttl)| {
                    client.compare_and_swap(family, key, None, value, ttl).await
                });
                let count = async |sum, (swapped, _)| Ok(sum + usize::from(swapped));
                Ok(batch.len() - swaps.buffer_unordered(SWAPS_MAX).try_fold(0, count).await?)
            }
            (None, _) => {
                let batch = &self.batches.batch;
                Ok(batch.len() - self.commit(client, batch, is_bulk).await?)
            }
        }
    }

    /// Writes pairs as one transaction. Returns how many of them are written.
    async fn commit(
        &self,
        client: &Cluster,
        batch: &Operations,
        is_bulk: bool,
    ) -> Result<usize, Error> {
        let work = async |transaction: &Transaction| {
            transaction.set_bulk(is_bulk);
            put(transaction, batch, self.options.existing).await
        };
        let run = async |timeout| {
            client.transact(TxnOptions { timeout, ..TxnOptions::default() }, &work).await
        };
        limited::with_enough_time(client, self.timeout, run).await
    }

    /// Adds to a batch's error the line that caused it, what is written, and how to go on.
    fn explain(&self, error: &Error) -> Failure {
        let (name, lines) = (self.options.input.name(), &self.batches.lines);
        let culprit = self.batches.refused_key(error);
        let mut parts = vec![match culprit {
            // One line may have all documents.
            Some((line, key)) if self.options.key_field.is_some() => {
                format!("line {line} of {name}: document {}: {error}", excerpt(key))
            }
            Some((line, _)) => format!("line {line} of {name}: {error}"),
            None => error.to_string(),
        }];
        let outcome = match self.family {
            // A larger batch with these lines may have been sent before.
            Some(_)
                if matches!(error, Error::Denied(_)) && lines.last() == Some(&self.sent_line) =>
            {
                "are not written"
            }
            Some(_) => "may be written in part",
            None if self.is_per_region => "may be written in part",
            None if error.is_undetermined() => "may be written, all or none",
            None => "are not written",
        };
        let last = if self.family.is_some() { self.sent_line } else { lines[lines.len() - 1] };
        let rest = if self.written_line == Some(lines[0]) { "further documents of " } else { "" };
        parts.push(format!("{rest}lines {} to {last} {outcome}", lines[0]));
        parts.extend((self.batches.written > 0).then(|| self.so_far()));
        let status = match error {
            _ if error.is_undetermined() => exit::UNKNOWN,
            _ if error.is_retryable() => exit::AGAIN,
            _ => exit::ERROR,
        };
        Failure::new(status, parts.join("; "))
    }

    fn so_far(&self) -> String {
        let (pairs, line) = (counted(self.imported(), "pair"), self.batches.lines[0]);
        if self.written_line == Some(line) {
            return format!(
                "{pairs} written, up to a part of line {line}; --from-line {line} repeats that line"
            );
        }
        format!("{pairs} written before line {line}; --from-line {line} continues there")
    }

    fn imported(&self) -> u64 {
        self.batches.written - self.skipped - self.batches.expired
    }

    fn report(&self, output: Output) -> anyhow::Result<()> {
        if self.options.repeated_keys.is_none()
            && let Some(text) =
                self.repeats.warning(&self.options.input.name(), self.options.existing)
        {
            warn(text);
        }
        if output == Output::Json {
            return json_line(&json!({
                "imported": self.imported(),
                "skipped": self.skipped,
                "expired": self.batches.expired,
                "repeated": self.key_check.as_ref().map_or(self.repeats.count, KeyCheck::repeated),
                "repeated_is_exact": self.repeats.is_exact(),
            }));
        }
        let existing = match self.options.existing {
            _ if self.batches.written == 0 => String::new(),
            Existing::Replace => ", replacing any keys that existed".to_owned(),
            Existing::Keep => format!(", and kept {}", counted(self.skipped, "existing key")),
        };
        let expired = match self.batches.expired {
            0 => String::new(),
            count if self.options.existing == Existing::Keep => {
                format!("; left out {}", counted(count, "expired key"))
            }
            count => {
                format!("; left out {}, deleting any that existed", counted(count, "expired key"))
            }
        };
        line(format!("imported {}{existing}{expired}", counted(self.imported(), "pair")).as_bytes())
    }
}

fn is_too_large(error: &Error) -> bool {
    matches!(
        error,
        Error::Refused(Refusal::TooLarge { .. }) | Error::Txn(TxnRefusal::TooLarge { .. })
    )
}

fn parse(
    input: Box<dyn Read>,
    format: Format,
    options: &ImportOptions,
) -> anyhow::Result<Box<dyn RecordSource>> {
    let (file, notation) = (&options.input, Notation::new(options.hex));
    let is_csv = format == Format::Csv;
    if options.key_field.is_some() {
        file.refuse_expiry_options("--key-field reads no expiry")?;
    }
    Ok(match (format, &options.key_field) {
        (Format::Jsonl, None) => Box::new(JsonLines::new(input, file, notation)?),
        (Format::Jsonl, Some(field)) => Box::new(Documents::new(input, file, field, notation)?),
        (_, None) => Table::open(input, file, is_csv, notation)?,
        (_, Some(title)) => {
            Box::new(WideTable::new(input, file, is_csv, title, options.single_header, notation)?)
        }
    })
}

/// The pairs of a file that an import takes.
struct Selection {
    records: Box<dyn RecordSource>,
    options: ImportOptions,
    is_raw: bool,
}

impl RecordSource for Selection {
    fn record(&mut self) -> anyhow::Result<Option<(u64, Record)>> {
        let ImportOptions { from_line, input, .. } = &self.options;
        while let Some((line, record)) = self.records.record()? {
            ensure!(
                self.is_raw || record.ttl.is_none() && record.expires_ms.is_none(),
                "line {line} of {}: a transactional key cannot have a time to live; use `import \
                 raw`, or pass --drop-expiry to keep all keys for ever, even those that have \
                 expired",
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

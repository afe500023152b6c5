//! `pinion raw batch-put`: writes the pairs of a file, in one batch or in many.
//!
//! Batches are sent one after the other. So the last line of a key wins, and after a failure all
//! lines before the failed batch are written.

use crate::cli::exit;
use crate::cli::raw::BatchPutArguments;
use crate::commands::rows::{Pair, Rows};
use crate::commands::text::Notation;
use crate::failure::Failure;
use anyhow::{Context as _, ensure};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};
use pinion_capnp::limits::{ENTRY_BYTES_MAX, RequestLimits};
use pinion_client::{
    Atomicity, ClientError, Cluster, Error, OperationKind, OperationResult, Operations, Refusal,
};
use pinion_types::ColumnFamily;
use std::io::{Seek as _, SeekFrom};

/// Bytes that a pair takes in a message beyond its key and value, rounded up.
const PAIR_OVERHEAD_BYTES: usize = 64;
const PER_REGION: &str = "--per-region loads any file, in parts that are each all or nothing";

/// A file on its way into a cluster.
pub(crate) struct Load {
    arguments: BatchPutArguments,
    family: ColumnFamily,
    rows: Rows,
    /// The whole file was read once, and found to be right.
    is_checked: bool,
    /// The next batch, and the line of each of its pairs.
    batch: Operations,
    lines: Vec<u64>,
    /// The pair for which the batch had no room.
    waiting: Option<Pair>,
    written: usize,
    progress: ProgressBar,
}

impl Load {
    /// Opens the file and reads the first batch. A regular file is checked to its end, so that a
    /// mistake in its last line writes nothing.
    pub(super) fn open(
        arguments: &BatchPutArguments,
        family: ColumnFamily,
        notation: Notation,
    ) -> anyhow::Result<Self> {
        let mut file = arguments.input.open()?;
        let is_checked = arguments.per_region && file.metadata()?.is_file();
        let mut total = None;
        if is_checked {
            let start = file.stream_position()?;
            let progress = bar(Some(file.metadata()?.len()), "checking {wide_bar} {percent}%")?;
            let input = progress.wrap_read(file.try_clone()?);
            let mut rows = Rows::new(input, &arguments.input, notation)?;
            while rows.pair()?.is_some() {
                *total.get_or_insert(0) += 1;
            }
            progress.finish_and_clear();
            rows.settled()?;
            file.seek(SeekFrom::Start(start))?;
        }
        let progress = match total {
            Some(_) => bar(total, "writing {wide_bar} {human_pos}/{human_len} pairs, {eta} left")?,
            None if arguments.per_region => bar(None, "writing {spinner} {human_pos} pairs")?,
            None => ProgressBar::hidden(),
        };
        let mut load = Self {
            arguments: arguments.clone(),
            family,
            rows: Rows::new(file, &arguments.input, notation)?,
            is_checked,
            batch: Operations::default(),
            lines: Vec::new(),
            waiting: None,
            written: 0,
            progress,
        };
        load.read_batch()?;
        Ok(load)
    }

    /// Writes all pairs. An error says which lines are written.
    pub(super) async fn write(mut self, client: &Cluster) -> anyhow::Result<()> {
        let name = self.arguments.input.name();
        if self.batch.is_empty() && self.arguments.per_region {
            // The dump of an empty range is a dump too.
            crate::failure::warn(format_args!("warning: {name} has no pairs"));
            return Ok(());
        }
        ensure!(!self.batch.is_empty(), "{name} has no pairs; nothing was written");
        ensure!(
            self.arguments.per_region || self.waiting.is_none(),
            "{name} is over the limit of one batch after {} pairs; nothing was written; \
             {PER_REGION}",
            self.batch.len()
        );
        self.progress.tick();
        loop {
            self.send(client).await.map_err(|error| self.explained(&error))?;
            self.written += self.batch.len();
            self.progress.set_position(self.written as u64);
            if self.waiting.is_none() {
                return Ok(());
            }
            self.read_batch().map_err(|error| Failure {
                status: exit::USAGE,
                message: format!("{error:#}; {}", self.so_far()),
            })?;
        }
    }

    fn read_batch(&mut self) -> anyhow::Result<()> {
        let pairs_max = RequestLimits::default().operations_max;
        let bytes_max = match self.arguments.per_region {
            true => self.arguments.batch_size.bytes().min(ENTRY_BYTES_MAX),
            false => ENTRY_BYTES_MAX,
        };
        (self.batch, self.lines) = Default::default();
        if self.waiting.is_none() {
            self.waiting = self.rows.pair()?;
        }
        let mut bytes = 0;
        while let Some((key, value)) = &self.waiting {
            bytes += key.len() + value.len() + PAIR_OVERHEAD_BYTES;
            if self.batch.len() == pairs_max || (bytes > bytes_max && !self.batch.is_empty()) {
                break;
            }
            self.batch.put(self.family, key, value, self.arguments.ttl);
            self.lines.push(self.rows.line);
            self.waiting = self.rows.pair()?;
        }
        if self.is_checked { Ok(()) } else { self.progress.suspend(|| self.rows.settled()) }
    }

    async fn send(&self, client: &Cluster) -> Result<(), Error> {
        let atomicity =
            if self.arguments.per_region { Atomicity::PerRegion } else { Atomicity::Whole };
        let results = client.run_batch(self.batch.clone(), atomicity).await?;
        let is_unknown = |result| {
            matches!(result, OperationResult::Error(Refusal::Undetermined | Refusal::TimedOut))
        };
        if results.iter().any(is_unknown) {
            return Err(Error::Undetermined(ClientError::Refused(Refusal::Undetermined)));
        }
        results.first_error().map_or(Ok(()), |refusal| Err(refusal.clone().into()))
    }

    /// Adds to a batch's error the line that caused it, and how to go on.
    fn explained(&self, error: &Error) -> anyhow::Error {
        let mut parts = vec![error.to_string()];
        let culprit = self.culprit(error);
        if let Some(line) = culprit {
            parts[0] = format!("line {line} of {}: {error}", self.arguments.input.name());
        }
        // A store closes the connection on a message that is too long.
        let may_be_too_long = matches!(error, Error::Undetermined(_) | Error::Failed(_));
        if self.arguments.per_region {
            let (first, last) = (self.lines[0], self.lines[self.lines.len() - 1]);
            parts.push(format!("lines {first} to {last} may be written in part"));
            parts.extend((self.written > 0).then(|| self.so_far()));
            if may_be_too_long {
                parts.push("--batch-size must be below the stores' limits.message_max".to_owned());
            }
        } else if may_be_too_long {
            parts.push(format!("if the batch is too large: {PER_REGION}"));
        } else if culprit.is_none()
            && let Error::Refused(Refusal::BatchSpansRegions | Refusal::TooLarge { .. }) = error
        {
            parts.push(PER_REGION.to_owned());
        }
        let status = if error.is_undetermined() { exit::UNKNOWN } else { exit::ERROR };
        Failure { status, message: parts.join("; ") }.into()
    }

    /// The line of the key or value that a store refused for its size.
    fn culprit(&self, error: &Error) -> Option<u64> {
        let Error::Refused(Refusal::TooLarge { what, got, .. }) = error else { return None };
        let index = self.batch.iter().position(|put| {
            let OperationKind::Put { value, .. } = put.kind else { return false };
            let refused = if what.contains("key") { put.key } else { value };
            refused.len() as u64 == *got
        })?;
        Some(self.lines[index])
    }

    fn so_far(&self) -> String {
        let (written, line) = (self.written, self.lines[0]);
        let header = if self.arguments.input.header { " in place of --header" } else { "" };
        format!(
            "the {written} pairs before line {line} are written; --skip-lines {}{header} continues \
             there",
            line - 1
        )
    }
}

/// A progress bar on standard error, if that is a terminal.
fn bar(length: Option<u64>, template: &str) -> anyhow::Result<ProgressBar> {
    let style = ProgressStyle::with_template(template).context("cannot draw a progress bar")?;
    let bar = ProgressBar::with_draw_target(length, ProgressDrawTarget::stderr());
    Ok(bar.with_style(style).with_finish(ProgressFinish::AndClear))
}

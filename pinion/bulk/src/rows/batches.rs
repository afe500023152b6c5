//! Cuts a file of pairs into batches, and knows how far a load has come.
//!
//! Callers write the batches one after the other. So after a failure, all lines before the failed
//! batch are written.

use super::Record;
use crate::compression::Decompressed;
use crate::options::file::FileArguments;
use anyhow::Context as _;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};
use pinion_client::{
    Atomicity, Cluster, Error, ErrorCode, ExpiryClock, OperationKind, Operations, Refusal,
    TxnRefusal,
};
use pinion_types::{ClusterTime, ColumnFamily};
use std::collections::VecDeque;
use std::io::{Read, Seek as _, SeekFrom};
use std::time::Duration;

/// Bytes that a pair takes in a message beyond its key and value, rounded up.
const PAIR_OVERHEAD_BYTES: usize = 64;
/// Compressed bytes after a wrong row that are searched for a wrong checksum.
const DAMAGE_SEARCH_BYTES: u64 = 64 << 20;

/// Reads the pairs of a file.
pub(crate) trait RecordSource {
    /// The next pair, with the line on which it begins.
    fn record(&mut self) -> anyhow::Result<Option<(u64, Record)>>;

    /// Fails if the pairs so far can mean two things. Otherwise it prints the new warnings.
    fn settle(&mut self) -> anyhow::Result<()>;
}

/// What the batches of a file look like.
#[derive(Clone, Copy)]
pub(crate) struct BatchOptions {
    pub(crate) family: ColumnFamily,
    /// The time to live of pairs that have none of their own.
    pub(crate) ttl: Option<Duration>,
    pub(crate) pairs_max: usize,
    /// One pair always fits.
    pub(crate) bytes_max: usize,
    /// Whether the caller writes more than the first batch.
    pub(crate) has_many: bool,
}

/// A file on its way into a cluster.
pub(crate) struct Batches {
    records: Box<dyn RecordSource>,
    options: BatchOptions,
    /// The whole file was read once, and found to be right.
    is_checked: bool,
    is_compressed: bool,
    /// The current batch, and the line of each of its pairs.
    pub(crate) batch: Operations,
    pub(crate) lines: Vec<u64>,
    /// The time of expiry of each of its pairs that has one.
    expiries_ms: Vec<Option<u64>>,
    /// The cluster's time when the current batch was sent, if it has such a pair.
    now_ms: u64,
    clock: ExpiryClock,
    /// The pair for which the batch had no space, after those that were cut off from it.
    waiting: VecDeque<(u64, Record)>,
    /// The size of the current batch in a message.
    pub(crate) bytes: usize,
    /// The line, key and value's length of the file's pairs with the longest key and value.
    pub(crate) longest: [(u64, Vec<u8>, usize); 2],
    /// Pairs of the earlier batches.
    pub(crate) written: u64,
    /// Those of them that had expired.
    pub(crate) expired: u64,
    pub(crate) progress: ProgressBar,
}

impl Batches {
    /// Opens the file and reads the first batch. A regular file is checked to its end, so that a
    /// mistake in its last line writes nothing.
    pub(crate) fn open(
        input: &FileArguments,
        options: BatchOptions,
        parse: impl Fn(Box<dyn Read>) -> anyhow::Result<Box<dyn RecordSource>>,
    ) -> anyhow::Result<Self> {
        let mut file = input.open()?;
        let cannot_read = || format!("cannot read {}", input.name());
        let decompress = |bytes: Box<dyn Read>| Decompressed::new(bytes).with_context(cannot_read);
        let is_checked = options.has_many && file.metadata()?.is_file();
        let mut total = None;
        let mut longest: [(u64, Vec<u8>, usize); 2] = Default::default();
        if is_checked {
            let start = file.stream_position()?;
            let length = file.metadata()?.len();
            let progress = progress_bar(Some(length), "checking {wide_bar} {percent}%")?;
            let content = decompress(Box::new(progress.wrap_read(file.try_clone()?)))?;
            let checked = parse(Box::new(content)).and_then(|mut records| {
                while let Some((line, Record { key, value, .. })) = records.record()? {
                    if key.len() > longest[0].1.len() {
                        longest[0] = (line, key.clone(), value.len());
                    }
                    if value.len() > longest[1].2 {
                        longest[1] = (line, key, value.len());
                    }
                    *total.get_or_insert(0) += 1;
                }
                progress.finish_and_clear();
                records.settle()
            });
            let checked_bytes = file.stream_position()?.saturating_sub(start);
            file.seek(SeekFrom::Start(start))?;
            if let Err(error) = checked {
                // Damage often shows as a wrong row, before the checksum is reached.
                let searched =
                    decompress(Box::new(file.take(checked_bytes + DAMAGE_SEARCH_BYTES)))?;
                let damage = searched.damage().map(anyhow::Error::new);
                return Err(damage.map_or(error, |damage| damage.context(cannot_read())));
            }
        }
        let progress = match total {
            Some(_) => {
                progress_bar(total, "writing {wide_bar} {human_pos}/{human_len} pairs, {eta} left")?
            }
            None if options.has_many => progress_bar(None, "writing {spinner} {human_pos} pairs")?,
            None => ProgressBar::hidden(),
        };
        let content = decompress(Box::new(file))?;
        let mut batches = Self {
            is_compressed: content.is_compressed(),
            records: parse(Box::new(content))?,
            options,
            is_checked,
            batch: Operations::default(),
            lines: Vec::new(),
            expiries_ms: Vec::new(),
            now_ms: 0,
            clock: ExpiryClock::default(),
            waiting: VecDeque::new(),
            bytes: 0,
            longest,
            written: 0,
            expired: 0,
            progress,
        };
        batches.read_batch()?;
        Ok(batches)
    }

    /// Whether the file has pairs after the current batch.
    pub(crate) fn has_more(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Counts the current batch as written, and reads the next one. Returns whether there is one.
    /// After an error, `lines` begins with the first line that is not written.
    pub(crate) fn advance(&mut self) -> anyhow::Result<bool> {
        self.written += self.batch.len() as u64;
        self.expired +=
            self.expiries_ms.iter().flatten().filter(|ms| **ms <= self.now_ms).count() as u64;
        self.progress.set_position(self.written);
        if !self.has_more() {
            return Ok(false);
        }
        self.read_batch().map(|()| true)
    }

    /// The end of the message for an error of [`Self::advance`]. The checksum of a compressed pipe
    /// follows the pairs that are written.
    pub(crate) fn caveat(&self) -> &'static str {
        if self.is_checked || !self.is_compressed {
            return "";
        }
        "; but if the compressed data is damaged, the written pairs may be wrong, so load an \
         intact copy from its start"
    }

    /// Whether the current batch has all pairs of the file.
    pub(crate) fn is_whole_file(&self) -> bool {
        self.written == 0 && !self.has_more()
    }

    /// Leaves the pairs after the first `count`, which is at least 1, to the next batch.
    pub(crate) fn cut(&mut self, count: usize) {
        let whole = std::mem::take(&mut self.batch);
        let mut rest = VecDeque::new();
        for ((put, line), &expires_ms) in whole.iter().zip(&self.lines).zip(&self.expiries_ms) {
            let OperationKind::Put { value, ttl } = put.kind else { continue };
            if self.batch.len() < count {
                self.batch.put(self.options.family, put.key, value, ttl);
            } else {
                self.bytes -= put.key.len() + value.len() + PAIR_OVERHEAD_BYTES;
                rest.push_back((
                    *line,
                    Record { key: put.key.into(), value: value.into(), ttl, expires_ms },
                ));
            }
        }
        self.lines.truncate(count);
        self.expiries_ms.truncate(count);
        rest.append(&mut self.waiting);
        self.waiting = rest;
    }

    /// Halves the current batch, which has several pairs, and the bound of the later ones.
    pub(crate) fn halve(&mut self) {
        self.options.bytes_max = self.bytes / 2;
        self.cut(self.batch.len() / 2);
    }

    /// The current batch as it is sent now. A time of expiry becomes a time to live, and a pair
    /// that has expired is left out.
    pub(crate) async fn living(&mut self, client: &Cluster) -> Result<Operations, Error> {
        self.operations(client, false).await
    }

    /// If a key's last line wins, a pair that has expired deletes its key.
    async fn operations(&mut self, client: &Cluster, last_wins: bool) -> Result<Operations, Error> {
        if self.expiries_ms.iter().all(Option::is_none) {
            return Ok(self.batch.clone());
        }
        let expiries: Vec<_> =
            self.expiries_ms.iter().flatten().copied().map(ClusterTime::from_ms).collect();
        self.now_ms = self.clock.read(client, &expiries).await?.ms();
        let mut living = Operations::default();
        for (put, expires_ms) in self.batch.iter().zip(&self.expiries_ms) {
            let OperationKind::Put { value, ttl } = put.kind else { continue };
            let left = expires_ms.map(|ms| Duration::from_millis(ms.saturating_sub(self.now_ms)));
            if left != Some(Duration::ZERO) {
                living.put(self.options.family, put.key, value, left.or(ttl));
            } else if last_wins {
                living.delete(self.options.family, put.key);
            }
        }
        Ok(living)
    }

    /// Writes the current batch as raw keys.
    pub(crate) async fn put(
        &mut self,
        client: &Cluster,
        atomicity: Atomicity,
    ) -> Result<(), Error> {
        let living = self.operations(client, true).await?;
        if living.is_empty() {
            return Ok(());
        }
        Error::check_writes(&client.send_batch(living, atomicity).await?)
    }

    /// The line of the key or value that a store refused for its size.
    pub(crate) fn culprit(&self, error: &Error) -> Option<u64> {
        self.refused_key(error).map(|(line, _)| line)
    }

    /// The same line, and the key of that pair.
    pub(crate) fn refused_key(&self, error: &Error) -> Option<(u64, &[u8])> {
        let (Error::Refused(Refusal::TooLarge { got, .. })
        | Error::Txn(TxnRefusal::TooLarge { got, .. })) = error
        else {
            return None;
        };
        let (put, line) = self.batch.iter().zip(&self.lines).find(|(put, _)| {
            let OperationKind::Put { value, .. } = put.kind else { return false };
            let refused = match error.code() {
                Some(ErrorCode::KeyTooLarge) => put.key,
                Some(ErrorCode::ValueTooLarge) => value,
                _ => return false,
            };
            refused.len() as u64 == *got
        })?;
        Some((*line, put.key))
    }

    fn read_batch(&mut self) -> anyhow::Result<()> {
        let BatchOptions { family, pairs_max, bytes_max, .. } = self.options;
        // The next batch is probably as large as the last one, and growing would copy it.
        self.batch = Operations::with_capacity(self.batch.len(), self.bytes);
        self.lines.clear();
        self.expiries_ms.clear();
        self.bytes = 0;
        loop {
            if self.waiting.is_empty() {
                self.waiting.extend(self.records.record()?);
            }
            let Some((line, Record { key, value, ttl, expires_ms })) = self.waiting.front() else {
                break;
            };
            let bytes = self.bytes + key.len() + value.len() + PAIR_OVERHEAD_BYTES;
            if self.batch.len() == pairs_max || (bytes > bytes_max && !self.batch.is_empty()) {
                break;
            }
            self.batch.put(family, key, value, ttl.or(self.options.ttl));
            self.lines.push(*line);
            self.expiries_ms.push(*expires_ms);
            self.bytes = bytes;
            self.waiting.pop_front();
        }
        if self.is_checked { Ok(()) } else { self.progress.suspend(|| self.records.settle()) }
    }
}

/// A progress bar on standard error, if that is a terminal.
pub(crate) fn progress_bar(length: Option<u64>, template: &str) -> anyhow::Result<ProgressBar> {
    let style = ProgressStyle::with_template(template).context("cannot draw a progress bar")?;
    let bar = ProgressBar::with_draw_target(length, ProgressDrawTarget::stderr());
    Ok(bar.with_style(style).with_finish(ProgressFinish::AndClear))
}

//! Finds the rows or documents of `--key-field` that have one key, at any size of file.
//!
//! The first reading of a file looks up each key among the earlier ones. A pipe has no other, so a
//! row is checked before it joins a batch. A regular file is read again to be written, and that
//! reading leaves out the rows that have lost.
//!
//! Keys are compared by 128 bits of their BLAKE3 hashes, and the values of one key by 64 bits.

use super::index::{Digest, Index, IndexedRow, RECENT_KEYS_MAX};
use crate::options::export::{Existing, ImportOptions, Winner};
use crate::rows::{Record, RecordSource};
use anyhow::{anyhow, bail, ensure};
use pinion_console::text::{excerpt, name};
use std::cell::RefCell;
use std::io;
use std::rc::Rc;

/// The keys of a file, which all its readings share.
#[derive(Clone)]
pub(crate) struct KeyCheck(Rc<RefCell<SeenKeys>>);

impl KeyCheck {
    /// Returns `None` if each row may replace the earlier ones of its key.
    pub(crate) fn new(options: &ImportOptions) -> Option<Self> {
        let winner = options.repeated_keys;
        let last_replaces = winner == Some(Winner::Last) && options.existing == Existing::Replace;
        (options.key_field.is_some() && !last_replaces).then(|| {
            Self(Rc::new(RefCell::new(SeenKeys {
                index: Index::new(std::env::temp_dir(), RECENT_KEYS_MAX),
                file_name: options.input.name(),
                winner,
                from_line: options.from_line,
                readings: 0,
                repeated: 0,
                has_losers: false,
            })))
        })
    }

    /// Checks one reading of the file. The reading before it must have reached the end.
    pub(crate) fn wrap(&self, records: Box<dyn RecordSource>) -> Box<dyn RecordSource> {
        self.0.borrow_mut().readings += 1;
        Box::new(Checked { records, keys: self.clone(), count: 0 })
    }

    /// Fails if the reading that is to be written cannot know the winners.
    pub(crate) fn ensure_decidable(&self) -> anyhow::Result<()> {
        let keys = self.0.borrow();
        ensure!(
            keys.readings > 1 || keys.winner != Some(Winner::Last),
            "--repeated-keys last with --existing keep reads its input twice; save it to a file"
        );
        Ok(())
    }

    /// Rows whose key an earlier row has.
    pub(crate) fn repeated(&self) -> u64 {
        self.0.borrow().repeated
    }
}

struct SeenKeys {
    /// The row that wins so far, for each key.
    index: Index,
    file_name: String,
    winner: Option<Winner>,
    /// Earlier rows count as written, so they take part in the comparison.
    from_line: u64,
    readings: u32,
    repeated: u64,
    /// Whether any key has different rows.
    has_losers: bool,
}

impl SeenKeys {
    /// Whether the row is to be written. A copy of the winner is.
    fn admits(&mut self, record: &Record, line: u64, number: u64) -> anyhow::Result<bool> {
        let is_decided = self.readings > 1;
        if is_decided && !(self.has_losers && self.winner.is_some()) {
            return Ok(true);
        }
        let key = digest(&record.key);
        let row = IndexedRow { content: digest(&record.value)[0], line, number };
        let known = self.index.get(key).map_err(|error| self.explain(&error))?;
        let rival = known.filter(|known| known.content != row.content);
        if is_decided {
            return Ok(rival.is_none());
        }
        self.repeated += u64::from(known.is_some() && line >= self.from_line);
        self.has_losers |= rival.is_some();
        match (rival, self.winner) {
            (None, _) if known.is_some() => return Ok(true),
            (Some(_), Some(Winner::First)) => return Ok(false),
            (Some(rival), None) if line >= self.from_line => {
                bail!(self.conflict(&record.key, rival, row))
            }
            _ => {}
        }
        self.index.insert(key, row).map_err(|error| self.explain(&error))?;
        Ok(true)
    }

    fn conflict(&self, key: &[u8], earlier: IndexedRow, later: IndexedRow) -> String {
        let rows = if earlier.line == later.line {
            format!("documents {} and {} on line {}", earlier.number, later.number, later.line)
        } else {
            format!("line {} and line {}", earlier.line, later.line)
        };
        format!(
            "{rows} of {} differ, but have the same key {}; choose a --key-field that is unique, \
             or pass --repeated-keys first or --repeated-keys last to store only that row \
             of each repeated key",
            self.file_name,
            excerpt(key)
        )
    }

    fn explain(&self, error: &io::Error) -> anyhow::Error {
        anyhow!(
            "cannot check the keys of {} in the temporary directory {}: {error}; set TMPDIR to a \
             directory with 80 free bytes for each key",
            self.file_name,
            name(&self.index.directory().to_string_lossy())
        )
    }
}

/// One reading of the file.
struct Checked {
    records: Box<dyn RecordSource>,
    keys: KeyCheck,
    count: u64,
}

impl RecordSource for Checked {
    fn record(&mut self) -> anyhow::Result<Option<(u64, Record)>> {
        while let Some((line, record)) = self.records.record()? {
            self.count += 1;
            if self.keys.0.borrow_mut().admits(&record, line, self.count)? {
                return Ok(Some((line, record)));
            }
        }
        Ok(None)
    }

    fn settle(&mut self) -> anyhow::Result<()> {
        self.records.settle()
    }
}

fn digest(bytes: &[u8]) -> Digest {
    let hash = blake3::hash(bytes);
    let (words, _) = hash.as_bytes().as_chunks();
    [words[0], words[1]].map(u64::from_le_bytes)
}

#[cfg(test)]
mod tests;

//! A map from the digests of keys to their rows, in fixed memory and temporary files.
//!
//! It is a small log-structured merge tree (O'Neil et al., 1996). A full table in memory becomes a
//! sorted run in a file, and runs of equal rank are merged, so their number grows with the
//! logarithm of the keys. A Bloom filter of fixed size spares most lookups of new keys their reads.
//! Digests are uniform, so a run needs no index: interpolation search finds one in a few reads.
//!
//! The files have no names, so they vanish with the process. A key takes 40 bytes there, and twice
//! as much during a merge.

#![expect(clippy::disallowed_types, reason = "the command line checks its input; no core runs")]

use pinion_types::map::HashMap;
use std::fs::{File, Permissions};
use std::io::{self, BufReader, BufWriter, Read as _, Seek as _, Write as _};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// Keys in memory at most. They fill a table of 11 MB, and take 9 MB more while they are sorted.
pub(super) const RECENT_KEYS_MAX: usize = 229_000;
/// Words of the Bloom filter for each key in memory. That gives 29 MB, which spare 99 of 100 reads
/// with 15 million keys.
const FILTER_WORDS_PER_KEY: usize = 16;
/// Entries that one read of a search takes.
const WINDOW_ENTRIES: usize = 64;
const BUFFER_BYTES: usize = 256 << 10;

/// The digest of a key.
pub(super) type Digest = [u64; 2];
/// A digest and its row, as five words in little-endian order.
type IndexEntry = [[u8; 8]; 5];
const ENTRY_BYTES: u64 = size_of::<IndexEntry>() as u64;

/// A row of a table, or a document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct IndexedRow {
    /// The digest of its value.
    pub(super) content: u64,
    pub(super) line: u64,
    /// Its position in the file, from 1. One line may have all documents.
    pub(super) number: u64,
}

/// The row of each key.
pub(super) struct Index {
    directory: PathBuf,
    recent: HashMap<Digest, IndexedRow>,
    recent_max: usize,
    /// The oldest run is the first. An entry hides those of its key in older runs.
    runs: Vec<SortedRun>,
    /// Knows the keys of all runs. It is empty until there is one.
    filter: Vec<u64>,
}

impl Index {
    /// Creates no file before it has `recent_max` keys.
    pub(super) fn new(directory: PathBuf, recent_max: usize) -> Self {
        let recent = HashMap::default();
        Self { directory, recent, recent_max, runs: Vec::new(), filter: Vec::new() }
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    pub(super) fn get(&self, key: Digest) -> io::Result<Option<IndexedRow>> {
        let recent = self.recent.get(&key).copied();
        if recent.is_some() || self.runs.is_empty() {
            return Ok(recent);
        }
        let (word, bits) = filter_bits(key, self.filter.len());
        if self.filter[word] & bits != bits {
            return Ok(None);
        }
        self.runs.iter().rev().find_map(|run| run.get(key).transpose()).transpose()
    }

    /// Replaces the key's row, if it has one.
    pub(super) fn insert(&mut self, key: Digest, row: IndexedRow) -> io::Result<()> {
        self.recent.insert(key, row);
        if self.recent.len() < self.recent_max { Ok(()) } else { self.flush() }
    }

    fn flush(&mut self) -> io::Result<()> {
        let mut entries: Vec<_> = self.recent.drain().collect();
        entries.sort_unstable_by_key(|(key, _)| *key);
        self.filter.resize(self.recent_max * FILTER_WORDS_PER_KEY, 0);
        for (key, _) in &entries {
            let (word, bits) = filter_bits(*key, self.filter.len());
            self.filter[word] |= bits;
        }
        let mut run = SortedRun::write(&self.directory, 0, entries.into_iter().map(Ok))?;
        while let Some(older) = self.runs.pop_if(|older| older.rank == run.rank) {
            run = SortedRun::write(&self.directory, run.rank + 1, merged(older, run)?)?;
        }
        self.runs.push(run);
        Ok(())
    }
}

/// A file of entries with ascending digests.
struct SortedRun {
    file: File,
    count: u64,
    /// How many merges its entries have passed.
    rank: u32,
}

impl SortedRun {
    fn write(
        directory: &Path,
        rank: u32,
        entries: impl Iterator<Item = io::Result<(Digest, IndexedRow)>>,
    ) -> io::Result<Self> {
        let file = tempfile::tempfile_in(directory)?;
        file.set_permissions(Permissions::from_mode(0o600))?;
        let mut writer = BufWriter::with_capacity(BUFFER_BYTES, file);
        let mut count = 0;
        for entry in entries {
            let ([high, low], IndexedRow { content, line, number }) = entry?;
            let entry: IndexEntry = [high, low, content, line, number].map(u64::to_le_bytes);
            writer.write_all(entry.as_flattened())?;
            count += 1;
        }
        Ok(Self { file: writer.into_inner()?, count, rank })
    }

    fn get(&self, key: Digest) -> io::Result<Option<IndexedRow>> {
        // The key can only be among these entries, whose first words lie within these bounds.
        let mut range = 0..self.count;
        let mut bounds = 0..1_u128 << 64;
        let mut window = [IndexEntry::default(); WINDOW_ENTRIES];
        while !range.is_empty() {
            let count = range.end - range.start;
            let length = usize::try_from(count).map_or(WINDOW_ENTRIES, |it| it.min(WINDOW_ENTRIES));
            let share = (u128::from(key[0]) - bounds.start) * u128::from(count);
            let guess = u64::try_from(share / (bounds.end - bounds.start)).unwrap_or(count);
            let start =
                range.start + guess.saturating_sub(length as u64 / 2).min(count - length as u64);
            let window = &mut window[..length];
            let bytes = window.as_flattened_mut().as_flattened_mut();
            self.file.read_exact_at(bytes, start * ENTRY_BYTES)?;
            match window.binary_search_by_key(&key, |entry| decode(entry).0) {
                Ok(index) => return Ok(Some(decode(&window[index]).1)),
                Err(0) => {
                    range.end = start;
                    bounds.end = u128::from(decode(&window[0]).0[0]) + 1;
                }
                Err(index) if index == length => {
                    range.start = start + length as u64;
                    bounds.start = u128::from(decode(&window[length - 1]).0[0]);
                }
                Err(_) => break,
            }
        }
        Ok(None)
    }

    fn entries(mut self) -> io::Result<impl Iterator<Item = io::Result<(Digest, IndexedRow)>>> {
        self.file.rewind()?;
        let mut reader = BufReader::with_capacity(BUFFER_BYTES, self.file);
        Ok((0..self.count).map(move |_| {
            let mut entry = IndexEntry::default();
            reader.read_exact(entry.as_flattened_mut()).map(|()| decode(&entry))
        }))
    }
}

/// The entries of two runs in order. Of two entries with one key, the newer one stays.
fn merged(
    older: SortedRun,
    newer: SortedRun,
) -> io::Result<impl Iterator<Item = io::Result<(Digest, IndexedRow)>>> {
    let mut older = older.entries()?.peekable();
    let mut newer = newer.entries()?.peekable();
    Ok(std::iter::from_fn(move || match (older.peek(), newer.peek()) {
        (Some(Ok((old, _))), Some(Ok((new, _)))) if old == new => older.next().and(newer.next()),
        (Some(Ok((old, _))), Some(Ok((new, _)))) if old < new => older.next(),
        (Some(Err(_)), _) | (_, None) => older.next(),
        (_, Some(_)) => newer.next(),
    }))
}

fn decode(entry: &IndexEntry) -> (Digest, IndexedRow) {
    let [high, low, content, line, number] = entry.map(u64::from_le_bytes);
    ([high, low], IndexedRow { content, line, number })
}

/// The word of a key in a filter, and its four bits there. One word costs one cache miss.
fn filter_bits([high, low]: Digest, words: usize) -> (usize, u64) {
    let word = usize::try_from((u128::from(high) * words as u128) >> 64).unwrap_or_default();
    (word, (0..4).fold(0, |bits, part| bits | 1 << (low >> (6 * part) & 63)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn the_index_answers_as_a_map_does_and_leaves_no_file() {
        for seed in 0..12 {
            let mut random = fastrand::Rng::with_seed(seed);
            let directory = tempfile::tempdir().unwrap();
            let recent_max = random.usize(8..200);
            let mut index = Index::new(directory.path().into(), recent_max);
            // Some seeds have digests that are far from uniform, or that share their first word.
            let shift = [0, 0, 30, 62][random.usize(..4)];
            let mut keys: Vec<_> =
                (0..2000).map(|_| [random.u64(..) >> shift, random.u64(..)]).collect();
            keys.extend([[0, 0], [u64::MAX, u64::MAX]]);
            let mut model = BTreeMap::new();
            for number in 0..4000 {
                let key = keys[random.usize(..keys.len())];
                assert_eq!(index.get(key).unwrap(), model.get(&key).copied(), "seed {seed}");
                let row = IndexedRow { content: random.u64(..), line: number / 2, number };
                index.insert(key, row).unwrap();
                model.insert(key, row);
                assert!(index.recent.len() < recent_max && index.runs.len() <= 9, "seed {seed}");
            }
            for key in keys {
                assert_eq!(index.get(key).unwrap(), model.get(&key).copied(), "seed {seed}");
            }
            let mode = index.runs[0].file.metadata().unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
            assert_eq!(directory.path().read_dir().unwrap().count(), 0);
        }
    }
}

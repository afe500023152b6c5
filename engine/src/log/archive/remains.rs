//! Finds the runs of an archive's file for a salvage, even if both directories are lost.
//!
//! A value can contain a run or a whole file. So a search uses a run only if its offset or its salt
//! shows that it is the file's own.

use super::format::{
    Decoder, DirectoryRow, FileLayout, HEADER_BYTES, RUN_HEADER_BYTES, RUN_MAGIC, VERSION,
    directory_bytes, file_number,
};
use crate::log::LogEntry;
use bytes::Buf as _;
use pinion_types::{LogIndex, RegionId, Term};

/// A run, and its location in its file.
pub(in crate::log) struct ArchivedRun {
    pub(in crate::log) stream: RegionId,
    pub(in crate::log) first: LogIndex,
    /// Only the directories have it.
    pub(in crate::log) term: Option<Term>,
    pub(in crate::log) offset: usize,
    pub(in crate::log) len: usize,
    count: u32,
    layout: FileLayout,
}

pub(in crate::log) fn is_file_name(name: &str) -> bool {
    file_number(name).is_some()
}

/// The runs of which a file has at least a part.
pub(in crate::log) fn runs(file: &[u8]) -> Vec<ArchivedRun> {
    let Some((layout, rows)) = directory(file, false).or_else(|| directory(file, true)) else {
        return search(file);
    };
    let mut runs = Vec::new();
    let mut offset = layout.runs_offset(rows.len());
    for DirectoryRow { stream, first, term, count, len, .. } in rows {
        let len = (len as usize).min(file.len().saturating_sub(offset));
        runs.push(ArchivedRun { stream, first, term: Some(term), offset, len, count, layout });
        offset += len;
    }
    runs.retain(|run| run.len > 0);
    runs
}

impl ArchivedRun {
    pub(in crate::log) fn last(&self) -> LogIndex {
        LogIndex(self.first.0 + u64::from(self.count - 1))
    }

    /// The sound entries in the run's bytes, each with whether a checksum has corrected it. Their
    /// term is 0 if it is unknown.
    pub(in crate::log) fn entries(&self, part: &[u8]) -> Vec<(LogEntry, bool)> {
        let indexes = self.first.0..self.last().0 + 1;
        let term = self.term.unwrap_or_default();
        let entries = Decoder::guessing().run(part, self.layout, self.stream, indexes, term);
        // Only a whole run is ever corrected.
        let is_whole = entries.len() == self.count as usize;
        let mut end = RUN_HEADER_BYTES;
        let compare = |entry: LogEntry| {
            let kind_at = end + self.layout.entry_header_bytes() - 1;
            end = kind_at + 1 + entry.payload.len();
            let stored = part.get(kind_at..end).and_then(<[u8]>::split_first);
            let is_corrected = is_whole && stored != Some((&entry.kind, &entry.payload[..]));
            (entry, is_corrected)
        };
        entries.into_iter().map(compare).collect()
    }
}

fn directory(file: &[u8], is_copy: bool) -> Option<(FileLayout, Vec<DirectoryRow>)> {
    // The copy has the same parts, counted from the end.
    let part = |offset: usize, len: usize| {
        let rest = file.len().checked_sub(offset.checked_add(len)?)?;
        Some(&file[if is_copy { rest } else { offset }..][..len])
    };
    let mut decoder = Decoder::default();
    let (version, rows) = decoder.header(part(0, HEADER_BYTES)?)?;
    if !(1..=VERSION).contains(&version) {
        return None;
    }
    let (layout, rows) =
        decoder.directory(part(HEADER_BYTES, directory_bytes(version, rows))?, version)?;
    // A file that was cut may end with a value that is itself a file of an archive.
    let runs_bytes = rows.iter().map(|row| row.len as usize).sum();
    (!is_copy || layout.file_bytes(rows.len(), runs_bytes) == file.len()).then_some((layout, rows))
}

/// Finds the file's own sound runs by their magic.
fn search(file: &[u8]) -> Vec<ArchivedRun> {
    let mut runs = Vec::new();
    let mut offset = 0;
    while offset < file.len() {
        // The tag of a run's first entry is the salt.
        let salt =
            file.get(offset + RUN_HEADER_BYTES..).and_then(|mut it| it.try_get_u32_le().ok());
        let run =
            [salt, None].into_iter().find_map(|salt| sound_run(file, offset, FileLayout { salt }));
        offset += run.as_ref().map_or(1, |run| run.len);
        runs.extend(run);
    }
    let Some(&ArchivedRun { offset, layout, .. }) = runs.first() else { return runs };
    let adjacent = runs.windows(2).take_while(|it| it[0].offset + it[0].len == it[1].offset);
    let adjacent = adjacent.count() + 1;
    let listed = file.get(..HEADER_BYTES).and_then(|header| Decoder::default().header(header));
    // The first run follows a directory with a row for each run.
    if offset != layout.runs_offset(listed.map_or(adjacent, |(_, rows)| rows)) {
        return Vec::new();
    }
    match layout.salt {
        Some(_) => runs.retain(|run| run.layout == layout),
        None => runs.truncate(adjacent),
    }
    runs
}

/// The run at an offset. It ends with the entry after which its checksum matches.
fn sound_run(file: &[u8], offset: usize, layout: FileLayout) -> Option<ArchivedRun> {
    let mut rest = file[offset..].strip_prefix(&RUN_MAGIC)?;
    let crc = rest.try_get_u32_le().ok()?;
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(rest.get(..2 * size_of::<u64>())?);
    let stream = RegionId(rest.get_u64_le());
    let first = LogIndex(rest.get_u64_le());
    let mut len = RUN_HEADER_BYTES;
    for count in 1..=u32::MAX {
        let payload_len = rest.get(layout.tag_bytes()..)?.try_get_u32_le().ok()? as usize;
        let entry = rest.split_off(..layout.entry_header_bytes() + payload_len)?;
        hasher.update(entry);
        len += entry.len();
        if hasher.clone().finalize() == crc {
            first.0.checked_add(count.into())?;
            return Some(ArchivedRun { stream, first, term: None, offset, len, count, layout });
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: &[u8] = include_bytes!("testdata/version-1.arc");
    const SECOND: &[u8] = include_bytes!("testdata/version-2.arc");

    fn entries_of(file: &[u8]) -> Vec<(u64, Vec<u8>)> {
        let entries = |run: &ArchivedRun| run.entries(&file[run.offset..][..run.len]);
        runs(file)
            .iter()
            .flat_map(entries)
            .map(|it| (it.0.index.0, it.0.payload.to_vec()))
            .collect()
    }

    /// A file with one run, whose only entry has this payload.
    fn file_with(payload: &[u8]) -> Vec<u8> {
        let layout = FileLayout { salt: Some(77) };
        let len = RUN_HEADER_BYTES + layout.entry_header_bytes() + payload.len();
        let row = DirectoryRow {
            stream: RegionId(9),
            adoption: (2, 3),
            first: LogIndex(1),
            term: Term(7),
            term_before: Term(5),
            count: 1,
            len: len.try_into().unwrap(),
        };
        let mut file = vec![0; layout.file_bytes(1, len)];
        let entry = &mut file[layout.runs_offset(1) + RUN_HEADER_BYTES..];
        layout.encode_entry(entry, &row, row.first, 0, payload);
        layout.finish(&mut file, &[row]);
        file
    }

    #[test]
    fn a_stored_file_is_not_taken_for_the_file_that_has_it() {
        for stored in [FIRST, SECOND] {
            let whole = file_with(stored);
            assert_eq!(entries_of(&whole), [(1, stored.to_vec())]);
            let run = &runs(&whole)[0];
            for zeros in [HEADER_BYTES..run.offset + 8, 0..run.offset + 8] {
                for len in [run.offset + run.len, run.offset + run.len + 1] {
                    let mut file = whole[..len].to_vec();
                    file[zeros.clone()].fill(0);
                    assert!(runs(&file).is_empty(), "zeros at {zeros:?} of {len} bytes");
                }
            }
        }
    }

    #[test]
    fn a_corrected_entry_is_marked() {
        let mut file = file_with(b"payload");
        let run = &runs(&file)[0];
        let read = |file: &[u8]| run.entries(&file[run.offset..][..run.len]);
        let (entry, is_corrected) = read(&file).remove(0);
        assert!(!is_corrected);
        file[run.offset + run.len - 1] ^= 1;
        assert_eq!(read(&file), [(entry, true)]);
    }

    #[test]
    fn a_sound_run_is_found_without_either_directory() {
        for whole in [FIRST, SECOND] {
            let run = &runs(whole)[0];
            let mut without_front = whole.to_vec();
            without_front[..run.offset].fill(0);
            let end = run.offset + run.len;
            for file in [whole, &whole[..end], &without_front, &without_front[..end]] {
                assert_eq!(entries_of(file), [(6, b"first".to_vec()), (7, Vec::new())]);
            }
        }
    }

    #[test]
    fn a_shortened_run_gives_its_whole_entries() {
        let run = &runs(SECOND)[0];
        for len in 0..run.offset + run.len {
            let has_first = len >= run.offset + run.len - run.layout.entry_header_bytes();
            assert_eq!(entries_of(&SECOND[..len]).len(), usize::from(has_first), "{len} bytes");
        }
    }
}

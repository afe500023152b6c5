//! Finds the runs of an archive's file for a salvage, even if both directories are lost.

use super::format::{
    Decoder, HEADER_BYTES, Layout, RUN_HEADER_BYTES, RUN_MAGIC, Row, VERSION, directory_bytes,
    file_number,
};
use crate::log::LogEntry;
use bytes::Buf as _;
use pinion_types::{LogIndex, RegionId, Term};

/// A run, and its place in its file.
pub(in crate::log) struct ArchivedRun {
    pub(in crate::log) stream: RegionId,
    pub(in crate::log) first: LogIndex,
    /// Only the directories have it.
    pub(in crate::log) term: Option<Term>,
    pub(in crate::log) offset: usize,
    pub(in crate::log) len: usize,
    count: u32,
    layout: Layout,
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
    for Row { stream, first, term, count, len, .. } in rows {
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

    /// The sound entries in the run's bytes. Their term is 0 if it is unknown.
    pub(in crate::log) fn entries(&self, part: &[u8]) -> Vec<LogEntry> {
        let indexes = self.first.0..self.last().0 + 1;
        let term = self.term.unwrap_or_default();
        Decoder::guessing().run(part, self.layout, self.stream, indexes, term)
    }
}

fn directory(file: &[u8], is_copy: bool) -> Option<(Layout, Vec<Row>)> {
    // The copy has the same parts, counted from the end.
    let part = |offset: usize, len: usize| {
        let rest = file.len().checked_sub(offset.checked_add(len)?)?;
        Some(&file[if is_copy { rest } else { offset }..][..len])
    };
    let mut decoder = Decoder::guessing();
    let (version, rows) = decoder.header(part(0, HEADER_BYTES)?)?;
    if !(1..=VERSION).contains(&version) {
        return None;
    }
    decoder.directory(part(HEADER_BYTES, directory_bytes(version, rows))?, version)
}

/// Finds the sound runs by their magic.
fn search(file: &[u8]) -> Vec<ArchivedRun> {
    let mut runs = Vec::new();
    let mut offset = 0;
    while offset < file.len() {
        let layouts = [Some(0), None].map(|salt| Layout { salt });
        let run = layouts.into_iter().find_map(|layout| sound_run(file, offset, layout));
        offset += run.as_ref().map_or(1, |run| run.len);
        runs.extend(run);
    }
    runs
}

/// The run at an offset. It ends with the entry after which its checksum matches.
fn sound_run(file: &[u8], offset: usize, layout: Layout) -> Option<ArchivedRun> {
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
        runs(file).iter().flat_map(entries).map(|it| (it.index.0, it.payload.to_vec())).collect()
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

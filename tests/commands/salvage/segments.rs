//! Finds groups and entries in the files of logs, by docs/formats.md and not by the engine's code.

use super::contents;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

const BLOCK: usize = 4096;
const GROUP_HEADER: usize = 56;
const RECORD_HEADER: usize = 21;
const ENTRY: u8 = 1;

/// The files of all segments of a store with their bytes, the oldest of each core first.
pub(super) fn segments(store: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let files = contents(&store.join("cores")).into_iter();
    let files = files.filter(|(path, _)| path.extension().is_some_and(|end| end == "log"));
    files.filter_map(|(path, (_, bytes))| Some((path, bytes?))).collect()
}

fn number_at(bytes: &[u8], offset: usize) -> usize {
    u32::from_le_bytes(bytes[offset..][..4].try_into().unwrap()) as usize
}

/// The groups whose checksums match, also those from before the file was recycled.
pub(super) fn groups(file: &[u8]) -> Vec<Range<usize>> {
    let starts = (BLOCK..file.len()).step_by(BLOCK).filter(|at| file[*at..].starts_with(b"PNGR"));
    let groups = starts.map(|start| start..start + GROUP_HEADER + number_at(file, start + 48));
    let is_sound = |group: &Range<usize>| {
        let covered = file.get(group.start + 8..group.end);
        covered.is_some_and(|it| crc32fast::hash(it) as usize == number_at(file, group.start + 4))
    };
    groups.filter(is_sound).collect()
}

/// The records of the entries in those groups.
pub(super) fn entries(file: &[u8]) -> Vec<Range<usize>> {
    let mut entries = Vec::new();
    for group in groups(file) {
        let mut start = group.start + GROUP_HEADER;
        while start < group.end {
            let end = start + RECORD_HEADER + number_at(file, start + 1);
            entries.extend((file[start] == ENTRY).then_some(start..end));
            start = end;
        }
    }
    entries
}

pub(super) fn has(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|window| window == text.as_bytes())
}

/// Fills the groups with zeros from the one that has `first` through the one that has `last`.
pub(super) fn lose_groups(store: &Path, first: &str, last: &str) {
    let mut has_begun = false;
    for (path, mut bytes) in segments(store) {
        for group in groups(&bytes) {
            has_begun |= has(&bytes[group.clone()], first);
            let is_last = has(&bytes[group.clone()], last);
            if has_begun {
                bytes[group].fill(0);
            }
            if has_begun && is_last {
                return fs::write(path, bytes).unwrap();
            }
        }
        fs::write(path, bytes).unwrap();
    }
    panic!("the log lacks `{first}` or `{last}`");
}

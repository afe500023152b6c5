//! Unmaps the pages of the program's file that the process has read so far.
//!
//! The loader reads megabytes of relocations, and the command line runs megabytes of unoptimised
//! code. A store needs neither again, but they would count as its resident memory, against its
//! budget. The pages stay in the page cache, so the store gets those that it needs without a read.

use rustix::mm::{Advice, madvise};
use std::ops::Range;
use std::path::Path;

/// Unmaps the pages, if the kernel tells where they are.
#[expect(clippy::disallowed_methods, reason = "no core runs yet")]
pub(super) fn release() {
    let Ok(program) = std::env::current_exe() else { return };
    let mappings = std::fs::read("/proc/self/smaps").unwrap_or_default();
    for range in unchanged(&String::from_utf8_lossy(&mappings), &program) {
        let start = std::ptr::without_provenance_mut(range.start);
        // SAFETY: the range is read-only and has only the file's own pages, so a later access finds
        // the same bytes. After an error the pages stay mapped, which does no harm.
        let _ = unsafe { madvise(start, range.len(), Advice::LinuxDontNeed) };
    }
}

/// The read-only mappings of `program` that have no private copy of a page. Relocated data and a
/// debugger's breakpoints are in such copies.
fn unchanged(smaps: &str, program: &Path) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    let mut candidate = None;
    for line in smaps.lines() {
        let mut words = line.split_whitespace();
        match (words.next(), words.next()) {
            (Some("Anonymous:" | "Swap:"), size) if size != Some("0") => candidate = None,
            (Some("VmFlags:"), _) => found.extend(candidate.take()),
            (Some(name), _) if name.ends_with(':') => {}
            _ => candidate = read_only_range(line, program),
        }
    }
    found
}

/// Reads the first line of a mapping: `START-END PERMISSIONS OFFSET DEVICE INODE PATH`.
fn read_only_range(line: &str, program: &Path) -> Option<Range<usize>> {
    let mut fields = line.splitn(6, ' ');
    let (start, end) = fields.next()?.split_once('-')?;
    let is_read_only = matches!(fields.next()?, "r--p" | "r-xp");
    let is_of_program = Path::new(fields.nth(3)?.trim_start()) == program;
    let address = |digits| usize::from_str_radix(digits, 16).ok();
    (is_read_only && is_of_program).then_some(address(start)?..address(end)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pages_that_the_file_can_give_back_are_unmapped() {
        let mapping = |first: &str, path: &str, copied: u32, swapped: u32| {
            format!(
                "{first} 00000000 fe:00 7      {path}\nRss: 8 kB\nAnonymous: {copied} kB\n\
                 Swap: {swapped} kB\nVmFlags: rd mr\n"
            )
        };
        let smaps = [
            mapping("1000-2000 r--p", "/my bin/pinion", 0, 0),
            mapping("2000-3000 r-xp", "/my bin/pinion", 0, 0),
            mapping("3000-4000 r--p", "/my bin/pinion", 4, 0),
            mapping("4000-5000 r--p", "/my bin/pinion", 0, 4),
            mapping("5000-6000 rw-p", "/my bin/pinion", 0, 0),
            mapping("6000-7000 r-xp", "/lib/libc.so", 0, 0),
            mapping("7000-8000 r--p", "", 0, 0),
        ];
        let found = unchanged(&smaps.concat(), "/my bin/pinion".as_ref());
        assert_eq!(found, [0x1000..0x2000, 0x2000..0x3000]);
    }
}

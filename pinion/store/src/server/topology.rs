//! Which processors are threads of one physical core.
#![expect(clippy::disallowed_methods, reason = "this runs before the cores do")]

use pinion_types::cold_sort::ColdSort as _;
use std::collections::BTreeMap;
use std::path::Path;

/// Where Linux describes the processors.
pub(super) const SYSFS: &str = "/sys/devices/system/cpu";

/// The processors with one thread of each physical core first, then a second of each, and so on. A
/// processor that `sysfs` does not describe counts as a core.
pub(super) fn physical_first(sysfs: &Path, processors: Vec<usize>) -> Vec<usize> {
    let mut seen: BTreeMap<String, usize> = BTreeMap::new();
    let rank = |processor: usize| {
        let siblings = sysfs.join(format!("cpu{processor}/topology/thread_siblings_list"));
        let core = std::fs::read_to_string(siblings).unwrap_or_else(|_| processor.to_string());
        (*seen.entry(core).and_modify(|threads| *threads += 1).or_default(), processor)
    };
    let mut ranked: Vec<(usize, usize)> = processors.into_iter().map(rank).collect();
    ranked.cold_sort();
    ranked.into_iter().map(|(_, processor)| processor).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_core_gets_a_second_thread_before_each_has_one() {
        let sysfs = tempfile::tempdir().unwrap();
        for (processor, siblings) in ["0-1", "0-1", "2-3", "2-3"].iter().enumerate() {
            let folder = sysfs.path().join(format!("cpu{processor}/topology"));
            std::fs::create_dir_all(&folder).unwrap();
            std::fs::write(folder.join("thread_siblings_list"), siblings).unwrap();
        }
        assert_eq!(physical_first(sysfs.path(), (0..6).collect()), [0, 2, 4, 5, 1, 3]);
        assert_eq!(physical_first(sysfs.path(), vec![0, 1, 3]), [0, 3, 1]);
    }
}

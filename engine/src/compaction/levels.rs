//! How large levels should be, and how far they are from it.
//!
//! The last level holds most of the data; each level above it is meant to be `level_ratio` times
//! smaller, so that the space that old versions take stays a constant part of all (RocksDB's
//! `level_compaction_dynamic_level_bytes`; Dong et al., "Optimizing Space Amplification in
//! RocksDB", CIDR 2017, §3.1).
//!
//! Level 0 is tiered, and may grow to half of the level that it goes to. So only a level that is
//! too large for one compaction has another above it. A region of the usual size has none.

use crate::tree::{LAST_LEVEL, Levels, TreeOptions};

/// Bytes of a level that one compaction may rewrite, however large tables are. Its output needs as
/// much free space.
const BASE_BYTES_MAX: u64 = 1 << 30;

/// The sizes that a family's levels should have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LevelSizes {
    /// The level into which level 0 is compacted.
    pub(super) base: usize,
    /// Bytes that a level may have; 0 for an unused level, no bound for the last.
    pub(super) targets: [u64; LAST_LEVEL + 1],
}

impl LevelSizes {
    pub(super) fn of(levels: &Levels, options: &TreeOptions) -> Self {
        let largest = (1..=LAST_LEVEL).map(|level| levels.bytes(level)).max().unwrap_or(0);
        Self::with_size(largest, options)
    }

    fn with_size(largest: u64, options: &TreeOptions) -> Self {
        let ratio = options.level_ratio.max(2);
        let base_max = options.table_bytes.saturating_mul(ratio.saturating_pow(2));
        let mut targets = [0; LAST_LEVEL + 1];
        targets[LAST_LEVEL] = u64::MAX;
        let (mut base, mut size) = (LAST_LEVEL, largest);
        while base > 1 && size > base_max.min(BASE_BYTES_MAX) {
            (base, size) = (base - 1, size / ratio);
            targets[base] = size;
        }
        Self { base, targets }
    }

    /// How far a level from the base on is over its size; from 1 on it should be compacted. Tables
    /// between level 0 and the base go down with level 0.
    pub(super) fn score(&self, levels: &Levels, level: usize) -> f64 {
        ratio(levels.bytes(level), self.targets[level])
    }

    /// How far level 0 is over its size.
    pub(super) fn level0_score(levels: &Levels, options: &TreeOptions) -> f64 {
        ratio(levels.level(0).len() as u64, options.level0_tables as u64)
    }

    /// Bytes that must be rewritten until every level from the base on has its size.
    pub(super) fn debt(&self, levels: &Levels, options: &TreeOptions) -> u64 {
        let mut debt = 0;
        for (level, &target) in self.targets[..LAST_LEVEL].iter().enumerate().skip(self.base) {
            let bytes = levels.bytes(level);
            let excess = bytes.saturating_sub(target);
            if excess > 0 && bytes > 0 {
                let below = levels.bytes(level + 1);
                debt += excess + (below / bytes.max(1)).min(options.level_ratio) * excess;
            }
        }
        debt
    }
}

#[expect(clippy::cast_precision_loss, reason = "a score needs three digits")]
fn ratio(part: u64, whole: u64) -> f64 {
    part as f64 / whole.max(1) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape(largest: u64) -> LevelSizes {
        let options = TreeOptions { table_bytes: 16, level_ratio: 10, ..TreeOptions::default() };
        LevelSizes::with_size(largest, &options)
    }

    #[test]
    fn a_small_tree_has_two_levels() {
        assert_eq!(shape(0).base, LAST_LEVEL);
        assert_eq!(shape(1200).base, LAST_LEVEL);
    }

    #[test]
    fn levels_appear_above_as_the_last_one_grows() {
        let shape = shape(100_000);
        assert_eq!(shape.base, LAST_LEVEL - 2);
        assert_eq!(shape.targets[LAST_LEVEL - 1], 10_000);
        assert_eq!(shape.targets[LAST_LEVEL - 2], 1000);
        assert_eq!(shape.targets[LAST_LEVEL - 3], 0);
    }
}

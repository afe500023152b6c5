//! A few short ranges that cover any number of keys and ranges, like the condensed spans of
//! CockroachDB. When there are too many, the two neighbours with the longest common prefix merge.

use super::Bounds;
use pinion_security::Prefixes;

/// Too few: keys that were not read count as read. Too many: each read compares more of them.
const RANGES_MAX: usize = 32;
/// A longer bound is cut to so many bytes, which widens its range.
const BOUND_BYTES_MAX: usize = 64;

/// Ascending ranges, with gaps between them.
#[derive(Default)]
pub(in crate::txn) struct Outline(Vec<Bounds>);

impl Outline {
    pub(in crate::txn) fn ranges(&self) -> &[Bounds] {
        &self.0
    }

    pub(super) fn covers(&self, key: &[u8]) -> bool {
        let begun = self.0.partition_point(|(start, _)| start.as_slice() <= key);
        self.0[..begun].last().is_some_and(|(_, end)| end.is_empty() || key < end.as_slice())
    }

    pub(in crate::txn) fn add_key(&mut self, key: &[u8]) {
        if !self.covers(key) {
            self.add_range(key, &[key, &[0]].concat());
        }
    }

    pub(in crate::txn::read) fn add_range(&mut self, start: &[u8], end: &[u8]) {
        if !end.is_empty() && start >= end {
            return;
        }
        let mut start = start[..start.len().min(BOUND_BYTES_MAX)].to_vec();
        let mut end = if end.len() > BOUND_BYTES_MAX {
            Prefixes::end_of(&end[..BOUND_BYTES_MAX]).unwrap_or_default()
        } else {
            end.to_vec()
        };
        let first = self.0.partition_point(|(_, other)| !other.is_empty() && *other < start);
        let after = self.0.partition_point(|(other, _)| end.is_empty() || *other <= end);
        for (other_start, other_end) in self.0.drain(first..after) {
            start = start.min(other_start);
            if other_end.is_empty() || (!end.is_empty() && other_end > end) {
                end = other_end;
            }
        }
        self.0.insert(first, (start, end));
        if self.0.len() > RANGES_MAX {
            self.close_narrowest_gap();
        }
    }

    fn close_narrowest_gap(&mut self) {
        let common_len = |right: &usize| {
            let pairs = self.0[right - 1].1.iter().zip(&self.0[*right].0);
            pairs.take_while(|(one, other)| one == other).count()
        };
        let right = (1..self.0.len()).max_by_key(common_len).expect("there are several ranges");
        let (_, end) = self.0.remove(right);
        self.0[right - 1].1 = end;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_covers_whatever_was_added_and_stays_small() {
        for seed in 1..40_u64 {
            let mut state = seed;
            let mut below = |bound: usize| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                usize::try_from(state >> 33).unwrap() % bound
            };
            let mut outline = Outline::default();
            let mut added: Vec<Vec<u8>> = Vec::new();
            for _ in 0..200 {
                let mut key = vec![[b'k', 0xff][below(2)]; [0, 0, 60, 70][below(4)]];
                key.extend((0..=below(6)).map(|_| [0, 1, 7, 0xff][below(4)]));
                let inner = [&key[..], &[3]].concat();
                match below(100) {
                    0 => outline.add_range(&key, b""),
                    1..20 => outline.add_range(&key, &[&key[..], &[4]].concat()),
                    _ => {
                        outline.add_key(&key);
                        outline.add_key(&inner);
                    }
                }
                added.extend([key, inner]);
            }
            assert!(added.iter().all(|key| outline.covers(key)), "seed {seed}");
            assert!(outline.0.len() <= RANGES_MAX);
            assert!(outline.0.iter().all(|it| it.0.len().max(it.1.len()) <= BOUND_BYTES_MAX));
            let has_gap = |[left, right]: &[Bounds; 2]| !left.1.is_empty() && left.1 < right.0;
            assert!(outline.0.array_windows().all(has_gap), "seed {seed}");
        }
    }

    #[test]
    fn the_gaps_between_groups_of_keys_stay_open() {
        let mut outline = Outline::default();
        for number in 0..1000 {
            outline.add_key(format!("fs/entry/{number}").as_bytes());
            outline.add_key(format!("fs/inode/{number}").as_bytes());
        }
        assert!(!outline.covers(b"fs/free") && !outline.covers(b"fs/used"));
    }
}

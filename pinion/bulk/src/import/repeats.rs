//! Counts the repeated keys of an import in bounded memory. [`KeyCheck`] compares all of them
//! instead, if the result depends on that.
//!
//! A key is known by a hash of 64 bits. Whenever the set is full, it drops the upper half of its
//! range of hashes (adaptive sampling). The count is a lower bound from then on. A key that follows
//! itself is always found, so the count for a sorted file stays complete.

mod check;
mod index;

pub(super) use check::KeyCheck;

use crate::options::export::Existing;
use crate::rows::counted;
use pinion_console::text::excerpt;
use pinion_types::map::HashSet;
use std::hash::BuildHasher as _;

/// Keys that an import remembers at most. They take 5 MB. A larger set would slow the import.
pub(super) const KNOWN_KEYS_MAX: usize = 450_000;

/// The keys so far.
pub(super) struct Repeats {
    known: HashSet<u64>,
    known_max: usize,
    /// The largest hash that `known` takes.
    hash_max: u64,
    previous: Option<u64>,
    /// The line and the key of the first repetition that was found.
    example: Option<(u64, String)>,
    /// Pairs whose key was found in an earlier pair.
    pub(super) count: u64,
}

impl Repeats {
    pub(super) fn new(known_max: usize) -> Self {
        // Growing the set would take as long as filling it.
        let mut known = HashSet::default();
        known.reserve(known_max + 1);
        Self { known, known_max, hash_max: u64::MAX, previous: None, example: None, count: 0 }
    }

    pub(super) fn note(&mut self, key: &[u8], line: u64) {
        let hash = self.known.hasher().hash_one(key);
        let follows_itself = self.previous.replace(hash) == Some(hash);
        if follows_itself || hash <= self.hash_max && !self.known.insert(hash) {
            self.count += 1;
            self.example.get_or_insert_with(|| (line, excerpt(key)));
        }
        if self.known.len() > self.known_max {
            self.hash_max /= 2;
            // `retain` would leave tombstones, which make the table grow.
            let kept: Vec<_> = self.known.drain().filter(|hash| *hash <= self.hash_max).collect();
            self.known.extend(kept);
        }
    }

    /// Whether every key was compared with all earlier ones.
    pub(super) fn is_exact(&self) -> bool {
        self.hash_max == u64::MAX
    }

    /// The warning about the file with this name, if it repeats keys.
    pub(super) fn warning(&self, name: &str, existing: Existing) -> Option<String> {
        let (line, key) = self.example.as_ref()?;
        let bound = if self.is_exact() { "" } else { "at least " };
        let outcome = match existing {
            Existing::Replace => "a key gets its last value",
            Existing::Keep => "a new key gets its first value",
        };
        Some(format!(
            "warning: line {line} of {name}: the key {key} is repeated; the import has read \
             {bound}{} of an earlier key, and {outcome}",
            counted(self.count, "repetition")
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn repeats(keys: &[u32], known_max: usize) -> Repeats {
        let mut repeats = Repeats::new(known_max);
        for (line, key) in (1..).zip(keys) {
            repeats.note(key.to_string().as_bytes(), line);
            assert!(repeats.known.len() <= known_max);
        }
        repeats
    }

    #[test]
    fn the_count_is_exact_or_is_called_a_lower_bound() {
        for seed in 0..100 {
            let mut random = fastrand::Rng::with_seed(seed);
            let mut keys: Vec<_> = (0..random.usize(..400)).map(|_| random.u32(..300)).collect();
            let distinct = keys.iter().collect::<BTreeSet<_>>().len();
            let expected = (keys.len() - distinct) as u64;
            let found = repeats(&keys, 100);
            assert_eq!(found.is_exact(), distinct <= 100, "seed {seed}");
            assert!(found.count == expected || found.count < expected && !found.is_exact());
            let warning = found.warning("f", Existing::Replace);
            assert_eq!(warning.is_some(), expected > 0, "seed {seed}");
            assert!(warning.is_none_or(|it| it.contains("at least") != found.is_exact()));
            keys.sort_unstable();
            assert_eq!(repeats(&keys, 100).count, expected, "seed {seed}");
        }
    }

    #[test]
    fn repetitions_among_the_last_keys_of_a_large_file_are_found() {
        let keys: Vec<_> = (0..50_000).chain(45_000..50_000).collect();
        assert_eq!(repeats(&keys[..50_000], 1000).count, 0);
        assert!((1..5000).contains(&repeats(&keys, 1000).count));
    }
}

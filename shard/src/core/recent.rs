//! A bounded map that forgets its older half when it is full.

use pinion_types::map::HashMap;

/// Keeps at least the latest `LEN` entries, and at most twice as many.
///
/// The keys are timestamps and hashes. A caller that makes them collide slows only its own
/// conflicts, within that bound.
pub(crate) struct Recent<V, const LEN: usize> {
    newer: HashMap<u64, V>,
    older: HashMap<u64, V>,
}

impl<V, const LEN: usize> Default for Recent<V, LEN> {
    fn default() -> Self {
        Self { newer: HashMap::default(), older: HashMap::default() }
    }
}

impl<V, const LEN: usize> Recent<V, LEN> {
    /// Adds an entry unless the key has one. Returns whether it was added.
    pub(crate) fn add(&mut self, key: u64, value: V) -> bool {
        if self.newer.len() == LEN {
            std::mem::swap(&mut self.newer, &mut self.older);
            self.newer.clear();
        }
        !self.older.contains_key(&key) && self.newer.try_insert(key, value).is_ok()
    }

    pub(crate) fn remove(&mut self, key: u64) -> Option<V> {
        if self.newer.is_empty() && self.older.is_empty() {
            return None;
        }
        self.newer.remove(&key).or_else(|| self.older.remove(&key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_keeps_the_latest_entries_and_forgets_the_oldest() {
        let mut recent = Recent::<u64, 4>::default();
        assert!((0..10).all(|key| recent.add(key, key)));
        assert!((6..10).all(|key| !recent.add(key, 0)));
        assert_eq!([0, 6, 9, 9].map(|key| recent.remove(key)), [None, Some(6), Some(9), None]);
    }
}

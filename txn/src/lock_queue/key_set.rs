//! The keys of one transaction. A single key needs no allocation.

use crate::Key;
use std::collections::BTreeSet;

/// A set of keys, in no particular order.
#[derive(Default)]
pub(super) struct KeySet {
    inline: Option<Key>,
    others: BTreeSet<Key>,
}

impl KeySet {
    /// Returns whether the key is new.
    pub(super) fn insert(&mut self, key: &Key) -> bool {
        if self.is_empty() {
            self.inline = Some(key.clone());
            return true;
        }
        self.inline.as_ref() != Some(key) && self.others.insert(key.clone())
    }

    /// Returns whether the key was there.
    pub(super) fn remove(&mut self, key: &Key) -> bool {
        self.inline.take_if(|inline| inline == key).is_some() || self.others.remove(key)
    }

    pub(super) fn contains(&self, key: &Key) -> bool {
        self.inline.as_ref() == Some(key) || self.others.contains(key)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.inline.is_none() && self.others.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Key> {
        self.inline.iter().chain(&self.others)
    }
}

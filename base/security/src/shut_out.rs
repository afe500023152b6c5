//! Revoked keys and removed stores. Both are for good, so a store only ever adds to its list. It
//! keeps the list in a file, because it must refuse them before it reaches the system region.
//!
//! The file has a line `key HASH` or `store ID` for each.

use crate::{Digest, Error};
use pinion_types::StoreId;
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

/// Who is shut out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShutOut {
    pub(crate) keys: BTreeSet<Digest>,
    pub(crate) stores: BTreeSet<StoreId>,
}

impl ShutOut {
    /// The list of these stores.
    pub fn of_stores(stores: impl IntoIterator<Item = StoreId>) -> Self {
        Self { stores: stores.into_iter().collect(), ..Self::default() }
    }

    /// Both lists together. `None` if `other` adds nothing.
    pub(crate) fn with(&self, other: &Self) -> Option<Self> {
        let is_known = other.keys.is_subset(&self.keys) && other.stores.is_subset(&self.stores);
        (!is_known)
            .then(|| Self { keys: &self.keys | &other.keys, stores: &self.stores | &other.stores })
    }
}

impl fmt::Display for ShutOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.keys.iter().try_for_each(|key| writeln!(f, "key {key}"))?;
        self.stores.iter().try_for_each(|store| writeln!(f, "store {store}"))
    }
}

impl FromStr for ShutOut {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let mut all = Self::default();
        for (number, line) in (1_u64..).zip(text.lines()) {
            let added = match line.split_once(' ') {
                Some(("key", hash)) => hash.parse().ok().map(|hash| all.keys.insert(hash)),
                Some(("store", id)) => id.parse().ok().map(|id| all.stores.insert(StoreId(id))),
                _ => None,
            };
            let why = || format!("is damaged in line {number}: copy it from another store");
            added.ok_or_else(|| Error::Invalid(why()))?;
        }
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_format_is_read_and_a_damaged_line_is_named() {
        let text = format!("key {}\nstore 3\nstore 10\n", "0f".repeat(32));
        let all: ShutOut = text.parse().unwrap();
        assert_eq!(all.keys, [Digest([15; 32])].into());
        assert_eq!(all.to_string(), text);
        assert_eq!(all.with(&ShutOut::of_stores([StoreId(3)])), None);
        assert_eq!(all.with(&ShutOut::of_stores([StoreId(4)])).unwrap().stores.len(), 3);
        for index in 0..text.len() {
            let damaged = format!("{}é{}", &text[..index], &text[index + 1..]);
            assert!(damaged.parse::<ShutOut>().unwrap_err().to_string().contains("in line"));
        }
    }
}

//! A cache of the transactions that have committed on busy keys.
//!
//! A command may be a late copy, so it searches for its transaction's commit among the key's
//! versions since its start. With `n` callers of one key, each would read `n` versions. The cache
//! keeps what these searches have read, so that each version is read about once.
//!
//! It learns only from applied versions, which never change, and a key's versions are committed in
//! the order of their timestamps. So no write has to update it. It says when a transaction has
//! committed, or that it has not up to some timestamp. Later versions are left to the search.

use crate::Key;
use pinion_types::{RegionId, Term, Timestamp};
use smallvec::SmallVec;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// Keys in the cache at most. Among more keys than this, each has few of a core's callers.
const KEYS_MAX: usize = 128;
/// Transactions of all keys at most, at about 32 bytes each. Too few: the oldest callers of a key
/// read all versions since their start.
const STARTS_MAX: usize = 32 << 10;
/// A search that reads fewer versions does not add its key.
const BUSY_VERSIONS_MIN: usize = 16;
/// Versions from before its own start that a search reads, to connect to the last search.
const OLDER_VERSIONS_MAX: usize = 256;

/// The cache. The regions of a core share one, so that its bounds hold for all of them.
#[derive(Default)]
pub struct RecentCommits(RefCell<Table>);

/// What is known of a key holds only while all of this stays the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scope {
    /// The key's region.
    pub region: RegionId,
    /// The term of its leader.
    pub term: Term,
    /// The version of its epoch, which changes with its range.
    pub version: u64,
    /// When it last [gave up keys](crate::LockTable::lost_at).
    pub lost_at: Timestamp,
}

/// The cache as a region's leader sees it.
#[derive(Clone, Copy)]
pub struct RegionCommits<'a> {
    cache: &'a RecentCommits,
    scope: Scope,
}

#[derive(Default)]
struct Table {
    keys: BTreeMap<Key, KeyCommits>,
    /// The sum of the lengths of the keys' `starts`.
    starts: usize,
    versions_read: u64,
}

/// `starts` has every transaction that began at or after `from`, and whose version of the key was
/// committed at or before `through`, with the timestamp of that commit. It may have older ones too.
struct KeyCommits {
    scope: Scope,
    from: Timestamp,
    through: Timestamp,
    starts: BTreeMap<Timestamp, Timestamp>,
}

/// What the cache knows of a transaction on a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cached {
    /// Its version was committed at this timestamp.
    Committed(Timestamp),
    /// No version up to this timestamp is its own.
    AbsentThrough(Timestamp),
}

/// What a search has read: the start and the commit of each version in `(after, through]`.
pub(crate) struct Search {
    after: Timestamp,
    through: Timestamp,
    starts: SmallVec<(Timestamp, Timestamp), BUSY_VERSIONS_MIN>,
    own_start_ts: Timestamp,
    older_versions: usize,
    versions_read: u64,
}

impl RecentCommits {
    /// The view of a region whose records have all applied versions of its keys.
    pub fn of(&self, scope: Scope) -> RegionCommits<'_> {
        RegionCommits { cache: self, scope }
    }

    /// The past versions that searches have read before they ended or found their transaction.
    pub fn versions_read(&self) -> u64 {
        self.0.borrow().versions_read
    }
}

impl RegionCommits<'_> {
    /// What is known of a transaction's version of a key.
    pub(crate) fn get(self, key: &Key, start_ts: Timestamp) -> Option<Cached> {
        let table = self.cache.0.borrow();
        let known = table.keys.get(key).filter(|known| known.scope == self.scope)?;
        let committed = known.starts.get(&start_ts).copied().map(Cached::Committed);
        committed.or((known.from <= start_ts).then_some(Cached::AbsentThrough(known.through)))
    }

    /// Counts a search that has found its transaction. The cache keeps nothing of it.
    pub(crate) fn count(self, search: &Search) {
        self.cache.0.borrow_mut().versions_read += search.versions_read;
    }

    /// Keeps the result of a search that has reached its end.
    pub(crate) fn add(self, key: &Key, search: &Search) {
        let mut table = self.cache.0.borrow_mut();
        table.versions_read += search.versions_read;
        let known = table.remove(key).filter(|known| known.scope == self.scope);
        let mut known = match known {
            Some(known) if search.through < known.through => return table.insert(key, known),
            // No version lies between the two.
            Some(known) if search.after <= known.through => known,
            _ if search.starts.len() < BUSY_VERSIONS_MIN => return,
            _ => KeyCommits {
                scope: self.scope,
                from: search.after,
                through: search.through,
                starts: BTreeMap::new(),
            },
        };
        // A transaction commits after it began, so the search has met all that began at `after`.
        known.from = known.from.min(search.after);
        known.through = search.through;
        known.starts.extend(search.starts.iter().copied());
        table.insert(key, known);
    }
}

impl Table {
    fn remove(&mut self, key: &Key) -> Option<KeyCommits> {
        self.keys.remove(key).inspect(|known| self.starts -= known.starts.len())
    }

    /// Adds a key that the table does not have, and keeps the bounds.
    fn insert(&mut self, key: &Key, known: KeyCommits) {
        if self.keys.len() == KEYS_MAX
            && let Some((idlest, _)) = self.keys.iter().min_by_key(|(_, known)| known.through)
        {
            self.remove(&idlest.clone());
        }
        self.starts += known.starts.len();
        self.keys.insert(key.clone(), known);
        while self.starts > STARTS_MAX
            && let Some(largest) = self.keys.values_mut().max_by_key(|known| known.starts.len())
            && let Some(&median) = largest.starts.keys().nth(largest.starts.len() / 2)
        {
            let later = largest.starts.split_off(&median);
            self.starts -= std::mem::replace(&mut largest.starts, later).len();
            largest.from = largest.from.max(median);
        }
    }
}

impl Search {
    /// Begins a transaction's search among the versions after `after`, with the start and the
    /// commit of the newest one.
    pub(crate) fn new(
        own_start_ts: Timestamp,
        after: Timestamp,
        (start_ts, through): (Timestamp, Timestamp),
    ) -> Self {
        let starts = std::iter::once((start_ts, through)).collect();
        Self { after, through, starts, own_start_ts, older_versions: 0, versions_read: 0 }
    }

    /// Adds the next older version. Returns whether the search has to go on.
    pub(crate) fn add(&mut self, start_ts: Timestamp, commit_ts: Timestamp) -> bool {
        let is_older = commit_ts <= self.own_start_ts;
        self.versions_read += 1;
        self.older_versions += usize::from(is_older);
        if self.starts.len() < STARTS_MAX / 2 && self.older_versions <= OLDER_VERSIONS_MAX {
            self.starts.push((start_ts, commit_ts));
            return true;
        }
        self.after = self.after.max(commit_ts);
        !is_older
    }
}

#[cfg(test)]
mod tests;

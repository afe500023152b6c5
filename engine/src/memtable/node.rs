//! A node of a memtable's [index](super::index): up to 64 entries, each with eight bytes of its key
//! as a number.
//!
//! The entries form four runs of sixteen. The node's header has the last number of each run, so a
//! search reads only the header, the numbers of one run, and one entry. That is about five of the
//! node's thirteen cache lines. Shorter runs would need a larger header.

use super::arena::{Arena, Position};
use pinion_runtime::prefetch;
use std::cmp::Ordering;

/// Entries of a node at most.
pub(super) const FANOUT: usize = RUNS * RUN;
/// Runs of a node.
const RUNS: usize = 4;
/// Entries of a run.
const RUN: usize = 2 * HALF_RUN;
/// Numbers that fill a cache line.
const HALF_RUN: usize = 8;
/// While the numbers of a node's entries have fewer than this many leading bits in common, they are
/// good enough.
const SHARED_BITS_MAX: u32 = 24;
/// The highest number that a key's bytes make.
const PREFIX_MAX: u64 = u64::MAX >> 1;

/// What is about to happen to a node.
#[derive(Clone, Copy)]
pub(super) enum Access {
    /// A search.
    Read,
    /// A search, and then all entries behind its result move.
    Insert,
}

#[derive(Clone)]
#[repr(C)]
pub(super) struct Node {
    /// The last of `prefixes` in each run but the last.
    run_ends: [u64; RUNS - 1],
    len: u16,
    /// Bytes that all keys of the node have in common.
    pub(super) skip: u16,
    /// Changes whenever entries move.
    pub(super) version: u32,
    /// Numbers made of the keys' bytes from `skip` on ([`prefix_of`]); the highest behind the last
    /// entry. Only this module changes them.
    pub(super) prefixes: [u64; FANOUT],
    /// In a leaf the entries, in an inner node the first entry of each child but the first.
    pub(super) entries: [Position; FANOUT],
}

impl Node {
    pub(super) fn new(skip: u16) -> Self {
        Self {
            run_ends: [PREFIX_MAX; RUNS - 1],
            prefixes: [PREFIX_MAX; FANOUT],
            entries: [Position::default(); FANOUT],
            len: 0,
            skip,
            version: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        usize::from(self.len)
    }

    pub(super) fn is_full(&self) -> bool {
        self.len() == FANOUT
    }

    /// Prefetches what [`Self::touch_runs`] reads.
    #[inline]
    pub(super) fn touch_header(&self) {
        prefetch(&self.run_ends[0]);
        prefetch(&self.version);
    }

    /// Prefetches the runs that an access at `prefix` needs.
    #[inline]
    pub(super) fn touch_runs(&self, prefix: u64, access: Access) {
        let first = self.run_of(prefix) * RUN;
        let end = match access {
            Access::Read => first + RUN,
            Access::Insert => self.len().clamp(first + RUN, FANOUT),
        };
        // A run does not begin with a cache line, so its end is in one more.
        self.prefixes[first..end].iter().step_by(HALF_RUN).for_each(prefetch);
        prefetch(&self.prefixes[end - 1]);
        self.entries[first..end].iter().step_by(RUN).for_each(prefetch);
        prefetch(&self.entries[end - 1]);
    }

    /// Prefetches the first entry of a leaf whose number is `prefix`.
    #[inline]
    pub(super) fn touch_entry(&self, arena: &Arena, prefix: u64, access: Access) {
        let at = self.first_from(prefix);
        if at < self.len() && self.prefixes[at] == prefix {
            match access {
                Access::Read => arena.touch(self.entries[at]),
                Access::Insert => arena.touch_key(self.entries[at]),
            }
        }
    }

    /// The first run whose last number is not below `prefix`, or the last run.
    #[inline]
    fn run_of(&self, prefix: u64) -> usize {
        index(self.run_ends.iter().map(|end| is_below(*end, prefix)).sum())
    }

    /// The index of the first entry whose number is not below `prefix`.
    #[inline]
    pub(super) fn first_from(&self, prefix: u64) -> usize {
        let (halves, _) = self.prefixes.as_chunks::<HALF_RUN>();
        let first = 2 * self.run_of(prefix);
        let half = first + index(is_below(halves[first][HALF_RUN - 1], prefix));
        let within = index(halves[half].iter().map(|other| is_below(*other, prefix)).sum());
        (half * HALF_RUN + within).min(self.len())
    }

    /// The index of the first entry that does not come before (`key`, `sequence`).
    #[inline]
    pub(super) fn search(&self, arena: &Arena, key: &[u8], sequence: u64) -> usize {
        let prefix = prefix_of(key, self.skip);
        let first = self.first_from(prefix);
        let is_before = |entry: &Position| compare(arena, *entry, key, sequence) == Ordering::Less;
        // The newest version of a key comes before all others, so one look is mostly enough.
        if first == self.len() || self.prefixes[first] != prefix || !is_before(&self.entries[first])
        {
            return first;
        }
        let tied = self.prefixes[first..self.len()].partition_point(|other| *other == prefix);
        first + 1 + self.entries[first + 1..first + tied].partition_point(is_before)
    }

    pub(super) fn insert(&mut self, at: usize, prefix: u64, entry: Position) {
        let len = self.len();
        self.prefixes.copy_within(at..len, at + 1);
        self.entries.copy_within(at..len, at + 1);
        self.prefixes[at] = prefix;
        self.entries[at] = entry;
        self.len += 1;
        self.version = self.version.wrapping_add(u32::from(at < len));
        self.note_run_ends();
    }

    /// Moves the entries from `at` on to a new node.
    pub(super) fn split_off(&mut self, at: usize) -> Self {
        let mut right = Self::new(self.skip);
        let moved = self.len() - at;
        right.prefixes[..moved].copy_from_slice(&self.prefixes[at..at + moved]);
        right.entries[..moved].copy_from_slice(&self.entries[at..at + moved]);
        right.len = len_of(moved);
        right.note_run_ends();
        self.truncate(at);
        right
    }

    pub(super) fn truncate(&mut self, len: usize) {
        self.prefixes[len..].fill(PREFIX_MAX);
        self.len = len_of(len);
        self.version = self.version.wrapping_add(1);
        self.note_run_ends();
    }

    pub(super) fn set_skip(&mut self, arena: &Arena, skip: u16) {
        self.skip = skip;
        let len = self.len();
        for (prefix, entry) in self.prefixes.iter_mut().zip(&self.entries).take(len) {
            *prefix = prefix_of(arena.key(*entry).0, skip);
        }
        self.note_run_ends();
    }

    /// Must follow each change of `prefixes`.
    #[inline]
    fn note_run_ends(&mut self) {
        self.run_ends = std::array::from_fn(|run| self.prefixes[run * RUN + RUN - 1]);
    }

    /// Whether the entries' numbers have so much in common that they should begin further on.
    pub(super) fn is_coarse(&self) -> bool {
        let len = self.len();
        // The highest bit is never set.
        len > 1 && (self.prefixes[0] ^ self.prefixes[len - 1]).leading_zeros() > SHARED_BITS_MAX + 1
    }

    /// The child in which the first entry that does not come before (`key`, `sequence`) is, or
    /// after which it is the first.
    #[inline]
    pub(super) fn search_child(&self, arena: &Arena, key: &[u8], sequence: u64) -> usize {
        let at = self.search(arena, key, sequence);
        // A separator is the first entry of the child behind it: the entry itself is found there.
        let is_separator = at < self.len()
            && self.prefixes[at] == prefix_of(key, self.skip)
            && compare(arena, self.entries[at], key, sequence) == Ordering::Equal;
        at + usize::from(is_separator)
    }
}

#[inline]
pub(super) fn compare(arena: &Arena, entry: Position, key: &[u8], sequence: u64) -> Ordering {
    let (entry_key, entry_sequence) = arena.key(entry);
    entry_key.cmp(key).then(sequence.cmp(&entry_sequence))
}

/// The first 63 bits of `key` from its byte `skip` on, as a number of the same order; zeros stand
/// behind the end.
#[inline]
pub(super) fn prefix_of(key: &[u8], skip: u16) -> u64 {
    super::prefix_at(key, usize::from(skip)) >> 1
}

/// The `skip` of a node whose keys have `shared` bytes in common. To skip fewer is always right.
pub(super) fn skip_of(shared: usize) -> u16 {
    u16::try_from(shared).unwrap_or(u16::MAX)
}

fn len_of(entries: usize) -> u16 {
    u16::try_from(entries).expect("a node has few entries")
}

/// 1 when `number` is below `other`, otherwise 0; both are of 63 bits, so that the difference's
/// sign says it: every processor has that for several numbers at a time, a comparison of unsigned
/// ones not.
#[inline]
fn is_below(number: u64, other: u64) -> u64 {
    number.wrapping_sub(other) >> 63
}

#[inline]
fn index(count: u64) -> usize {
    usize::try_from(count).expect("64-bit machine")
}

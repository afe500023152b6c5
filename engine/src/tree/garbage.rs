//! What compaction need not keep: the tree's owner judges entries, and says by watermarks how far
//! it has come.

use super::Tree;
use pinion_types::ColumnFamily;

/// What becomes of an entry in a compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It stays.
    Keep,
    /// It goes, and what is older of its key may show again.
    Drop,
    /// A tombstone takes its place while something older of its key may be there.
    Delete,
}

/// Up to where the owner of a tree has come ([`Tree::set_watermark`]).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Watermarks {
    /// With the last entry that was applied.
    pub applied: u64,
    /// With the last entry whose writes are in tables.
    pub flushed: u64,
}

/// Decides during compaction what is not worth keeping, for instance because it has expired.
pub trait CompactionFilter {
    /// What becomes of the newest version of a stored key. Versions that a snapshot sees are not
    /// asked about. Replicas must come to agree, so the answer may depend on nothing but the
    /// watermarks. Entries behind what is flushed are applied again after a crash: where such an
    /// entry has a condition, it must find what it found, and only the flushed watermark may be
    /// used.
    fn judge(
        &self,
        family: ColumnFamily,
        key: &[u8],
        value: &[u8],
        watermarks: Watermarks,
    ) -> Verdict;

    /// The watermark from which on [`judge`](Self::judge) does not keep an entry; `None` if it is
    /// not known or never comes. Tables that are mostly garbage are compacted for that alone.
    fn garbage_from(&self, family: ColumnFamily, key: &[u8], value: &[u8]) -> Option<u64> {
        let _ = (family, key, value);
        None
    }

    /// The watermark from which on every scan treats this value of a stored key as no value; `None`
    /// if that never comes. From that [applied watermark](Watermarks::applied) on, iterators may
    /// leave it out.
    fn absent_from(&self, family: ColumnFamily, key: &[u8], value: &[u8]) -> Option<u64> {
        let _ = (family, key, value);
        None
    }

    /// Whether the first 32 bytes of a large value give the same answers as all of it. The filter
    /// may then get only those, which spares reading the value.
    fn judges_by_head(&self) -> bool {
        false
    }

    /// Whether a put around this stored key may stand for a deletion, which
    /// [`garbage_from`](Self::garbage_from) knows. Then a tree without tombstones has space to
    /// free.
    fn deletes_by_put(&self, key: &[u8]) -> bool {
        let _ = key;
        false
    }

    /// Whether this stored key has a large value that the owner deletes when it is garbage. A calm
    /// core spends more on freeing its space.
    fn is_value_record(&self, family: ColumnFamily, key: &[u8]) -> bool {
        let _ = (family, key);
        false
    }

    /// The watermark that a value of [`garbage_from`](Self::garbage_from) is compared with. `key`
    /// is a stored key of the table in question.
    fn watermark(&self, key: &[u8], watermarks: Watermarks) -> u64 {
        let _ = key;
        watermarks.applied
    }
}

impl Tree {
    /// Notes up to where the owner has come with the entry that is about to be applied; what that
    /// means is between it and the compaction filter. A watermark never goes back. It may make a
    /// compaction due: see [`Engine::after_watermark`](crate::Engine::after_watermark).
    pub fn set_watermark(&self, watermark: u64) {
        if watermark <= self.0.watermark.get() {
            return;
        }
        self.0.watermark.set(watermark);
        if self.0.estimated.until_watermark.get().is_some_and(|until| until <= watermark) {
            self.0.estimated.until_watermark.set(None);
            self.0.estimated.is_far_off.set(true);
            self.outdate_waste();
        }
        self.judge_garbage_at(watermark);
    }

    /// The watermark now.
    pub fn watermark(&self) -> u64 {
        self.0.watermark.get()
    }

    /// The watermarks now.
    pub fn watermarks(&self) -> Watermarks {
        Watermarks { applied: self.0.watermark.get(), flushed: self.0.flushed_watermark.get() }
    }

    /// The lowest watermark from which on a table is mostly garbage, if there ever is one.
    pub fn next_garbage(&self) -> Option<u64> {
        let next = self.0.next_garbage.get();
        (next < u64::MAX).then_some(next)
    }

    /// A watermark has risen: tables may be mostly garbage now.
    pub(super) fn judge_garbage_at(&self, watermark: u64) {
        if self.0.next_garbage.get() <= watermark {
            self.forget_debt();
        }
    }
}

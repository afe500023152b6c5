//! Access to keys of many memtables at once.

use super::index::Descent;
use super::{Family, Memtable};
use crate::table::EntryKind;
use pinion_runtime::prefetch_all;
use pinion_types::ColumnFamily;
use std::cell::Ref;

/// Keys that wait for the memory together. Too few: the first one's cache line has not arrived when
/// its turn comes again. Too many: the lines displace each other.
pub(crate) const GROUP: usize = 32;

/// The state of a key in a memtable that may have written or deleted it.
pub(crate) enum MemtableResult<'a> {
    Value(Ref<'a, [u8]>),
    Deleted,
}

impl Memtable {
    /// Prefetches the slots of up to [`GROUP`] stored keys, each in its own memtable.
    pub(crate) fn touch_many<'a>(keys: impl Iterator<Item = (&'a Self, ColumnFamily, &'a [u8])>) {
        let mut borrowed = [const { None }; GROUP];
        let mut count = 0;
        for (target, (memtable, family, key)) in borrowed.iter_mut().zip(keys) {
            prefetch_all(memtable.family(family));
            *target = Some((memtable.family(family).borrow(), key));
            count += 1;
        }
        let mut descents = [None; GROUP];
        for (descent, (family, key)) in descents.iter_mut().zip(borrowed.iter().flatten()) {
            *descent = Descent::new(&family.index, &family.arena, key);
        }
        Descent::run(&mut descents[..count]);
    }

    /// The state of a tree key now, without a copy of its value.
    #[inline]
    pub(crate) fn newest(&self, family: ColumnFamily, key: &[u8]) -> Option<MemtableResult<'_>> {
        self.try_catch_up(family, u64::MAX);
        let mut is_known = false;
        let value = Ref::filter_map(self.family(family).borrow(), |family: &Family| {
            let (entry, deleted) = family.get(key, u64::MAX);
            is_known = entry.is_some() || deleted > 0;
            let entry = entry?;
            (entry.kind == EntryKind::Put && entry.sequence > deleted).then_some(entry.value)
        });
        is_known.then(|| value.map_or(MemtableResult::Deleted, MemtableResult::Value))
    }
}

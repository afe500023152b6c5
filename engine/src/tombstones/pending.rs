//! The range tombstones that a flush or a compaction has yet to write.
//!
//! A table keeps its tombstones in one frame, whose length is bounded, and which is read at once.
//! So a table ends when it has enough of them, even in level 0 and even without an entry.

use super::count_visit;
use crate::table::RangeTombstone;
use crate::tree::{TableHandle, TreeOptions};
use std::collections::VecDeque;
use std::rc::Rc;

/// A table ends when its tombstones take one part in so many of a full table, within these bounds.
const TABLE_SHARE: u64 = 8;
const TABLE_BYTES_MIN: u64 = 512;
const TABLE_BYTES_MAX: u64 = 8 << 20;

/// Fragments in their order.
pub(crate) struct PendingTombstones {
    fragments: VecDeque<RangeTombstone>,
    bytes_max: u64,
    /// The index of the first fragment for which the current table has no space.
    surplus: Option<usize>,
}

impl PendingTombstones {
    pub(crate) fn new(fragments: Vec<RangeTombstone>, options: &TreeOptions) -> Self {
        let (fragments, bytes_max) = (fragments.into(), bytes_max(options));
        Self { surplus: surplus(&fragments, bytes_max), fragments, bytes_max }
    }

    /// The key before which the current table must end, unless that lies behind `key`.
    #[inline]
    pub(crate) fn border_up_to(&self, key: &[u8]) -> Option<&[u8]> {
        let border = self.fragments[self.surplus?].start.as_slice();
        (border <= key).then_some(border)
    }

    /// Takes the tombstones of a table that ends before `border`; all for the last table.
    pub(crate) fn take_before(&mut self, border: Option<&[u8]>) -> Vec<RangeTombstone> {
        let whole = self.fragments.partition_point(|it| border.is_none_or(|key| *it.end <= *key));
        let mut taken: Vec<_> = self.fragments.drain(..whole).collect();
        if let Some(border) = border {
            for cut in self.fragments.iter_mut().take_while(|it| *it.start < *border) {
                let start = std::mem::replace(&mut cut.start, border.to_vec());
                taken.push(RangeTombstone { start, end: border.to_vec(), sequence: cut.sequence });
            }
        }
        self.surplus = surplus(&self.fragments, self.bytes_max);
        taken
    }
}

/// Whether one table has space for the tombstones of all these.
pub(crate) fn fit_one_table(tables: &[Rc<TableHandle>], options: &TreeOptions) -> bool {
    tables.iter().map(|table| table.tombstones.encoded_len()).sum::<u64>() <= bytes_max(options)
}

fn bytes_max(options: &TreeOptions) -> u64 {
    (options.table_bytes / TABLE_SHARE).clamp(TABLE_BYTES_MIN, TABLE_BYTES_MAX)
}

fn surplus(fragments: &VecDeque<RangeTombstone>, bytes_max: u64) -> Option<usize> {
    let mut bytes = 0;
    (1..fragments.len()).find(|index| {
        count_visit();
        let (last, next) = (&fragments[index - 1], &fragments[*index]);
        bytes += last.encoded_len();
        bytes > bytes_max && last.start != next.start
    })
}

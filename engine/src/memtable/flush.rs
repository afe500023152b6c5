//! All entries of one family of a rotated memtable, in order, for its flush.
//!
//! If readers have indexed most of the family, the index is completed and gives the order.
//! Otherwise the entries are sorted, and readers may go on indexing them meanwhile.

use super::Memtable;
use super::arena::WritePosition;
use super::index::LeafSlot;
use super::sort::{AHEAD, Sort};
use crate::table::{EntryKind, EntryRef};
use crate::tree::Direction;
use pinion_runtime::{should_yield, yield_now};
use pinion_types::ColumnFamily;
use std::rc::Rc;

/// A cursor that only goes forward. The current entry is a copy.
pub(crate) struct FlushCursor {
    memtable: Rc<Memtable>,
    family: ColumnFamily,
    order: FlushOrder,
    /// The key and the value.
    bytes: Vec<u8>,
    key_len: usize,
    sequence: u64,
    kind: EntryKind,
}

/// The order of the entries, and the next one in it.
enum FlushOrder {
    Indexed(Option<LeafSlot>),
    Sorted(Sort, usize),
    Ended,
}

impl FlushCursor {
    /// A cursor at the first entry, and the last key; `None` if the family has no entry.
    pub(crate) async fn new(
        memtable: &Rc<Memtable>,
        family: ColumnFamily,
    ) -> Option<(Self, Vec<u8>)> {
        let cell = memtable.family(family);
        let count = cell.borrow().entries();
        let mut cursor = Self {
            memtable: memtable.clone(),
            family,
            order: FlushOrder::Ended,
            bytes: Vec::new(),
            key_len: 0,
            sequence: 0,
            kind: EntryKind::Delete,
        };
        let last = if cell.borrow().is_mostly_tail() {
            let mut sort = Sort::new(WritePosition::default(), count);
            cursor.count_sort(sort.allocated_bytes());
            while !sort.is_done() {
                sort.step(&cell.borrow().arena);
                if should_yield() {
                    yield_now().await;
                }
            }
            let last = sort.get(count - 1)?;
            cursor.order = FlushOrder::Sorted(sort, 0);
            last
        } else {
            memtable.index_in_slices(family).await;
            let index = &cell.borrow().index;
            cursor.order = FlushOrder::Indexed(index.first());
            index.entry(index.last()?)
        };
        cursor.step();
        Some((cursor, cell.borrow().arena.key(last).0.to_vec()))
    }

    /// Bytes of all its entries in the memtable.
    pub(crate) fn entry_bytes(&self) -> u64 {
        self.memtable.family(self.family).borrow().arena.used_bytes() as u64
    }

    #[inline]
    pub(crate) fn is_valid(&self) -> bool {
        !matches!(self.order, FlushOrder::Ended)
    }

    /// The current entry.
    #[inline]
    pub(crate) fn entry(&self) -> EntryRef<'_> {
        let (key, value) = self.bytes.split_at(self.key_len);
        EntryRef { key, sequence: self.sequence, kind: self.kind, value }
    }

    /// Goes to the next entry.
    pub(crate) fn step(&mut self) {
        let family = self.memtable.family(self.family).borrow();
        let (arena, index) = (&family.arena, &family.index);
        let position = match &mut self.order {
            FlushOrder::Indexed(next) => next.take().map(|leaf_slot| {
                index.touch_ahead(arena, leaf_slot, Direction::Forward);
                *next = index.next(leaf_slot);
                index.entry(leaf_slot)
            }),
            FlushOrder::Sorted(sort, next) => {
                if let Some(later) = sort.get(*next + AHEAD) {
                    arena.touch(later);
                }
                sort.get(*next).inspect(|_| *next += 1)
            }
            FlushOrder::Ended => None,
        };
        let Some(entry) = position.map(|position| arena.entry(position)) else {
            self.order = FlushOrder::Ended;
            return;
        };
        self.bytes.clear();
        self.bytes.extend_from_slice(entry.key);
        self.bytes.extend_from_slice(entry.value);
        (self.key_len, self.sequence, self.kind) = (entry.key.len(), entry.sequence, entry.kind);
    }

    fn count_sort(&self, bytes: usize) {
        self.memtable.family(self.family).borrow_mut().flush_bytes = bytes;
        self.memtable.count_bytes();
    }
}

impl Drop for FlushCursor {
    fn drop(&mut self) {
        self.count_sort(0);
    }
}

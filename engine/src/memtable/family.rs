//! One column family of a memtable: its entries, and an index of the older ones.
//!
//! The entries that the index lacks are the *tail*. A write appends to it, and a reader has it
//! indexed first. While reads and writes alternate, the writes keep the tail short.

use super::arena::{Arena, Position, WritePosition};
use super::index::Index;
use super::node::Access;
use super::sort::{AHEAD, Sort};
use super::{GROUP, INDEX_INSERTS, TombstoneHistory, work_of};
use crate::table::EntryRef;

/// The [work](work_of) of the longest tail that a reader indexes without a pause: about 0.2 ms.
pub(super) const SHORT_TAIL_MAX: usize = 512;
/// The work of one step through a sorted tail. In their order, entries are inserted several times
/// as fast.
const SORTED_STEP_WORK: usize = 4 * GROUP;
/// If two reads had at most so many writes between them, as many further writes keep the index up
/// to date. Too few: reads between large batches wait. Too many: rare reads make all writes slower.
pub(super) const READ_DISTANCE_MAX: usize = 16 << 10;
/// Bytes that are counted for the index or the sort of an entry before there is one. An index takes
/// 13 to 27, and 19 for keys in random order.
const RESERVED_BYTES: usize = 20;

/// The fields that a write needs come first.
#[derive(Default)]
#[repr(C)]
pub(super) struct Family {
    entries: usize,
    /// Entries for which bytes are reserved. It grows in steps, because each change is reported.
    reserved: usize,
    tail_work: usize,
    /// Writes index the tail while there are fewer entries than this.
    eager_until: usize,
    pub(super) arena: Arena,
    /// The number of entries at the last read.
    read_at: usize,
    /// The number of entries before the tail, and where it begins.
    indexed: usize,
    tail: WritePosition,
    pub(super) index: Index,
    pub(super) tombstones: Option<Box<TombstoneHistory>>,
    sorted_tail: Option<Box<SortedTail>>,
    /// Bytes of the sort of a flush.
    pub(super) flush_bytes: usize,
}

/// The beginning of the tail on its way into the index. It remains part of the tail until all of it
/// is there.
struct SortedTail {
    sort: Sort,
    work: usize,
    inserted: usize,
}

impl Family {
    /// Appends an entry with a stored key. Returns whether the [bytes](Self::allocated_bytes) may
    /// have changed.
    #[inline]
    pub(super) fn push(&mut self, family: u8, entry: EntryRef<'_>) -> bool {
        let len = Arena::entry_len(1 + entry.key.len(), entry.value.len());
        let grows = self.arena.room() < len || self.entries == self.reserved;
        self.arena.push(family, entry);
        self.entries += 1;
        self.tail_work += work_of(1 + entry.key.len());
        if grows {
            self.reserved = self.entries + self.arena.room() / len;
        }
        let indexes =
            self.entries < self.eager_until && (GROUP..=SHORT_TAIL_MAX).contains(&self.tail_work);
        if indexes {
            self.index_step();
        }
        grows || indexes
    }

    pub(super) fn entries(&self) -> usize {
        self.entries
    }

    pub(super) fn tail_work(&self) -> usize {
        self.tail_work
    }

    /// Bytes taken from the allocator, or reserved.
    pub(super) fn allocated_bytes(&self) -> usize {
        let sort = self.sorted_tail.as_ref().map_or(0, |tail| tail.sort.allocated_bytes());
        let order = self.index.allocated_bytes() + sort + self.flush_bytes;
        self.arena.allocated_bytes()
            + self.tombstones.as_deref().map_or(0, TombstoneHistory::allocated_bytes)
            + order.max(self.reserved * RESERVED_BYTES)
    }

    /// Whether there is no tail, and nothing was written since the last read.
    #[inline]
    pub(super) fn is_settled(&self) -> bool {
        self.tail_work == 0 && self.read_at == self.entries
    }

    pub(super) fn note_read(&mut self) {
        if self.read_at > 0 && (1..=READ_DISTANCE_MAX).contains(&(self.entries - self.read_at)) {
            self.eager_until = self.entries + READ_DISTANCE_MAX;
        }
        self.read_at = self.entries;
    }

    /// Whether the index has all entries up to the sequence `at`.
    #[inline]
    pub(super) fn is_indexed(&self, at: u64) -> bool {
        self.tail_work == 0
            || self.arena.entries_since(self.tail).next().is_some_and(|first| first.sequence > at)
    }

    /// Whether the tail has more entries than the index, so that a sort pays.
    pub(super) fn is_mostly_tail(&self) -> bool {
        self.entries > 2 * self.indexed
    }

    /// See [`Memtable::get`](super::Memtable::get).
    #[inline]
    pub(super) fn get(&self, key: &[u8], at: u64) -> (Option<EntryRef<'_>>, u64) {
        assert!(self.is_indexed(at), "a reader has the tail indexed first");
        let Self { arena, index, tombstones, .. } = self;
        let covered = tombstones.as_ref().map_or(0, |history| history.span(key, at).sequence);
        let place = index.seek(arena, key, at).filter(|place| index.may_have_key(*place, key));
        let entry = place.map(|place| arena.entry(index.entry(place)));
        (entry.filter(|entry| entry.key == key), covered)
    }

    /// Does a bounded part of the work of indexing the tail.
    pub(super) fn index_step(&mut self) {
        match self.sorted_tail.take() {
            Some(mut tail) if !tail.sort.is_done() => {
                tail.sort.step(&self.arena);
                self.sorted_tail = Some(tail);
            }
            Some(tail) => self.insert_sorted(tail),
            None if self.tail_work > SHORT_TAIL_MAX && self.is_mostly_tail() => {
                let (sort, work) =
                    (Sort::new(self.tail, self.entries - self.indexed), self.tail_work);
                self.sorted_tail = Some(Box::new(SortedTail { sort, work, inserted: 0 }));
            }
            None => self.insert_oldest(),
        }
    }

    /// Inserts a group of entries, whose places in the index are prefetched together.
    fn insert_oldest(&mut self) {
        let (mut positions, mut keys) = ([Position::default(); GROUP], [&[][..]; GROUP]);
        let (mut count, mut work, mut family) = (0, 0, 0);
        while work < GROUP
            && let Some(position) = self.arena.next(&mut self.tail)
        {
            let key = self.arena.key(position).0;
            (positions[count], family, keys[count]) = (position, key[0], &key[1..]);
            count += 1;
            work += work_of(key.len());
        }
        if count > 1 {
            self.index.touch(&self.arena, family, &keys[..count], Access::Insert);
        }
        for position in &positions[..count] {
            self.index.insert(&self.arena, *position);
        }
        INDEX_INSERTS.set(INDEX_INSERTS.get() + count as u64);
        self.indexed += count;
        self.tail_work -= work;
    }

    fn insert_sorted(&mut self, mut tail: Box<SortedTail>) {
        let mut work = 0;
        while let Some(position) = tail.sort.get(tail.inserted) {
            if work >= SORTED_STEP_WORK {
                self.sorted_tail = Some(tail);
                return;
            }
            if let Some(later) = tail.sort.get(tail.inserted + AHEAD) {
                self.arena.touch_key(later);
            }
            self.index.insert(&self.arena, position);
            INDEX_INSERTS.set(INDEX_INSERTS.get() + 1);
            tail.inserted += 1;
            work += work_of(self.arena.key(position).0.len());
        }
        self.tail = tail.sort.end();
        self.indexed += tail.inserted;
        self.tail_work -= tail.work;
    }
}

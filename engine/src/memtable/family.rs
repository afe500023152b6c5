//! One column family of a memtable: its entries, and an index of the older ones.
//!
//! The entries that the index lacks are the *tail*. A write appends to it. Readers index a short
//! tail, and search a long one through its [summary](super::summary), which the writes extend.

use super::arena::{Arena, Position, WritePosition};
use super::index::MemtableIndex;
use super::node::Access;
use super::sort::{AHEAD, Sort};
use super::summary::Summary;
use super::{GROUP, INDEX_INSERTS, TombstoneHistory, count_search, work_of};
use crate::table::EntryRef;
use std::cell::Cell;

/// What the parts of a search cost. The unit is the look at one filter or at one short key, which
/// takes about 10 ns.
pub(super) mod cost {
    /// The hash of a key, and what else each get does.
    pub(in crate::memtable) const GET: usize = 4;
    /// A pass over the ranks of a segment.
    pub(in crate::memtable) const RANKS: usize = 32;
    /// A search for the slot of a key.
    pub(in crate::memtable) const INSERT: usize = 32;
    /// A step to the next entry of the index.
    pub(in crate::memtable) const STEP: usize = 4;
    /// [One step](super::Family::index_step) of indexing.
    pub(in crate::memtable) const INDEX_STEP: usize = 1024;
    /// Readers begin to index when their searches have cost so much for each unit of the tail's
    /// work, which is a tenth of what the index costs. Too low: rare reads make all writes slower.
    /// Too high: frequent reads are slow for longer.
    pub(super) const BEFORE_INDEXING: usize = 2;
}

/// The [work](work_of) of the longest tail that a reader indexes without a pause: about 0.2 ms.
pub(super) const SHORT_TAIL_MAX: usize = 512;
/// Steps of indexing that gets may put off. From there on, even an overdue task does one.
pub(super) const OWED_STEPS_MAX: usize = GROUP;
/// The work of one step through a sorted tail. In their order, entries are inserted several times
/// as fast.
const SORTED_STEP_WORK: usize = 4 * GROUP;
/// Bytes that are counted for an entry's summary, index or sort before there is one. An index takes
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
    /// At least the work of the entries that are in neither the summary nor the index.
    unsummarized_work: usize,
    pub(super) arena: Arena,
    /// The number of entries before the tail, and where it begins.
    indexed: usize,
    tail: WritePosition,
    pub(super) index: MemtableIndex,
    pub(super) tombstones: Option<Box<TombstoneHistory>>,
    sorted_tail: Option<Box<SortedTail>>,
    pub(super) summary: Summary,
    /// The [cost] of the tail's searches, less the share of the entries that were indexed.
    searched: Cell<usize>,
    /// Steps of indexing that gets have left to the next reader.
    owed_steps: Cell<usize>,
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
        let grows = self.arena.free_bytes() < len || self.entries == self.reserved;
        self.arena.push(family, entry);
        self.entries += 1;
        let work = work_of(1 + entry.key.len());
        self.tail_work += work;
        self.unsummarized_work += work;
        if grows {
            self.reserved = self.entries + self.arena.free_bytes() / len;
        }
        let summarizes = self.unsummarized_work > SHORT_TAIL_MAX;
        if summarizes {
            self.summarize();
        }
        grows || summarizes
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
        let order =
            self.index.allocated_bytes() + self.summary.allocated_bytes() + sort + self.flush_bytes;
        self.arena.allocated_bytes()
            + self.tombstones.as_deref().map_or(0, TombstoneHistory::allocated_bytes)
            + order.max(self.reserved * RESERVED_BYTES)
    }

    /// Counts of allocations. A reader that leaves them the same has not changed the
    /// [bytes](Self::allocated_bytes).
    pub(super) fn parts(&self) -> (u32, usize, bool) {
        (self.index.nodes(), self.summary.allocated_bytes(), self.sorted_tail.is_some())
    }

    /// Whether the tail is searched so often that an index pays.
    pub(super) fn wants_index(&self) -> bool {
        self.searched.get() >= cost::BEFORE_INDEXING * self.tail_work
    }

    pub(super) fn note_search(&self, cost: usize) {
        self.searched.update(|searched| searched + cost);
        count_search(cost);
    }

    /// The steps of indexing that gets have left to be done.
    pub(super) fn owed_steps(&self) -> usize {
        self.owed_steps.get()
    }

    /// Completes the summary, so that searches need not read the newest entries one by one. A short
    /// tail that is rarely searched is not worth a segment.
    pub(super) fn prepare_search(&mut self) {
        let pays = self.tail_work > SHORT_TAIL_MAX || self.tail_work > GROUP && self.wants_index();
        if pays && self.unsummarized_work > 0 {
            self.summarize();
        }
    }

    fn summarize(&mut self) {
        self.summary.extend(&self.arena);
        self.unsummarized_work = 0;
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
        self.look_up(key, at, true)
    }

    /// The same for the store's own samples, which are no reason for an index.
    pub(super) fn peek(&self, key: &[u8], at: u64) -> (Option<EntryRef<'_>>, u64) {
        self.look_up(key, at, false)
    }

    #[inline]
    fn look_up(&self, key: &[u8], at: u64, is_reader: bool) -> (Option<EntryRef<'_>>, u64) {
        let covered = self.tombstones.as_ref().map_or(0, |history| history.span(key, at).sequence);
        let in_tail = if self.is_indexed(at) { None } else { self.search_tail(key, at, is_reader) };
        let position = in_tail.or_else(|| self.indexed_version(key, at));
        (position.map(|position| self.arena.entry(position)), covered)
    }

    /// The newest version of a tree key at `at` that the index has.
    #[inline]
    pub(super) fn indexed_version(&self, key: &[u8], at: u64) -> Option<Position> {
        let Self { arena, index, .. } = self;
        let leaf_slot =
            index.seek(arena, key, at).filter(|leaf_slot| index.may_have_key(*leaf_slot, key))?;
        Some(index.entry(leaf_slot)).filter(|position| arena.key(*position).0 == key)
    }

    /// The newest version of a tree key at `at`, if that is in the tail.
    #[inline(never)]
    fn search_tail(&self, key: &[u8], at: u64, is_reader: bool) -> Option<Position> {
        let Self { arena, summary, .. } = self;
        let cost = Cell::new(cost::GET + summary.numbers().len());
        let is_version = |position: &Position| {
            cost.update(|cost| cost + work_of(key.len()));
            let (other, sequence) = arena.key(*position);
            sequence <= at && other == key
        };
        let mut next = summary.end();
        let newest = std::iter::from_fn(|| arena.next(&mut next)).filter(is_version).last();
        let found = newest.or_else(|| {
            summary.candidates(key, at).find_map(|segment| {
                cost.update(|cost| cost + cost::RANKS);
                let rank = segment.rank(key);
                segment.select(rank..=rank).rfind(is_version)
            })
        });
        if is_reader {
            self.note_get(cost.get());
        }
        found
    }

    fn note_get(&self, cost: usize) {
        if self.wants_index() {
            let steps = 1 + cost / cost::INDEX_STEP;
            self.owed_steps.update(|owed| (owed + steps).min(OWED_STEPS_MAX));
        }
        self.note_search(cost);
    }

    /// Does a bounded part of the work of indexing the tail.
    pub(super) fn index_step(&mut self) {
        self.owed_steps.update(|owed| owed.saturating_sub(1));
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

    /// Inserts a group of entries, whose slots in the index are prefetched together.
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
        self.shorten_tail(count, work);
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
        self.shorten_tail(tail.inserted, tail.work);
    }

    /// Notes that the tail's first entries are in the index now.
    fn shorten_tail(&mut self, entries: usize, work: usize) {
        self.indexed += entries;
        self.tail_work -= work;
        self.unsummarized_work = self.unsummarized_work.min(self.tail_work);
        self.summary.forget_before(self.tail);
        self.searched.update(|searched| searched.saturating_sub(cost::BEFORE_INDEXING * work));
        if self.tail_work == 0 {
            self.searched.set(0);
            self.owed_steps.set(0);
        }
    }
}

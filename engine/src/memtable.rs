//! Memtables: a tree's newest writes, in memory, in order.
//!
//! A memtable is written to until it is rotated, and read until it is flushed and its last reader
//! is gone. Each column family has an order of its own ([`index`]), over one arena. Range
//! tombstones stand apart, fragmented ([`TombstoneSet`]); lookups consult them only when there are
//! any.
//!
//! Invariants:
//! - sequences only grow: an entry that is written is newer than all that are there;
//! - entries are never removed and never move, so that an iterator's place survives writes: it
//!   remembers its entry, and finds its place in the order again when the leaf has changed;
//! - `allocated_bytes` is what was taken from the allocator.
//!
//! Cost with 500,000 entries of 120 bytes in random order: see `cargo bench memtable`; an insert
//! touches no other entry unless key prefixes tie, a lookup one.

mod arena;
mod index;
mod iterator;
mod many;
mod node;
mod tombstones;

pub(crate) use self::arena::WritePosition;
pub(crate) use self::iterator::MemtableIterator;
pub(crate) use self::many::{GROUP, Newest};
pub(crate) use self::node::Access;
pub(crate) use self::tombstones::TombstoneSet;

use self::arena::Arena;
use self::index::Index;
use crate::batch::{BatchView, Operation};
use crate::table::{EntryKind, EntryRef, Found, Value};
use pinion_types::{ColumnFamily, LogIndex, Term};
use std::cell::{Cell, RefCell};

/// Bytes of a memtable at most, whatever the options say.
pub(crate) const MEMTABLE_BYTES_MAX: usize = arena::ARENA_BYTES_MAX / 2;
/// Operations of a batch whose places in the index are fetched from memory together.
const TOUCHED_AHEAD: usize = 32;
/// Operations of a batch that are too few for that. The commit of a key has three.
pub(crate) const SMALL_BATCH: usize = 4;

thread_local! {
    static INDEX_INSERTS: Cell<u64> = const { Cell::new(0) };
}

/// How many entries this thread has inserted into the indexes of memtables.
pub fn index_inserts() -> u64 {
    INDEX_INSERTS.get()
}

/// A tree's newest writes.
pub(crate) struct Memtable {
    content: RefCell<Content>,
    /// The last Raft entry whose writes are here, and the sequence of its last write.
    applied: Cell<(LogIndex, Term)>,
    last_sequence: Cell<u64>,
    /// Counted after each write, because every write to any region of the core asks for it.
    allocated_bytes: Cell<usize>,
}

#[derive(Default)]
struct Content {
    arena: Arena,
    families: [Family; ColumnFamily::ALL.len()],
    /// Whether something was deleted.
    has_deletions: bool,
    last_range_deletion: u64,
    /// The tree key of the operation at hand.
    key: Vec<u8>,
    end: Vec<u8>,
}

#[derive(Default)]
struct Family {
    index: Index,
    tombstones: TombstoneSet,
}

impl Memtable {
    /// A memtable without entries. `applied` and `last_sequence` are those of the tree so far.
    pub(crate) fn new(applied: (LogIndex, Term), last_sequence: u64) -> Self {
        Self {
            content: RefCell::default(),
            applied: Cell::new(applied),
            last_sequence: Cell::new(last_sequence),
            allocated_bytes: Cell::new(0),
        }
    }

    /// Takes in a batch; its operations get the sequences after the last one.
    pub(crate) fn write(&self, batch: BatchView<'_>, applied: (LogIndex, Term)) {
        let mut content = self.content.borrow_mut();
        let mut sequence = self.last_sequence.get();
        let mut ahead = batch.iter();
        for (number, operation) in batch.iter().enumerate() {
            if number.is_multiple_of(TOUCHED_AHEAD) && batch.len() > SMALL_BATCH {
                content.touch(ahead.by_ref().take(TOUCHED_AHEAD));
            }
            sequence += 1;
            content.apply(operation, sequence);
        }
        self.allocated_bytes.set(content.allocated_bytes());
        self.last_sequence.set(sequence);
        self.applied.set(applied);
    }

    /// Prefetches the places of the operations of small batches. [`write`](Self::write) does that
    /// itself for a larger batch.
    pub(crate) fn touch_small(&self, batches: &[BatchView<'_>]) {
        let content = self.content.borrow();
        for batches in batches.chunks(TOUCHED_AHEAD / SMALL_BATCH) {
            content.touch(batches.iter().filter(|batch| batch.len() <= SMALL_BATCH).flatten());
        }
    }

    /// The last Raft entry whose writes are here.
    pub(crate) fn applied(&self) -> (LogIndex, Term) {
        self.applied.get()
    }

    /// The sequence of the last write, here or before.
    pub(crate) fn last_sequence(&self) -> u64 {
        self.last_sequence.get()
    }

    /// Whether nothing was written, an applied entry without writes aside.
    pub(crate) fn is_empty(&self) -> bool {
        let content = self.content.borrow();
        content
            .families
            .iter()
            .all(|family| family.index.is_empty() && family.tombstones.is_empty())
    }

    /// Whether something was deleted.
    pub(crate) fn has_deletions(&self) -> bool {
        self.content.borrow().has_deletions
    }

    /// The sequence of the last range deletion; 0 for none.
    pub(crate) fn last_range_deletion(&self) -> u64 {
        self.content.borrow().last_range_deletion
    }

    /// Bytes of all point entries.
    pub(crate) fn entry_bytes(&self) -> u64 {
        self.content.borrow().arena.used_bytes() as u64
    }

    /// The tree key of the entry that has this byte of the [`entry_bytes`](Self::entry_bytes).
    pub(crate) fn key_at(&self, offset: u64) -> Option<Vec<u8>> {
        let content = self.content.borrow();
        content.arena.entry_at(usize::try_from(offset).ok()?).map(|entry| entry.key.to_vec())
    }

    /// Where the next entry goes.
    pub(crate) fn write_position(&self) -> WritePosition {
        self.content.borrow().arena.write_position()
    }

    /// Gives `take` the tree key of each put that was written from `position` on.
    pub(crate) fn puts_since(&self, position: WritePosition, take: impl FnMut(&[u8])) {
        let content = self.content.borrow();
        let entries = content.arena.entries_since(position);
        entries.filter(|entry| entry.kind == EntryKind::Put).map(|entry| entry.key).for_each(take);
    }

    /// Bytes taken from the allocator.
    pub(crate) fn allocated_bytes(&self) -> usize {
        self.allocated_bytes.get()
    }

    /// The newest version of a tree key at `at`, and the newest range tombstone over it at `at` (0
    /// for none).
    pub(crate) fn get(&self, family: ColumnFamily, key: &[u8], at: u64) -> (Option<Found>, u64) {
        let content = self.content.borrow();
        let (entry, covered) = content.get(family, key, at);
        let found = entry.map(|EntryRef { sequence, kind, value, .. }| Found {
            sequence,
            kind,
            value: Value::copied(value),
        });
        (found, covered)
    }

    /// Asks the memory for what [`get`](Self::get) of these keys looks at, stored keys, all at
    /// once.
    pub(crate) fn touch(&self, family: ColumnFamily, keys: &[&[u8]]) {
        let content = self.content.borrow();
        let index = &content.families[place_of(family)].index;
        index.touch(&content.arena, family.as_byte(), keys, Access::Read);
    }

    /// The first and the last key of a family's entries.
    pub(crate) fn key_range(&self, family: ColumnFamily) -> Option<(Vec<u8>, Vec<u8>)> {
        let content = self.content.borrow();
        let index = &content.families[place_of(family)].index;
        let key_at = |place| content.arena.key(index.entry(place)).0.to_vec();
        Some((key_at(index.first()?), key_at(index.last()?)))
    }

    /// Copies to `into` what readers at these moments see of the family's range tombstones in
    /// `[start, end)`.
    pub(crate) fn collect_tombstones(
        &self,
        family: ColumnFamily,
        start: &[u8],
        end: &[u8],
        moments: &[u64],
        into: &mut TombstoneSet,
    ) {
        let content = self.content.borrow();
        content.families[place_of(family)].tombstones.collect(start, end, moments, into);
    }
}

impl Content {
    /// See [`Memtable::get`].
    #[inline]
    fn get(&self, family: ColumnFamily, key: &[u8], at: u64) -> (Option<EntryRef<'_>>, u64) {
        let Family { index, tombstones } = &self.families[place_of(family)];
        let covered = if tombstones.is_empty() { 0 } else { tombstones.newest_over(key, at) };
        let place =
            index.seek(&self.arena, key, at).filter(|place| index.may_have_key(*place, key));
        let entry = place.map(|place| self.arena.entry(index.entry(place)));
        (entry.filter(|entry| entry.key == key), covered)
    }

    fn allocated_bytes(&self) -> usize {
        let of =
            |family: &Family| family.index.allocated_bytes() + family.tombstones.allocated_bytes();
        self.arena.allocated_bytes() + self.families.iter().map(of).sum::<usize>()
    }

    /// Asks the memory for what inserts will look at, for up to [`TOUCHED_AHEAD`] operations.
    fn touch<'a>(&self, operations: impl Iterator<Item = Operation<'a>>) {
        let mut by_family = ColumnFamily::ALL.map(|_| ([&[][..]; TOUCHED_AHEAD], 0));
        for operation in operations {
            if let Operation::Put { family, key, .. } | Operation::Delete { family, key } =
                operation
            {
                let (keys, count) = &mut by_family[place_of(family)];
                keys[*count] = key;
                *count += 1;
            }
        }
        for family in ColumnFamily::ALL {
            let (keys, count) = &by_family[place_of(family)];
            let index = &self.families[place_of(family)].index;
            index.touch(&self.arena, family.as_byte(), &keys[..*count], Access::Insert);
        }
    }

    fn apply(&mut self, operation: Operation<'_>, sequence: u64) {
        self.has_deletions |= !matches!(operation, Operation::Put { .. });
        match operation {
            Operation::Put { family, key, value } => {
                self.insert(family, key, sequence, EntryKind::Put, value);
            }
            Operation::Delete { family, key } => {
                self.insert(family, key, sequence, EntryKind::Delete, &[]);
            }
            Operation::DeleteRange { family, start, end } => {
                self.last_range_deletion = sequence;
                set_tree_key(&mut self.key, family, start);
                if end.is_empty() {
                    self.end.clear();
                    self.end.push(family.as_byte() + 1);
                } else {
                    set_tree_key(&mut self.end, family, end);
                }
                self.families[place_of(family)].tombstones.add(&self.key, &self.end, sequence);
            }
        }
    }

    fn insert(
        &mut self,
        family: ColumnFamily,
        key: &[u8],
        sequence: u64,
        kind: EntryKind,
        value: &[u8],
    ) {
        set_tree_key(&mut self.key, family, key);
        let position = self.arena.push(EntryRef { key: &self.key, sequence, kind, value });
        let family = &mut self.families[place_of(family)];
        family.index.insert(&self.arena, position);
        INDEX_INSERTS.set(INDEX_INSERTS.get() + 1);
    }
}

fn set_tree_key(buffer: &mut Vec<u8>, family: ColumnFamily, key: &[u8]) {
    buffer.clear();
    buffer.push(family.as_byte());
    buffer.extend_from_slice(key);
}

fn place_of(family: ColumnFamily) -> usize {
    usize::from(family.as_byte())
}

/// Eight bytes of `key` from `skip` on as a number; zeros stand behind the end. Among keys that
/// share their first `skip` bytes a lower number means a lower key; equal numbers mean nothing.
#[inline]
pub(crate) fn prefix_at(key: &[u8], skip: usize) -> u64 {
    let rest = key.get(skip..).unwrap_or_default();
    if let Some(bytes) = rest.first_chunk::<8>() {
        return u64::from_be_bytes(*bytes);
    }
    let mut bytes = [0; 8];
    for (to, from) in bytes.iter_mut().zip(rest) {
        *to = *from;
    }
    u64::from_be_bytes(bytes)
}

#[cfg(test)]
mod tests;

//! The order of a memtable's entries: a B+tree of arena positions.
//!
//! A node keeps, for every entry, eight bytes of its key as a number, so that a search touches no
//! entry until the numbers tie. Those eight bytes begin where the node's keys begin to differ:
//! after the common prefix of the two entries that fence the node in its ancestors (Graefe, "Modern
//! B-Tree Techniques", 2011, §3.5). Nodes at the edges lack a fence; for them the common prefix of
//! the whole tree counts, which is kept beside the root.
//!
//! Invariants:
//! - entries are ordered by key ascending, then by sequence descending; no two are equal;
//! - all keys that may come into a node share its first `skip` bytes;
//! - entries are never removed, and a node keeps its number; whenever a leaf's entries move
//!   its `version` grows, so that an iterator notices that its slot is stale.
//!
//! Cost: at 500,000 entries four nodes deep. An entry that comes in at the end of the last node
//! leaves the node full: ascending inserts fill nodes whole. All other nodes are split in halves.

mod descent;

pub(super) use self::descent::Descent;

use super::arena::{Arena, Position};
use super::node::{Access, FANOUT, Node, compare, prefix_of, skip_of};
use crate::table::common_len;
use crate::tree::Direction;
use pinion_runtime::prefetch_all;
use std::cmp::Ordering;

/// Levels of a tree at most: even half full nodes hold all positions that there are in six.
const HEIGHT_MAX: usize = 8;
/// Nodes are allocated this many at a time.
const NODES_PER_CHUNK_BITS: u32 = 4;
/// Keys whose way down is looked for together. Too few: the processor waits for the first of their
/// cache lines.
const TOUCHED_TOGETHER: usize = 32;
/// A walk prefetches so many entries ahead. Too few: it waits for them. Too many: a short scan
/// loads entries that it never reads.
const TOUCHED_AHEAD: usize = 8;
/// No leaf.
const NONE: u32 = u32::MAX;

struct Leaf {
    node: Node,
    previous: u32,
    next: u32,
}

struct InnerNode {
    node: Node,
    children: [u32; FANOUT + 1],
}

impl InnerNode {
    fn insert(&mut self, at: usize, prefix: u64, separator: Position, child: u32) {
        let len = self.node.len();
        self.children.copy_within(at + 1..=len, at + 2);
        self.children[at + 1] = child;
        self.node.insert(at, prefix, separator);
    }
}

/// Nodes by number, allocated a few at a time so that none ever moves.
struct Nodes<T> {
    chunks: Vec<Vec<T>>,
    count: u32,
}

impl<T> Default for Nodes<T> {
    fn default() -> Self {
        Self { chunks: Vec::new(), count: 0 }
    }
}

impl<T> Nodes<T> {
    fn push(&mut self, node: T) -> u32 {
        if self.count.trailing_zeros() >= NODES_PER_CHUNK_BITS {
            // A tree of one leaf is common and small.
            let capacity = if self.count == 0 { 1 } else { 1 << NODES_PER_CHUNK_BITS };
            self.chunks.push(Vec::with_capacity(capacity));
        }
        let number = self.count;
        self.chunks.last_mut().expect("a chunk was added when the last was full").push(node);
        self.count += 1;
        number
    }

    #[inline]
    fn get(&self, number: u32) -> &T {
        let (chunk, offset) = Self::locate(number);
        &self.chunks[chunk][offset]
    }

    #[inline]
    fn get_mut(&mut self, number: u32) -> &mut T {
        let (chunk, offset) = Self::locate(number);
        &mut self.chunks[chunk][offset]
    }

    fn locate(number: u32) -> (usize, usize) {
        (
            (number >> NODES_PER_CHUNK_BITS) as usize,
            (number & ((1 << NODES_PER_CHUNK_BITS) - 1)) as usize,
        )
    }

    fn allocated_bytes(&self) -> usize {
        // Only the first chunk may be smaller than the others, and it grows by doubling.
        let nodes: usize = match self.chunks.split_first() {
            Some((first, rest)) => first.capacity() + (rest.len() << NODES_PER_CHUNK_BITS),
            None => 0,
        };
        nodes * size_of::<T>() + self.chunks.capacity() * size_of::<Vec<T>>()
    }
}

/// A slot of a leaf. It is valid as long as the leaf's version is the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LeafSlot {
    leaf: u32,
    slot: u32,
    version: u32,
}

impl LeafSlot {
    pub(super) fn begins_leaf(self) -> bool {
        self.slot == 0
    }
}

/// The way down to a leaf: each inner node and the child that was taken.
struct Path {
    steps: [(u32, u32); HEIGHT_MAX],
    len: usize,
}

#[derive(Default)]
pub(super) struct MemtableIndex {
    leaves: Nodes<Leaf>,
    inners: Nodes<InnerNode>,
    root: u32,
    /// Levels of inner nodes above the leaves.
    height: usize,
    /// What all keys begin with.
    common: Vec<u8>,
    first_leaf: u32,
    last_leaf: u32,
    /// The last entry in order.
    last: Option<Position>,
    newest_sequence: u64,
}

impl MemtableIndex {
    pub(super) fn allocated_bytes(&self) -> usize {
        self.leaves.allocated_bytes() + self.inners.allocated_bytes() + self.common.capacity()
    }

    pub(super) fn nodes(&self) -> u32 {
        self.leaves.count + self.inners.count
    }

    /// The highest sequence of its entries; 0 for none.
    pub(super) fn newest_sequence(&self) -> u64 {
        self.newest_sequence
    }

    /// Takes in an entry of the arena.
    pub(super) fn insert(&mut self, arena: &Arena, entry: Position) {
        let (key, sequence) = arena.key(entry);
        self.newest_sequence = self.newest_sequence.max(sequence);
        let Some(last) = self.last else {
            return self.insert_first(key, entry);
        };
        if !key.starts_with(&self.common) {
            self.shrink_common(arena, key);
        }
        if compare(arena, last, key, sequence) == Ordering::Less {
            self.last = Some(entry);
            let leaf = self.leaves.get_mut(self.last_leaf);
            if !leaf.node.is_full() {
                let at = leaf.node.len();
                leaf.node.insert(at, prefix_of(key, leaf.node.skip), entry);
                return;
            }
        }
        let (leaf_number, path) = self.descend(arena, key, sequence);
        let leaf = self.leaves.get_mut(leaf_number);
        leaf.node.touch_runs(prefix_of(key, leaf.node.skip), Access::Insert);
        let at = leaf.node.search(arena, key, sequence);
        if leaf.node.is_full() {
            return self.split_leaf(arena, leaf_number, &path, at, entry);
        }
        leaf.node.insert(at, prefix_of(key, leaf.node.skip), entry);
    }

    fn insert_first(&mut self, key: &[u8], entry: Position) {
        self.common = key.to_vec();
        let mut node = Node::new(skip_of(key.len()));
        node.insert(0, prefix_of(key, node.skip), entry);
        self.root = self.leaves.push(Leaf { node, previous: NONE, next: NONE });
        (self.first_leaf, self.last_leaf, self.last) = (self.root, self.root, Some(entry));
    }

    fn descend(&self, arena: &Arena, key: &[u8], sequence: u64) -> (u32, Path) {
        let mut path = Path { steps: [(0, 0); HEIGHT_MAX], len: self.height };
        let mut number = self.root;
        for step in &mut path.steps[..self.height] {
            let inner = self.inners.get(number);
            let child = inner.node.search_child(arena, key, sequence);
            *step = (number, count(child));
            number = inner.children[child];
        }
        (number, path)
    }

    fn split_leaf(&mut self, arena: &Arena, number: u32, path: &Path, at: usize, entry: Position) {
        let (low, high) = self.fences(path);
        let key = arena.key(entry).0;
        let new_number = self.leaves.count;
        let leaf = self.leaves.get_mut(number);
        let middle = if at == FANOUT && high.is_none() { FANOUT } else { FANOUT / 2 };
        let mut right = leaf.node.split_off(middle);
        if at >= middle {
            right.insert(at - middle, prefix_of(key, right.skip), entry);
        } else {
            leaf.node.insert(at, prefix_of(key, leaf.node.skip), entry);
        }
        let separator = right.entries[0];
        let (next, previous) = (std::mem::replace(&mut leaf.next, new_number), number);
        refine(arena, &mut leaf.node, low, Some(separator));
        refine(arena, &mut right, Some(separator), high);
        self.leaves.push(Leaf { node: right, previous, next });
        if next == NONE {
            self.last_leaf = new_number;
        } else {
            self.leaves.get_mut(next).previous = new_number;
        }
        self.insert_child(arena, path, separator, new_number);
    }

    /// Puts a new child behind the one that `path` leads to.
    fn insert_child(&mut self, arena: &Arena, path: &Path, separator: Position, child: u32) {
        let (mut separator, mut child) = (separator, child);
        for depth in (0..path.len).rev() {
            let (number, at) = (path.steps[depth].0, path.steps[depth].1 as usize);
            let inner = self.inners.get_mut(number);
            let prefix = prefix_of(arena.key(separator).0, inner.node.skip);
            if !inner.node.is_full() {
                inner.insert(at, prefix, separator, child);
                return;
            }
            let above = Path { steps: path.steps, len: depth };
            (separator, child) = self.split_inner(arena, number, &above, at, separator, child);
        }
        self.add_root(arena, separator, child);
    }

    /// Splits a full inner node and puts the child in; gives the separator and the new node for the
    /// level above.
    fn split_inner(
        &mut self,
        arena: &Arena,
        number: u32,
        above: &Path,
        at: usize,
        separator: Position,
        child: u32,
    ) -> (Position, u32) {
        let (low, high) = self.fences(above);
        let inner = self.inners.get_mut(number);
        let middle = if at == FANOUT && high.is_none() { FANOUT - 1 } else { FANOUT / 2 };
        let up = inner.node.entries[middle];
        let node = inner.node.split_off(middle + 1);
        inner.node.truncate(middle);
        let mut right = InnerNode { node, children: [NONE; FANOUT + 1] };
        right.children[..FANOUT - middle].copy_from_slice(&inner.children[middle + 1..]);
        let prefix = prefix_of(arena.key(separator).0, inner.node.skip);
        if at > middle {
            right.insert(at - middle - 1, prefix, separator, child);
        } else {
            inner.insert(at, prefix, separator, child);
        }
        refine(arena, &mut inner.node, low, Some(up));
        refine(arena, &mut right.node, Some(up), high);
        (up, self.inners.push(right))
    }

    fn add_root(&mut self, arena: &Arena, separator: Position, child: u32) {
        assert!(self.height < HEIGHT_MAX, "a tree of all positions is lower");
        let skip = skip_of(self.common.len());
        let mut root = InnerNode { node: Node::new(skip), children: [NONE; FANOUT + 1] };
        root.children[0] = self.root;
        root.insert(0, prefix_of(arena.key(separator).0, skip), separator, child);
        self.root = self.inners.push(root);
        self.height += 1;
    }

    /// The entries that fence in the node that `path` leads to: its own first, and the first behind
    /// it.
    fn fences(&self, path: &Path) -> (Option<Position>, Option<Position>) {
        let (mut low, mut high) = (None, None);
        for (number, child) in path.steps[..path.len].iter().rev() {
            let node = &self.inners.get(*number).node;
            let child = *child as usize;
            if low.is_none() && child > 0 {
                low = Some(node.entries[child - 1]);
            }
            if high.is_none() && child < node.len() {
                high = Some(node.entries[child]);
            }
        }
        (low, high)
    }

    /// Makes `common` a prefix of `key` too. Nodes with two fences are not concerned; the others
    /// are at the edges.
    fn shrink_common(&mut self, arena: &Arena, key: &[u8]) {
        let shared = common_len(&self.common, key);
        self.common.truncate(shared);
        let skip = skip_of(shared);
        for rightmost in [false, true] {
            let mut number = self.root;
            for _ in 0..self.height {
                let inner = self.inners.get_mut(number);
                if inner.node.skip > skip {
                    inner.node.set_skip(arena, skip);
                }
                number = inner.children[if rightmost { inner.node.len() } else { 0 }];
            }
            let leaf = &mut self.leaves.get_mut(number).node;
            if leaf.skip > skip {
                leaf.set_skip(arena, skip);
            }
        }
    }

    /// The first entry that does not come before (`key`, `sequence`).
    pub(super) fn seek(&self, arena: &Arena, key: &[u8], sequence: u64) -> Option<LeafSlot> {
        if !key.starts_with(&self.common) {
            let before_all = key < self.common.as_slice();
            return if before_all { self.first() } else { None };
        }
        self.last?;
        let mut number = self.root;
        for _ in 0..self.height {
            let inner = self.inners.get(number);
            number = inner.children[inner.node.search_child(arena, key, sequence)];
        }
        let leaf = self.leaves.get(number);
        leaf.node.touch_runs(prefix_of(key, leaf.node.skip), Access::Read);
        let slot = leaf.node.search(arena, key, sequence);
        if slot < leaf.node.len() {
            Some(self.leaf_slot(number, slot))
        } else {
            self.first_of(leaf.next)
        }
    }

    /// Prefetches what searches for many keys will read. One search after the other would wait for
    /// every node on its way. `first` is the first byte of all keys, which they are given without.
    ///
    /// Where numbers tie the way is a guess. Nothing depends on it.
    pub(super) fn touch(&self, arena: &Arena, first: u8, keys: &[&[u8]], access: Access) {
        if self.last.is_none() || self.common.first() != Some(&first) {
            return;
        }
        // What is common to all keys holds their first byte.
        let prefix_in = |node: &Node, key| prefix_of(key, node.skip - 1);
        for keys in keys.chunks(TOUCHED_TOGETHER) {
            let mut numbers = [self.root; TOUCHED_TOGETHER];
            for _ in 0..self.height {
                for (number, key) in numbers.iter_mut().zip(keys) {
                    let InnerNode { node, children } = self.inners.get(*number);
                    *number = children[node.first_from(prefix_in(node, key))];
                }
            }
            let leaves = || numbers.iter().map(|number| self.leaves.get(*number)).zip(keys);
            for (Leaf { node, .. }, _) in leaves() {
                node.touch_header();
            }
            for (Leaf { node, .. }, key) in leaves() {
                node.touch_runs(prefix_in(node, key), access);
            }
            for (Leaf { node, .. }, key) in leaves() {
                node.touch_entry(arena, prefix_in(node, key), access);
            }
        }
    }

    /// The last entry that comes before (`key`, `sequence`).
    pub(super) fn seek_before(&self, arena: &Arena, key: &[u8], sequence: u64) -> Option<LeafSlot> {
        match self.seek(arena, key, sequence) {
            Some(leaf_slot) => self.previous(leaf_slot),
            None => self.last(),
        }
    }

    pub(super) fn first(&self) -> Option<LeafSlot> {
        self.last.and_then(|_| self.first_of(self.first_leaf))
    }

    pub(super) fn last(&self) -> Option<LeafSlot> {
        self.last.and_then(|_| self.last_of(self.last_leaf))
    }

    /// Whether the entry that [`seek`](Self::seek) has found for `key` may have that key. Its
    /// number tells that, so the entry itself is not read.
    #[inline]
    pub(super) fn may_have_key(&self, leaf_slot: LeafSlot, key: &[u8]) -> bool {
        let node = &self.leaves.get(leaf_slot.leaf).node;
        node.prefixes[leaf_slot.slot as usize] == prefix_of(key, node.skip)
    }

    /// Whether the leaf is as it was when the slot was found.
    #[inline]
    pub(super) fn is_current(&self, leaf_slot: LeafSlot) -> bool {
        self.leaves.get(leaf_slot.leaf).node.version == leaf_slot.version
    }

    /// The entry after a current slot.
    #[inline]
    pub(super) fn next(&self, leaf_slot: LeafSlot) -> Option<LeafSlot> {
        let leaf = self.leaves.get(leaf_slot.leaf);
        let slot = leaf_slot.slot + 1;
        if (slot as usize) < leaf.node.len() {
            Some(LeafSlot { slot, ..leaf_slot })
        } else {
            self.first_of(leaf.next)
        }
    }

    /// The last version of `key` in the leaf of a current slot, which has a version of it.
    #[inline]
    pub(super) fn last_version(&self, arena: &Arena, leaf_slot: LeafSlot, key: &[u8]) -> LeafSlot {
        let (node, slot) = (&self.leaves.get(leaf_slot.leaf).node, leaf_slot.slot as usize);
        let later = &node.prefixes[slot + 1..node.len()];
        let tied = later.iter().take_while(|prefix| **prefix == node.prefixes[slot]).count();
        let is_version = |entry: &Position| arena.key(*entry).0 == key;
        // Entries whose numbers tie mostly have the same key.
        let versions = match &node.entries[slot + 1..][..tied] {
            [.., last] if is_version(last) => tied,
            entries => entries.partition_point(is_version),
        };
        LeafSlot { slot: count(slot + versions), ..leaf_slot }
    }

    /// The entry before a current slot.
    #[inline]
    pub(super) fn previous(&self, leaf_slot: LeafSlot) -> Option<LeafSlot> {
        match leaf_slot.slot.checked_sub(1) {
            Some(slot) => Some(LeafSlot { slot, ..leaf_slot }),
            None => self.last_of(self.leaves.get(leaf_slot.leaf).previous),
        }
    }

    #[inline]
    pub(super) fn entry(&self, leaf_slot: LeafSlot) -> Position {
        self.leaves.get(leaf_slot.leaf).node.entries[leaf_slot.slot as usize]
    }

    /// Prefetches for a walk that has stepped to a current slot. Entries that follow each other
    /// are anywhere in the arena, and the walk would wait for each.
    #[inline]
    pub(super) fn touch_ahead(&self, arena: &Arena, leaf_slot: LeafSlot, direction: Direction) {
        self.touch_at(arena, leaf_slot, direction, TOUCHED_AHEAD);
    }

    /// Prefetches what lies before the reach of [`Self::touch_ahead`], when a walk begins.
    pub(super) fn touch_start(&self, arena: &Arena, leaf_slot: LeafSlot, direction: Direction) {
        (1..=TOUCHED_AHEAD).for_each(|steps| self.touch_at(arena, leaf_slot, direction, steps));
    }

    /// Prefetches the entry so many steps away, and the next leaf shortly before that is needed.
    #[inline]
    fn touch_at(&self, arena: &Arena, leaf_slot: LeafSlot, direction: Direction, steps: usize) {
        let (leaf, slot) = (self.leaves.get(leaf_slot.leaf), leaf_slot.slot as usize);
        let (left, neighbour) = match direction {
            Direction::Forward => (leaf.node.len() - 1 - slot, leaf.next),
            Direction::Backward => (slot, leaf.previous),
        };
        let neighbour = || (neighbour != NONE).then(|| &self.leaves.get(neighbour).node);
        if left == steps + TOUCHED_AHEAD {
            neighbour().into_iter().for_each(prefetch_all);
        }
        let entries = || neighbour().map_or(&[][..], |node| &node.entries[..node.len()]).iter();
        let entry = match (direction, steps.checked_sub(left + 1)) {
            (Direction::Forward, None) => leaf.node.entries.get(slot + steps),
            (Direction::Backward, None) => leaf.node.entries.get(slot - steps),
            (Direction::Forward, Some(beyond)) => entries().nth(beyond),
            (Direction::Backward, Some(beyond)) => entries().nth_back(beyond),
        };
        if let Some(entry) = entry {
            arena.touch(*entry);
        }
    }

    fn first_of(&self, leaf: u32) -> Option<LeafSlot> {
        (leaf != NONE).then(|| self.leaf_slot(leaf, 0))
    }

    fn last_of(&self, leaf: u32) -> Option<LeafSlot> {
        (leaf != NONE).then(|| self.leaf_slot(leaf, self.leaves.get(leaf).node.len() - 1))
    }

    fn leaf_slot(&self, leaf: u32, slot: usize) -> LeafSlot {
        LeafSlot { leaf, slot: count(slot), version: self.leaves.get(leaf).node.version }
    }
}

/// Lets the node's numbers begin where the keys between its fences begin to differ, when that tells
/// them apart better.
fn refine(arena: &Arena, node: &mut Node, low: Option<Position>, high: Option<Position>) {
    let (Some(low), Some(high)) = (low, high) else { return };
    if node.is_coarse() {
        let skip = skip_of(common_len(arena.key(low).0, arena.key(high).0));
        if skip > node.skip {
            node.set_skip(arena, skip);
        }
    }
}

fn count(number: usize) -> u32 {
    u32::try_from(number).expect("nodes and keys are small")
}

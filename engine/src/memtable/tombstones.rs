//! The range tombstones of a memtable, as they were at each sequence.
//!
//! A *border* is a key from which on another tombstone is the newest, or none is. The borders form
//! an AVL tree. A deletion replaces those within its range by two, and copies the nodes that it
//! changes. So each deletion has a root of its own, and a reader searches the one of its sequence.
//!
//! Cost: with n borders, a deletion takes time and memory in proportion to log n, however many
//! tombstones it overlaps. So does the time of a search, however old the reader is.
//!
//! Papers: Sarnak and Tarjan, "Planar Point Location Using Persistent Search Trees", 1986, for path
//! copying; Blelloch et al., "Just Join for Parallel Ordered Sets", 2016.

use crate::tombstones::{TombstoneSpan, count_visit, deleted_bytes};
use std::cmp::Ordering;
use std::ops::Range;

/// The index of a node, and the tree below it.
type NodeId = u32;
/// The tree without borders.
const EMPTY: NodeId = 0;

/// All states of a family's range tombstones.
pub(crate) struct TombstoneHistory {
    /// The sequence of each deletion, ascending, and the tree after it.
    roots: Vec<(u64, NodeId)>,
    nodes: Vec<TombstoneNode>,
    /// So many nodes belong to earlier roots, and never change.
    frozen: usize,
    borders: Vec<Border>,
    keys: Vec<u8>,
}

struct Border {
    key: Range<usize>,
    /// The newest tombstone up to the next border; 0 for none.
    sequence: u64,
}

#[derive(Clone, Copy, Default)]
struct TombstoneNode {
    border: u32,
    left: NodeId,
    right: NodeId,
    /// The borders of this node and of all below it.
    count: u32,
    height: u8,
}

impl Default for TombstoneHistory {
    fn default() -> Self {
        let (roots, nodes) = (vec![(0, EMPTY)], vec![TombstoneNode::default()]);
        Self { roots, nodes, frozen: 1, borders: Vec::new(), keys: Vec::new() }
    }
}

impl TombstoneHistory {
    /// Bytes taken from the allocator.
    pub(super) fn allocated_bytes(&self) -> usize {
        size_of::<Self>()
            + self.roots.capacity() * size_of::<(u64, NodeId)>()
            + self.nodes.capacity() * size_of::<TombstoneNode>()
            + self.borders.capacity() * size_of::<Border>()
            + self.keys.capacity()
    }

    /// Adds a tombstone that is newer than all others.
    pub(super) fn add(&mut self, start: &[u8], end: &[u8], sequence: u64) {
        let (newest, root) = self.roots[self.roots.len() - 1];
        assert!(start < end && newest < sequence, "a tombstone has keys, and is the newest");
        let behind = self.span(end, newest).sequence;
        let (first, last) = (self.new_border(start, sequence), self.new_border(end, behind));
        let root = self.replace(root, first, last);
        self.roots.push((sequence, root));
        self.frozen = self.nodes.len();
    }

    /// The span around a tree key for a reader at `at`. Later deletions do not change it.
    pub(crate) fn span(&self, key: &[u8], at: u64) -> TombstoneSpan<'_> {
        let (mut span, mut id) = (TombstoneSpan::ALL, self.root_at(at));
        while id != EMPTY {
            let (start, sequence) = self.border(id);
            if start <= key {
                (span.start, span.sequence, id) = (start, sequence, self.node(id).right);
            } else {
                (span.end, id) = (start, self.node(id).left);
            }
        }
        span
    }

    /// About how many bytes the tombstones delete, given the bytes of any range.
    pub(crate) fn deleted_bytes(&self, bytes_of: &dyn Fn(&[u8], &[u8]) -> u64) -> u64 {
        let root = self.root_at(u64::MAX);
        let span = |index| {
            let (start, sequence) = self.nth_border(root, index);
            TombstoneSpan { start, end: self.nth_border(root, index + 1).0, sequence }
        };
        deleted_bytes((self.node(root).count as usize).saturating_sub(1), &span, bytes_of)
    }

    fn root_at(&self, at: u64) -> NodeId {
        match self.roots.last() {
            Some((newest, root)) if *newest <= at => *root,
            _ => self.roots[self.roots.partition_point(|(sequence, _)| *sequence <= at) - 1].1,
        }
    }

    fn node(&self, id: NodeId) -> TombstoneNode {
        self.nodes[id as usize]
    }

    fn height(&self, id: NodeId) -> u8 {
        self.node(id).height
    }

    fn border(&self, id: NodeId) -> (&[u8], u64) {
        count_visit();
        let border = &self.borders[self.node(id).border as usize];
        (&self.keys[border.key.clone()], border.sequence)
    }

    fn nth_border(&self, tree: NodeId, index: usize) -> (&[u8], u64) {
        let TombstoneNode { left, right, .. } = self.node(tree);
        let before = self.node(left).count as usize;
        match index.cmp(&before) {
            Ordering::Less => self.nth_border(left, index),
            Ordering::Equal => self.border(tree),
            Ordering::Greater => self.nth_border(right, index - before - 1),
        }
    }

    fn is_before(&self, a: NodeId, b: NodeId) -> bool {
        self.border(a).0 < self.border(b).0
    }

    fn new_border(&mut self, key: &[u8], sequence: u64) -> NodeId {
        let border = u32::try_from(self.borders.len()).expect("a memtable is bounded");
        self.borders.push(Border { key: self.keys.len()..self.keys.len() + key.len(), sequence });
        self.keys.extend_from_slice(key);
        self.push(TombstoneNode { border, ..TombstoneNode::default() })
    }

    fn push(&mut self, node: TombstoneNode) -> NodeId {
        self.nodes.push(node);
        NodeId::try_from(self.nodes.len() - 1).expect("a memtable is bounded")
    }

    /// The tree with the borders `first` and `last` in place of all from the one to the other.
    fn replace(&mut self, tree: NodeId, first: NodeId, last: NodeId) -> NodeId {
        let TombstoneNode { left, right, .. } = self.node(tree);
        let (left, middle, right) = if tree != EMPTY && self.is_before(tree, first) {
            (left, tree, self.replace(right, first, last))
        } else if tree != EMPTY && self.is_before(last, tree) {
            (self.replace(left, first, last), tree, right)
        } else {
            let behind = self.part_behind(right, last);
            (self.part_before(left, first), first, self.join(EMPTY, last, behind))
        };
        self.join(left, middle, right)
    }

    fn part_before(&mut self, tree: NodeId, bound: NodeId) -> NodeId {
        let TombstoneNode { left, right, .. } = self.node(tree);
        if tree == EMPTY {
            EMPTY
        } else if self.is_before(tree, bound) {
            let right = self.part_before(right, bound);
            self.join(left, tree, right)
        } else {
            self.part_before(left, bound)
        }
    }

    fn part_behind(&mut self, tree: NodeId, bound: NodeId) -> NodeId {
        let TombstoneNode { left, right, .. } = self.node(tree);
        if tree == EMPTY {
            EMPTY
        } else if self.is_before(bound, tree) {
            let left = self.part_behind(left, bound);
            self.join(left, tree, right)
        } else {
            self.part_behind(right, bound)
        }
    }

    /// A balanced tree of two trees of any heights, with the border of `middle` between them.
    fn join(&mut self, left: NodeId, middle: NodeId, right: NodeId) -> NodeId {
        let (low, high) = (self.node(left), self.node(right));
        if low.height > high.height + 1 {
            let joined = self.join(low.right, middle, right);
            self.balance(low.left, left, joined)
        } else if high.height > low.height + 1 {
            let joined = self.join(left, middle, high.left);
            self.balance(joined, right, high.right)
        } else {
            self.link(left, middle, right)
        }
    }

    /// The same for heights that differ by two at most.
    fn balance(&mut self, left: NodeId, middle: NodeId, right: NodeId) -> NodeId {
        let (low, high) = (self.node(left), self.node(right));
        let (left, middle, right) = if low.height > high.height + 1 {
            let inner = self.node(low.right);
            if inner.height > self.height(low.left) {
                let left = self.link(low.left, left, inner.left);
                (left, low.right, self.link(inner.right, middle, right))
            } else {
                (low.left, left, self.link(low.right, middle, right))
            }
        } else if high.height > low.height + 1 {
            let inner = self.node(high.left);
            if inner.height > self.height(high.right) {
                let right = self.link(inner.right, right, high.right);
                (self.link(left, middle, inner.left), high.left, right)
            } else {
                (self.link(left, middle, high.left), right, high.right)
            }
        } else {
            (left, middle, right)
        };
        self.link(left, middle, right)
    }

    /// Gives `middle` these children, or a copy of it if it is frozen.
    fn link(&mut self, left: NodeId, middle: NodeId, right: NodeId) -> NodeId {
        let (low, high) = (self.node(left), self.node(right));
        assert!(low.height.abs_diff(high.height) <= 1, "the tree is balanced");
        let (count, height) = (low.count + 1 + high.count, low.height.max(high.height) + 1);
        let node = TombstoneNode { border: self.node(middle).border, left, right, count, height };
        if (middle as usize) < self.frozen {
            return self.push(node);
        }
        self.nodes[middle as usize] = node;
        middle
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::hash_key;

    #[test]
    fn the_newest_visible_tombstone_is_found_whatever_the_nesting() {
        const KEYS: u8 = 200;
        for seed in 0..8 {
            let mut history = TombstoneHistory::default();
            let mut state = [0; KEYS as usize];
            let mut states = vec![state];
            for sequence in 1..=250 {
                let [start, width, kind, ..] = hash_key(&[seed, sequence]).to_le_bytes();
                let (start, width) = (start % KEYS, if kind < 16 { width / 2 } else { width % 3 });
                let end = start.saturating_add(1 + width).min(KEYS);
                history.add(&[start], &[end], sequence.into());
                state[start.into()..end.into()].fill(u64::from(sequence));
                states.push(state);
            }
            for (at, state) in (0..).zip(&states) {
                let mut start = 0;
                for run in state.chunk_by(|a, b| a == b) {
                    let end = start + u8::try_from(run.len()).unwrap();
                    let span = history.span(&[start], at);
                    assert_eq!(span, history.span(&[end - 1], at), "seed {seed} at {at}");
                    let borders = (*span.start.first().unwrap_or(&0), span.end[0].min(KEYS));
                    assert_eq!((span.sequence, borders), (run[0], (start, end)), "seed {seed}");
                    start = end;
                }
            }
        }
    }
}

//! Prefetching for searches in the indexes of many memtables.
//!
//! Unlike in [`MemtableIndex::touch`], the inner nodes are not in the processor's cache either. So
//! all searches go down one level, and prefetch it, before any goes further.

use super::{Access, Arena, MemtableIndex, Node, prefix_of};
use pinion_runtime::prefetch_all;

/// The way of a key from the root to its entry. If numbers tie, the way is a guess; only the speed
/// depends on it.
#[derive(Clone, Copy)]
pub(in crate::memtable) struct Descent<'a> {
    index: &'a MemtableIndex,
    arena: &'a Arena,
    /// The stored key. It lacks the family's byte, which all nodes skip.
    key: &'a [u8],
    node: &'a Node,
    /// Empty in a leaf.
    children: &'a [u32],
    height: usize,
    prefix: u64,
}

impl<'a> Descent<'a> {
    /// Begins at the root; `None` if the index is empty.
    #[inline]
    pub(in crate::memtable) fn new(
        index: &'a MemtableIndex,
        arena: &'a Arena,
        key: &'a [u8],
    ) -> Option<Self> {
        index.last?;
        prefetch_all(index.common.as_slice());
        let (node, children) = touch_node(index, index.root, index.height);
        Some(Self { index, arena, key, node, children, height: index.height, prefix: 0 })
    }

    /// Takes all descents to their ends.
    pub(in crate::memtable) fn run(descents: &mut [Option<Self>]) {
        while descents.iter().any(Option::is_some) {
            for Self { node, key, prefix, .. } in descents.iter_mut().flatten() {
                *prefix = prefix_of(key, node.skip - 1);
                node.touch_runs(*prefix, Access::Read);
            }
            for descent in &mut *descents {
                descent.take_if(|descent| !descent.step());
            }
        }
    }

    /// Goes down one level; `false` at the end.
    #[inline]
    fn step(&mut self) -> bool {
        let Some(height) = self.height.checked_sub(1) else {
            self.node.touch_entry(self.arena, self.prefix, Access::Read);
            return false;
        };
        let child = self.children[self.node.first_from(self.prefix)];
        (self.node, self.children) = touch_node(self.index, child, height);
        self.height = height;
        true
    }
}

/// Prefetches the header and the children of a node, and returns both.
#[inline]
fn touch_node(index: &MemtableIndex, number: u32, height: usize) -> (&Node, &[u32]) {
    if height == 0 {
        let node = &index.leaves.get(number).node;
        node.touch_header();
        return (node, &[]);
    }
    let inner = index.inners.get(number);
    inner.node.touch_header();
    prefetch_all(&inner.children);
    (&inner.node, &inner.children)
}

//! A lookup in steps. Each step prefetches what the next one reads, so lookups that take their
//! steps in turn wait for the memory together.

use super::{CachedLookup, Table};
use crate::table::block::{BlockLayout, Target};
use crate::table::index::IndexNode;
use crate::table::{Block, Found};
use pinion_runtime::prefetch_all;
use std::cell::Ref;

/// A lookup of the newest entry of a key. It takes steps as far as the index and the block are in
/// memory.
pub(crate) struct TableSearch<'a> {
    table: &'a Table,
    key: &'a [u8],
    /// The key's partition, after the first step.
    node: Option<Ref<'a, IndexNode>>,
    /// `None` if the search has given up.
    next: Option<SearchStep>,
}

/// The memory that the next step reads.
enum SearchStep {
    Top,
    Packed(usize),
    PackedGroups(usize),
    Partition,
    Sample,
    Heads,
    Frame(usize),
    Block(usize),
    Record(Block),
}

impl Table {
    /// Prefetches what [`may_contain`](Self::may_contain) reads.
    #[inline]
    pub(crate) fn touch_filter(&self, hash: u64) {
        self.0.resident.borrow().touch_filter(hash);
    }
}

impl<'a> TableSearch<'a> {
    /// Calls of [`Self::step`] before [`Self::finish`].
    pub(crate) const STEPS: usize = 6;

    #[inline]
    pub(crate) fn new(table: &'a Table, key: &'a [u8]) -> Self {
        table.0.top.iter().for_each(IndexNode::touch);
        Self { table, key, node: None, next: Some(SearchStep::Top) }
    }

    #[inline]
    pub(crate) fn step(&mut self) {
        self.next = self.next.take().and_then(|step| self.after(step));
    }

    /// The entry, if the table has one.
    #[inline]
    pub(crate) fn finish(self) -> CachedLookup<Option<Found>> {
        let target = self.target();
        match self.next {
            Some(SearchStep::Record(block)) => self.table.find(block, target),
            _ => self.table.search_cached(target.key, target.sequence),
        }
    }

    #[inline]
    fn after(&mut self, step: SearchStep) -> Option<SearchStep> {
        let node = self.node.as_deref();
        Some(match step {
            SearchStep::Top => {
                let child = self.table.child_of(self.target())?;
                let resident = self.table.0.resident.borrow();
                if let Some(packed) = resident.packed(child) {
                    prefetch_all(packed);
                    return Some(SearchStep::Packed(child));
                }
                self.node = Ref::filter_map(resident, |resident| resident.node(child)).ok();
                prefetch_all(self.node.as_deref()?);
                SearchStep::Partition
            }
            SearchStep::Packed(child) => {
                self.table.0.resident.borrow().packed(child)?.touch();
                SearchStep::PackedGroups(child)
            }
            SearchStep::PackedGroups(child) => {
                self.table.0.resident.borrow().packed(child)?.touch_group(self.key);
                return None;
            }
            SearchStep::Partition => {
                node?.touch();
                SearchStep::Sample
            }
            SearchStep::Sample => {
                node?.touch_group(self.key);
                SearchStep::Heads
            }
            SearchStep::Heads => {
                let index = node?.search(self.target())?;
                node?.home(index).touch();
                SearchStep::Frame(index)
            }
            SearchStep::Frame(index) => {
                node?.home(index).touch_block();
                SearchStep::Block(index)
            }
            SearchStep::Block(index) => {
                let block = self.table.cache().get_at(node?.home(index))?;
                BlockLayout::read(block.bytes())?.touch_record(block.bytes(), self.key);
                SearchStep::Record(block)
            }
            SearchStep::Record(block) => SearchStep::Record(block),
        })
    }

    fn target(&self) -> Target<'a> {
        Target { key: self.key, sequence: u64::MAX }
    }
}

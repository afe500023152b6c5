//! A lookup in steps. Each step prefetches what the next one reads, so lookups that take their
//! steps in turn wait for the memory together.

use super::{Cached, Table};
use crate::table::block::{Layout, Target};
use crate::table::index::Node;
use crate::table::{Block, Found};
use pinion_runtime::prefetch_all;
use std::cell::Ref;

/// A lookup of the newest entry of a key. It takes steps as far as the index and the block are in
/// memory.
pub(crate) struct Search<'a> {
    table: &'a Table,
    key: &'a [u8],
    /// The key's partition, after the first step.
    node: Option<Ref<'a, Node>>,
    /// `None` if the search has given up.
    next: Option<Step>,
}

/// The memory that the next step reads.
enum Step {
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

impl<'a> Search<'a> {
    /// Calls of [`Self::step`] before [`Self::finish`].
    pub(crate) const STEPS: usize = 6;

    #[inline]
    pub(crate) fn new(table: &'a Table, key: &'a [u8]) -> Self {
        table.0.top.iter().for_each(Node::touch);
        Self { table, key, node: None, next: Some(Step::Top) }
    }

    #[inline]
    pub(crate) fn step(&mut self) {
        self.next = self.next.take().and_then(|step| self.after(step));
    }

    /// The entry, if the table has one.
    #[inline]
    pub(crate) fn finish(self) -> Cached<Option<Found>> {
        let target = self.target();
        match self.next {
            Some(Step::Record(block)) => self.table.find(block, target),
            _ => self.table.search_cached(target.key, target.sequence),
        }
    }

    #[inline]
    fn after(&mut self, step: Step) -> Option<Step> {
        let node = self.node.as_deref();
        Some(match step {
            Step::Top => {
                let child = self.table.child_of(self.target())?;
                let resident = self.table.0.resident.borrow();
                if let Some(packed) = resident.packed(child) {
                    prefetch_all(packed);
                    return Some(Step::Packed(child));
                }
                self.node = Ref::filter_map(resident, |resident| resident.node(child)).ok();
                prefetch_all(self.node.as_deref()?);
                Step::Partition
            }
            Step::Packed(child) => {
                self.table.0.resident.borrow().packed(child)?.touch();
                Step::PackedGroups(child)
            }
            Step::PackedGroups(child) => {
                self.table.0.resident.borrow().packed(child)?.touch_group(self.key);
                return None;
            }
            Step::Partition => {
                node?.touch();
                Step::Sample
            }
            Step::Sample => {
                node?.touch_group(self.key);
                Step::Heads
            }
            Step::Heads => {
                let index = node?.search(self.target())?;
                node?.home(index).touch();
                Step::Frame(index)
            }
            Step::Frame(index) => {
                node?.home(index).touch_block();
                Step::Block(index)
            }
            Step::Block(index) => {
                let block = self.table.cache().get_at(node?.home(index))?;
                Layout::read(block.bytes())?.touch_record(block.bytes(), self.key);
                Step::Record(block)
            }
            Step::Record(block) => Step::Record(block),
        })
    }

    fn target(&self) -> Target<'a> {
        Target { key: self.key, sequence: u64::MAX }
    }
}

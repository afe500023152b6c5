//! A lookup in steps. Each step prefetches what the next one reads, so lookups that take their
//! steps in turn wait for the memory together.

use super::{Table, find};
use crate::cache::Home;
use crate::table::block::{Layout, Target};
use crate::table::index::Node;
use crate::table::{Block, Found};
use pinion_runtime::prefetch_all;

/// A lookup of the newest entry of a key. It handles only the common case, in which the index and
/// the block are in memory.
pub(crate) struct Search<'a> {
    table: &'a Table,
    key: &'a [u8],
    /// `None` if the search has given up.
    next: Option<Step<'a>>,
}

/// The memory that the next step reads.
enum Step<'a> {
    Top,
    Partition(&'a Node),
    Sample(&'a Node),
    Heads(&'a Node),
    Frame(Home<'a>),
    Block(Home<'a>),
    Record(Block),
}

impl Table {
    /// Prefetches what [`may_contain`](Self::may_contain) reads.
    #[inline]
    pub(crate) fn touch_filter(&self, hash: u64) {
        self.0.filter.iter().for_each(|filter| filter.touch(hash));
    }
}

impl<'a> Search<'a> {
    /// Calls of [`Self::step`] before [`Self::finish`].
    pub(crate) const STEPS: usize = 6;

    #[inline]
    pub(crate) fn new(table: &'a Table, key: &'a [u8]) -> Self {
        table.0.top.iter().for_each(Node::touch);
        Self { table, key, next: Some(Step::Top) }
    }

    #[inline]
    pub(crate) fn step(&mut self) {
        self.next = self.next.take().and_then(|step| self.after(step));
    }

    /// The entry. After `None` the caller must ask [`Table::get_cached`].
    #[inline]
    pub(crate) fn finish(self) -> Option<Found> {
        let target = self.target();
        let Step::Record(block) = self.next? else { return None };
        find(block, target)
    }

    #[inline]
    fn after(&self, step: Step<'a>) -> Option<Step<'a>> {
        Some(match step {
            Step::Top => {
                let child = self.table.child_of(self.target())?;
                let node = self.table.0.partitions.as_ref()?.get(child)?;
                prefetch_all(node);
                Step::Partition(node)
            }
            Step::Partition(node) => {
                node.touch();
                Step::Sample(node)
            }
            Step::Sample(node) => {
                node.touch_group(self.key);
                Step::Heads(node)
            }
            Step::Heads(node) => {
                let home = node.home(node.search(self.target())?);
                home.touch();
                Step::Frame(home)
            }
            Step::Frame(home) => {
                home.touch_block();
                Step::Block(home)
            }
            Step::Block(home) => {
                let block = self.table.cache().get_at(home)?;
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

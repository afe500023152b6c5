//! The cache's slots and queues.

#[cfg(test)]
mod tests;

use super::frame::{FrameRef, Frames};
use super::ghost::Ghost;
use super::list::{ListNodes, SlotList};
use super::{BlockKey, CacheStats, Heat, Rows};
use crate::table::Block;
use pinion_types::map::HashMap;
use std::ops::Range;
use std::rc::{Rc, Weak};

/// Bytes that a block costs beside its own: slot, links and hash table, with their spare capacity.
pub(super) const OVERHEAD: usize = 176;
/// Part of the space for blocks that the small queue takes: one in so many.
const SMALL_SHARE: usize = 10;
/// Up to how many a block's uses are counted.
pub(super) const USES_MAX: u8 = 3;
/// Slots that one insertion looks at to make space. Past it, the block is not admitted: nobody
/// waits for a long search.
const EVICTION_STEPS_MAX: usize = 512;
/// Blocks of removed tables that one insertion frees, even if it needs no space.
const SWEEP_STEPS: usize = 8;
/// A block is remembered for each so many bytes of the budget.
const GHOST_BYTES: usize = 8 << 10;
/// No block larger than one part in so many of the budget is admitted.
const BLOCK_SHARE: usize = 8;
/// Rows may displace blocks from one part in so many of the budget.
const ROWS_SHARE: usize = 8;

/// The queue that a block is in.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CacheQueue {
    /// Blocks that entered when they were written. Those that nobody has used leave first of all.
    Written,
    Small,
    Main,
}

/// A block in the cache.
struct CacheSlot {
    key: BlockKey,
    block: Option<Block>,
    /// The frame that has the block, too, as long as its table is open.
    frames: Weak<Frames>,
    frame: usize,
    uses: u8,
    queue: CacheQueue,
}

impl CacheSlot {
    /// The bytes that it takes from the budget.
    fn charge(&self) -> usize {
        self.block.as_ref().map_or(0, Block::byte_len) + OVERHEAD
    }

    /// How often the block was used since it was asked the last time.
    fn uses(&self) -> u8 {
        self.frames.upgrade().map_or(0, |frames| frames.uses(self.frame)).max(self.uses)
    }

    /// How often the block was used since it was asked the last time, in place of which `next` is
    /// counted.
    fn replace_uses(&mut self, next: u8) -> u8 {
        let here = std::mem::replace(&mut self.uses, 0);
        match self.frames.upgrade() {
            Some(frames) => here.max(frames.replace_uses(self.frame, next)),
            None => std::mem::replace(&mut self.uses, next).max(here),
        }
    }

    /// Whether a reader holds the block.
    fn is_held(&self) -> bool {
        let ours = 1 + usize::from(self.frames.strong_count() > 0);
        self.block.as_ref().is_some_and(|block| block.holders() > ours)
    }

    /// Lets the frame have the block.
    fn settle(&mut self, home: Option<FrameRef<'_>>) {
        if let (Some(FrameRef { frames, index }), Some(block)) = (home, &self.block) {
            frames.fill(index, block);
            frames.replace_uses(index, self.uses);
            self.uses = 0;
            self.frames = Rc::downgrade(frames);
            self.frame = index;
        }
    }

    /// Lets the block go.
    fn clear(&mut self) {
        self.block = None;
        if let Some(frames) = std::mem::take(&mut self.frames).upgrade() {
            frames.clear(self.frame);
        }
    }
}

/// Everything that the cache holds.
pub(super) struct CacheState {
    slots: Vec<CacheSlot>,
    free: Vec<u32>,
    index: HashMap<BlockKey, u32>,
    queues: [SlotList; 3],
    queue_links: ListNodes,
    /// The slots of each table that has any.
    tables: HashMap<u64, SlotList>,
    table_links: ListNodes,
    ghost: Ghost,
    small_bytes: usize,
    block_bytes: usize,
    row_bytes: usize,
    reserved: usize,
    budget: usize,
    /// Tables whose blocks are to go.
    removed: Vec<u64>,
}

impl CacheState {
    pub(super) fn new(budget: usize) -> Self {
        let ghost = Ghost::new(budget / GHOST_BYTES);
        Self {
            slots: Vec::new(),
            free: Vec::new(),
            index: HashMap::default(),
            queues: Default::default(),
            queue_links: ListNodes::default(),
            tables: HashMap::default(),
            table_links: ListNodes::default(),
            reserved: ghost.byte_len(),
            ghost,
            small_bytes: 0,
            block_bytes: 0,
            row_bytes: 0,
            budget,
            removed: Vec::new(),
        }
    }

    pub(super) fn stats(&self) -> CacheStats {
        CacheStats {
            blocks: self.index.len(),
            used_bytes: self.used(),
            reserved_bytes: self.reserved,
            budget_bytes: self.budget,
            ..CacheStats::default()
        }
    }

    pub(super) fn row_bytes(&self) -> usize {
        self.row_bytes
    }

    fn used(&self) -> usize {
        self.block_bytes + self.row_bytes + self.reserved
    }

    /// Counts `bytes` for rows from now on; `false` if they may not have so many.
    pub(super) fn grow_rows_to(&mut self, bytes: usize) -> bool {
        let steps = if bytes <= self.budget / ROWS_SHARE { EVICTION_STEPS_MAX } else { 0 };
        let fits = bytes <= self.budget / 2 && self.make_space(bytes - self.row_bytes, steps);
        if fits {
            self.row_bytes = bytes;
        }
        fits
    }

    /// Evicts rows beyond their share until a block of `bytes` fits.
    pub(super) fn shrink_rows(&mut self, rows: &mut Rows, bytes: usize) {
        let needed = self.reserved + bytes + OVERHEAD;
        let left = self.budget.saturating_sub(needed);
        let share = left.min(self.budget / ROWS_SHARE);
        rows.shrink_to(left.saturating_sub(self.block_bytes).max(share));
        self.row_bytes = rows.byte_len();
    }

    /// The block, when there is one; counts the use, and lets the block's frame have it from now
    /// on.
    pub(super) fn get(&mut self, key: BlockKey, home: Option<FrameRef<'_>>) -> Option<Block> {
        let index = *self.index.get(&key)?;
        let slot = &mut self.slots[index as usize];
        slot.uses = (slot.uses + 1).min(USES_MAX);
        slot.settle(home);
        slot.block.clone()
    }

    /// The block, when there is one, without counting.
    pub(super) fn peek(&self, key: BlockKey) -> Option<Block> {
        let index = *self.index.get(&key)?;
        self.slots[index as usize].block.clone()
    }

    pub(super) fn heat(&self, key: BlockKey) -> Heat {
        let Some(index) = self.index.get(&key) else { return Heat::Absent };
        let slot = &self.slots[*index as usize];
        match (slot.queue, slot.uses()) {
            (_, 2..) => Heat::Hot,
            (CacheQueue::Main, _) | (CacheQueue::Small, 1) => Heat::Kept,
            (CacheQueue::Written | CacheQueue::Small, _) => Heat::Cached,
        }
    }

    /// Whether a block of so many bytes is small enough for the cache.
    pub(super) fn takes(&self, bytes: usize) -> bool {
        bytes + OVERHEAD <= self.budget / BLOCK_SHARE
    }

    /// Takes a block, if it is admitted.
    pub(super) fn insert(&mut self, key: BlockKey, block: &Block, home: Option<FrameRef<'_>>) {
        self.sweep(SWEEP_STEPS);
        if self.index.contains_key(&key) {
            return;
        }
        let queue = if self.ghost.take(key) { CacheQueue::Main } else { CacheQueue::Small };
        let bytes = block.byte_len();
        if self.takes(bytes) && self.make_space(bytes + OVERHEAD, EVICTION_STEPS_MAX) {
            self.add(key, block, home, queue);
        }
    }

    /// Takes a block, if it fits as things are.
    pub(super) fn insert_written(&mut self, key: BlockKey, block: &Block, heat: Heat) {
        let queue = if heat >= Heat::Kept { CacheQueue::Main } else { CacheQueue::Written };
        let fits = self.used() + block.byte_len() + OVERHEAD <= self.budget;
        if fits && !self.index.contains_key(&key) {
            self.add(key, block, None, queue);
        }
    }

    /// See [`BlockCache::free_bytes`](super::BlockCache::free_bytes). Rows beyond their share give
    /// way to any block.
    pub(super) fn free_bytes(&mut self) -> usize {
        self.sweep(EVICTION_STEPS_MAX);
        let rows = self.row_bytes.min(self.budget / ROWS_SHARE);
        self.budget.saturating_sub(self.block_bytes + self.reserved + rows)
    }

    /// See [`BlockCache::admits`](super::BlockCache::admits).
    pub(super) fn admits(&mut self, key: BlockKey, bytes: usize) -> bool {
        let has_unwanted = !self.removed.is_empty() || self.first(CacheQueue::Written).is_some();
        if has_unwanted || self.used() + bytes + OVERHEAD <= self.budget {
            return true;
        }
        let was_missed = self.ghost.take(key);
        self.ghost.insert(key);
        was_missed
    }

    fn add(&mut self, key: BlockKey, block: &Block, home: Option<FrameRef<'_>>, queue: CacheQueue) {
        let block = Some(block.clone());
        let mut slot = CacheSlot { key, block, frames: Weak::new(), frame: 0, uses: 0, queue };
        slot.settle(home);
        self.block_bytes += slot.charge();
        let index = self.add_slot(slot);
        self.index.insert(key, index);
        self.table_links.push_back(self.tables.entry(key.table).or_default(), index);
        self.enqueue(index, queue);
    }

    fn add_slot(&mut self, slot: CacheSlot) -> u32 {
        if let Some(index) = self.free.pop() {
            self.slots[index as usize] = slot;
            return index;
        }
        self.slots.push(slot);
        u32::try_from(self.slots.len() - 1)
            .expect("each block takes more than its overhead of the budget")
    }

    fn first(&self, queue: CacheQueue) -> Option<u32> {
        self.queues[queue as usize].first()
    }

    fn enqueue(&mut self, index: u32, queue: CacheQueue) {
        let slot = &mut self.slots[index as usize];
        slot.queue = queue;
        self.queue_links.push_back(&mut self.queues[queue as usize], index);
        if queue == CacheQueue::Small {
            self.small_bytes += slot.charge();
        }
    }

    fn dequeue(&mut self, index: u32) {
        let slot = &self.slots[index as usize];
        self.queue_links.remove(&mut self.queues[slot.queue as usize], index);
        if slot.queue == CacheQueue::Small {
            self.small_bytes -= slot.charge();
        }
    }

    /// Evicts until `bytes` more fit, or `steps` slots were looked at.
    fn make_space(&mut self, bytes: usize, steps: usize) -> bool {
        for _ in 0..steps {
            if self.used() + bytes <= self.budget {
                return true;
            }
            if self.evict_removed() {
                continue;
            }
            let small_max = self.budget.saturating_sub(self.reserved) / SMALL_SHARE;
            let (small, main) = (self.first(CacheQueue::Small), self.first(CacheQueue::Main));
            let used = if self.small_bytes > small_max { small } else { main.or(small) };
            match self.first(CacheQueue::Written).or(used) {
                Some(index) => self.consider(index),
                None => break,
            }
        }
        self.used() + bytes <= self.budget
    }

    /// Keeps or evicts the block that is first in its queue.
    fn consider(&mut self, index: u32) {
        let slot = &mut self.slots[index as usize];
        let (uses, queue) = (slot.replace_uses(0), slot.queue);
        if uses == 0 && !slot.is_held() {
            if queue == CacheQueue::Small {
                self.ghost.insert(slot.key);
            }
            return self.evict(index);
        }
        slot.replace_uses(uses.saturating_sub(1));
        self.dequeue(index);
        // The first use of a written block counts as the miss that it has saved.
        self.enqueue(
            index,
            if queue == CacheQueue::Written { CacheQueue::Small } else { CacheQueue::Main },
        );
    }

    /// Frees a slot.
    fn evict(&mut self, index: u32) {
        self.dequeue(index);
        let slot = &mut self.slots[index as usize];
        self.block_bytes -= slot.charge();
        slot.clear();
        self.index.remove(&slot.key);
        let list = self.tables.get_mut(&slot.key.table).expect("each slot is in its table's list");
        self.table_links.remove(list, index);
        if list.first().is_none() {
            self.tables.remove(&slot.key.table);
        }
        self.free.push(index);
    }

    /// The first in the list of a table's blocks.
    pub(super) fn first_of(&self, table: u64) -> Option<BlockKey> {
        Some(self.slots[self.tables.get(&table)?.first()? as usize].key)
    }

    /// Visits `count` blocks in a table's list from `first` on, and evicts those at `offsets`.
    /// Returns the next block. If `first` has left meanwhile, it begins again.
    pub(super) fn evict_within(
        &mut self,
        first: BlockKey,
        offsets: &Range<u64>,
        count: usize,
    ) -> Option<BlockKey> {
        let Some(mut index) = self.index.get(&first).copied() else {
            return self.first_of(first.table);
        };
        for _ in 0..count {
            let (slot, next) = (&self.slots[index as usize], self.table_links.next(index));
            if offsets.contains(&slot.key.offset) && !slot.is_held() {
                self.evict(index);
            }
            index = next?;
        }
        Some(self.slots[index as usize].key)
    }

    #[inline]
    pub(super) fn check_invariants(&self) {
        let used = || self.slots.iter().filter(|slot| slot.block.is_some());
        assert_eq!(used().count(), self.index.len(), "the index has each cached block");
        assert_eq!(self.index.len() + self.free.len(), self.slots.len(), "no slot is lost");
        assert_eq!(
            used().map(CacheSlot::charge).sum::<usize>(),
            self.block_bytes,
            "the cache counts the bytes of its blocks"
        );
        assert_eq!(
            used()
                .filter(|slot| slot.queue == CacheQueue::Small)
                .map(CacheSlot::charge)
                .sum::<usize>(),
            self.small_bytes,
            "the cache counts the bytes of its small queue"
        );
    }

    /// Takes space from blocks, as much as there is.
    pub(super) fn reserve(&mut self, bytes: usize) {
        self.make_space(bytes, self.steps_for_all());
        self.reserved += bytes;
    }

    pub(super) fn release(&mut self, bytes: usize) {
        self.reserved -= bytes;
    }

    pub(super) fn set_budget(&mut self, budget: usize) {
        self.budget = budget;
    }

    /// Evicts the blocks that are over the budget.
    pub(super) fn evict_excess(&mut self) {
        self.make_space(0, self.steps_for_all());
    }

    /// Steps in which every use of every slot is counted down.
    fn steps_for_all(&self) -> usize {
        self.index.len() * (usize::from(USES_MAX) + 3)
    }

    /// Notes a table whose blocks are to go.
    pub(super) fn remove_table(&mut self, table: u64) {
        if self.tables.contains_key(&table) {
            self.removed.push(table);
        }
    }

    /// Frees up to `steps` blocks of removed tables.
    fn sweep(&mut self, steps: usize) {
        for _ in 0..steps {
            if !self.evict_removed() {
                break;
            }
        }
    }

    /// Frees a block of a removed table; `false` if there is none.
    fn evict_removed(&mut self) -> bool {
        while let Some(table) = self.removed.last() {
            if let Some(index) = self.tables.get(table).and_then(|list| list.first()) {
                self.evict(index);
                return true;
            }
            self.removed.pop();
        }
        false
    }
}

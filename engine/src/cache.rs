//! The block cache: one a core, for the blocks of all its tables, with a budget in bytes that is
//! never passed.
//!
//! Eviction is S3-FIFO (Yang et al.: "FIFO queues are all you need for cache eviction", SOSP 2023,
//! §4): new blocks enter a small queue and move to the main one only when they were used there, or
//! come back soon after they left. What is read once, as a scan's blocks are, passes through the
//! small queue and displaces nothing else. A hit only counts up to three; nothing is moved.
//!
//! Blocks that enter when they are [written] have a third queue, which is evicted first.
//!
//! A decoded index has a [frame](Frames) for each block, in which the cache puts a block that it
//! holds, and from which it takes it when it evicts it. So a hit follows one pointer and hashes
//! nothing (as pointer swizzling in LeanStore: Leis et al., ICDE 2018, §3).
//!
//! The same budget holds a cache of rows. Rows may displace blocks from an eighth of it. They may
//! take up to half of it while blocks do not need the space.
//!
//! Invariants:
//! - The bytes of all blocks and rows, of the cache's own bookkeeping, and of what is reserved for
//!   filters and indexes are at most the budget. A block that does not fit is not admitted; its
//!   reader keeps it alone.
//! - A block that a reader holds stays counted: it is evicted only once nobody else holds it.
//! - Several readers that miss the same block in `get_or_read` read it once.
//!
//! Cost: a hit is one look at the block's frame; without a frame, a hash and a slot.

mod frame;
mod ghost;
mod list;
mod rows;
mod state;
mod written;

pub(crate) use self::frame::{FrameRef, Frames};
pub(crate) use self::rows::{Owner, RowKey, Rows};
pub(crate) use self::written::Heat;

use self::state::CacheState;
use crate::disk_times::{DiskTimes, ReadTimer};
use crate::error::Result;
use crate::table::{Block, OpenTables};
use crate::volume::ReadWindow;
use futures_channel::oneshot;
use pinion_types::map::HashMap;
use std::cell::{Cell, RefCell, RefMut};
use std::future::Future;
use std::rc::Rc;

/// The least budget in bytes: below it, a single reader could hold everything.
pub(crate) const BUDGET_MIN: usize = 256 << 10;
/// With so many reads under way, further ones take only their own block. This bounds their memory.
const FILLING_READS_MAX: usize = 32;
/// Windows that are read before they are needed take one part in so many of the budget at most.
const AHEAD_SHARE: usize = 16;

/// Names a block: its table's number in this cache, and its offset in the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct BlockKey {
    pub(crate) table: u64,
    pub(crate) offset: u64,
}

/// What the cache did and holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheStats {
    /// Blocks and rows that were there when they were asked for.
    pub hits: u64,
    /// Blocks that were not.
    pub misses: u64,
    /// Blocks in the cache.
    pub blocks: usize,
    /// Bytes in use, bookkeeping and reservations among them.
    pub used_bytes: usize,
    /// Bytes reserved for indexes and filters.
    pub reserved_bytes: usize,
    /// The most bytes that may be in use.
    pub budget_bytes: usize,
}

/// The blocks of one core's tables.
pub struct BlockCache {
    state: RefCell<CacheState>,
    rows: RefCell<Rows>,
    reading: RefCell<HashMap<BlockKey, Vec<oneshot::Sender<Block>>>>,
    tables: OpenTables,
    last_table: Cell<u64>,
    filter_bytes: Cell<usize>,
    index_bytes: Cell<usize>,
    ahead_bytes: Cell<usize>,
    hits: Cell<u64>,
    misses: Cell<u64>,
    damage: Cell<u64>,
    pub(crate) read_timer: ReadTimer,
    pub(crate) read_window: Rc<ReadWindow>,
}

impl BlockCache {
    /// An empty cache of `budget_bytes` bytes, or of `BUDGET_MIN` when that is more.
    pub fn new(budget_bytes: usize) -> Rc<Self> {
        Rc::new(Self {
            state: RefCell::new(CacheState::new(budget_bytes.max(BUDGET_MIN))),
            rows: RefCell::default(),
            reading: RefCell::default(),
            tables: OpenTables::default(),
            last_table: Cell::new(0),
            filter_bytes: Cell::new(0),
            index_bytes: Cell::new(0),
            ahead_bytes: Cell::new(0),
            hits: Cell::new(0),
            misses: Cell::new(0),
            damage: Cell::new(0),
            read_timer: ReadTimer::default(),
            read_window: Rc::default(),
        })
    }

    /// An estimate of the reads of tables since the start, without those of compactions.
    pub fn disk_times(&self) -> DiskTimes {
        self.read_timer.times.get()
    }

    /// Notes that a table of the core was found to be damaged.
    pub(crate) fn note_damage(&self) {
        self.damage.update(|count| count + 1);
    }

    /// How often damage was found.
    pub(crate) fn damage_found(&self) -> u64 {
        self.damage.get()
    }

    /// Changes the budget; blocks and rows that are over it go now, filters and indexes after the
    /// next read from disk.
    pub fn set_budget(&self, budget_bytes: usize) {
        self.state.borrow_mut().set_budget(budget_bytes.max(BUDGET_MIN));
        self.state_with_space(0).evict_excess();
        self.tables.note_budget();
    }

    /// The cached rows; `None` while another lookup has them.
    #[inline]
    pub(crate) fn rows(&self) -> Option<RefMut<'_, Rows>> {
        let mut rows = self.rows.try_borrow_mut().ok()?;
        rows.remove_invalid();
        Some(rows)
    }

    /// Adds a row to this cache's `rows`, within the budget.
    pub(crate) fn insert_row(&self, rows: &mut Rows, key: RowKey<'_>, value: &[u8]) {
        rows.insert(key, value, |bytes| self.state.borrow_mut().grow_rows_to(bytes));
    }

    /// Whether a write may have a row to invalidate.
    #[inline]
    pub(crate) fn has_rows(&self) -> bool {
        !self.rows.borrow().is_empty()
    }

    /// A position behind all present rows.
    pub(crate) fn rows_end(&self) -> u64 {
        self.rows.borrow().chunk_numbers().end
    }

    /// Whether rows from before that position are left.
    pub(crate) fn has_rows_before(&self, end: u64) -> bool {
        self.rows.borrow().chunk_numbers().start < end
    }

    /// Drops the row of a key that is written.
    #[inline]
    pub(crate) fn invalidate_row(&self, key: RowKey<'_>) {
        self.rows.borrow_mut().invalidate(key);
    }

    /// Counts lookups that found their rows.
    pub(crate) fn count_hits(&self, count: usize) {
        self.hits.update(|hits| hits + count as u64);
    }

    /// Counts a block that a reader needs from disk.
    pub(crate) fn count_miss(&self) {
        self.misses.update(|misses| misses + 1);
    }

    /// The state, after rows beyond their own share have made space for `bytes`.
    fn state_with_space(&self, bytes: usize) -> RefMut<'_, CacheState> {
        let mut state = self.state.borrow_mut();
        if let Ok(mut rows) = self.rows.try_borrow_mut() {
            state.shrink_rows(&mut rows, bytes);
        }
        state
    }

    /// What the cache did and holds.
    pub fn stats(&self) -> CacheStats {
        let stats = self.state.borrow().stats();
        CacheStats {
            hits: self.hits.get(),
            misses: self.misses.get(),
            reserved_bytes: stats.reserved_bytes - self.ahead_bytes.get(),
            ..stats
        }
    }

    /// Bytes of filters. Filters, indexes, rows and blocks add up to the used bytes.
    pub fn filter_bytes(&self) -> usize {
        self.filter_bytes.get()
    }

    /// Bytes of indexes, and of the rest that an open table keeps.
    pub fn index_bytes(&self) -> usize {
        self.index_bytes.get()
    }

    /// Bytes of rows.
    pub fn row_bytes(&self) -> usize {
        self.state.borrow().row_bytes()
    }

    /// Bytes of blocks, with the cache's bookkeeping and the windows that are read ahead.
    pub fn block_bytes(&self) -> usize {
        self.stats().used_bytes - self.filter_bytes() - self.index_bytes() - self.row_bytes()
    }

    /// Bytes of filters and indexes that are not in memory. It looks at every table.
    pub fn missing_bytes(&self) -> usize {
        self.tables.missing_bytes()
    }

    /// How many files of tables are open. It looks at every table.
    pub fn open_files(&self) -> usize {
        self.tables.files()
    }

    pub(crate) fn tables(&self) -> &OpenTables {
        &self.tables
    }

    /// Whether a reader should also bring blocks that nobody has asked for: a quarter of the budget
    /// is unused, so they evict nothing.
    pub(crate) fn is_filling(&self) -> bool {
        let CacheStats { used_bytes, budget_bytes, .. } = self.stats();
        used_bytes <= budget_bytes / 4 * 3 && self.reading.borrow().len() <= FILLING_READS_MAX
    }

    /// A number for a table whose blocks are to be cached, never given before.
    pub(crate) fn add_table(&self) -> u64 {
        self.last_table.update(|last| last + 1);
        self.last_table.get()
    }

    /// Forgets the blocks of a table, a few with each later insertion.
    pub(crate) fn remove_table(&self, table: u64) {
        self.state.borrow_mut().remove_table(table);
    }

    /// The block in a frame, when it is there.
    #[inline]
    pub(crate) fn get_at(&self, home: FrameRef<'_>) -> Option<Block> {
        let block = home.get()?;
        self.hits.set(self.hits.get() + 1);
        Some(block)
    }

    /// The block, when it is there; `home` is its frame.
    pub(crate) fn get(&self, key: BlockKey, home: Option<FrameRef<'_>>) -> Option<Block> {
        if let Some(block) = home.and_then(|home| self.get_at(home)) {
            return Some(block);
        }
        let found = self.state.borrow_mut().get(key, home);
        self.count_hits(found.is_some().into());
        found
    }

    /// The block, when it is there; leaves no trace, so that a compaction keeps nothing in the
    /// cache that nobody else uses.
    pub(crate) fn peek(&self, key: BlockKey) -> Option<Block> {
        self.state.borrow().peek(key)
    }

    /// Whether a block of this length is small enough for the cache.
    pub(crate) fn takes(&self, len: usize) -> bool {
        self.state.borrow().takes(allocated(len))
    }

    /// Takes a block that was read, if there is space or space can be made; `home` is its frame.
    pub(crate) fn insert(&self, key: BlockKey, block: &Block, home: Option<FrameRef<'_>>) {
        self.state_with_space(block.byte_len()).insert(key, block, home);
    }

    /// Whether there is space for a block, or it was missed not long ago. Notes this miss. Far
    /// beyond the cache's size, most blocks would only evict others and never be used.
    pub(crate) fn admits(&self, key: BlockKey, len: usize) -> bool {
        self.state.borrow_mut().admits(key, Block::bytes_for(len))
    }

    /// The block, from the cache, from whoever is reading it just now, or by `read`.
    pub(crate) async fn get_or_read<F>(
        &self,
        key: BlockKey,
        home: Option<FrameRef<'_>>,
        read: impl FnOnce() -> F,
    ) -> Result<Block>
    where
        F: Future<Output = Result<Block>>,
    {
        loop {
            if let Some(block) = self.get(key, home) {
                return Ok(block);
            }
            let Some(other) = self.join_reader(key) else { break };
            // When the other's read failed or was given up, nothing comes: this reader finds out by
            // itself.
            if let Ok(block) = other.await {
                return Ok(block);
            }
        }
        let reading = BlockRead { cache: self, key };
        self.count_miss();
        let block = read().await?;
        self.insert(key, &block, home);
        for waiter in reading.waiters() {
            // A waiter that has gone needs nothing.
            let _ = waiter.send(block.clone());
        }
        Ok(block)
    }

    /// Whether [`Self::get_or_read`] of the block would wait for another reader.
    pub(crate) fn is_reading(&self, key: BlockKey) -> bool {
        self.reading.borrow().contains_key(&key)
    }

    /// Waits for another reader of the block, or makes the caller the reader.
    fn join_reader(&self, key: BlockKey) -> Option<oneshot::Receiver<Block>> {
        let mut reading = self.reading.borrow_mut();
        if let Some(waiters) = reading.get_mut(&key) {
            let (sender, receiver) = oneshot::channel();
            waiters.push(sender);
            return Some(receiver);
        }
        reading.insert(key, Vec::new());
        None
    }

    /// Takes space from blocks and rows, as long as the reservation lives.
    pub(crate) fn reserve(self: &Rc<Self>, purpose: Purpose, bytes: usize) -> Reservation {
        self.state_with_space(bytes).reserve(bytes);
        self.reserved_for(purpose).update(|reserved| reserved + bytes);
        Reservation { cache: self.clone(), purpose, bytes }
    }

    /// Takes space for a window that is read before it is needed, unless such windows have enough.
    pub(crate) fn reserve_ahead(self: &Rc<Self>, bytes: usize) -> Option<Reservation> {
        let fits = self.ahead_bytes.get() + bytes <= self.stats().budget_bytes / AHEAD_SHARE;
        fits.then(|| self.reserve(Purpose::Ahead, bytes))
    }

    #[inline]
    pub(crate) fn check_invariants(&self) {
        self.state.borrow().check_invariants();
        assert!(
            self.rows.borrow().byte_len() <= self.row_bytes(),
            "the cache counts the bytes of its rows"
        );
        assert!(
            self.filter_bytes() + self.index_bytes() <= self.stats().reserved_bytes,
            "the cache counts the bytes of filters and indexes"
        );
    }

    fn reserved_for(&self, purpose: Purpose) -> &Cell<usize> {
        match purpose {
            Purpose::Filter => &self.filter_bytes,
            Purpose::Index => &self.index_bytes,
            Purpose::Ahead => &self.ahead_bytes,
        }
    }
}

/// The memory that an allocation of `bytes` takes. mimalloc has four sizes between two powers of
/// two, and gives large allocations slices of 64 KiB.
pub(crate) fn allocated(bytes: usize) -> usize {
    bytes.next_multiple_of((bytes.next_power_of_two() / 8).clamp(16, 64 << 10))
}

/// What a reservation is for.
#[derive(Clone, Copy)]
pub(crate) enum Purpose {
    Filter,
    Index,
    Ahead,
}

/// Bytes of the budget that are taken by what is not a block.
pub(crate) struct Reservation {
    cache: Rc<BlockCache>,
    purpose: Purpose,
    bytes: usize,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.cache.state.borrow_mut().release(self.bytes);
        self.cache.reserved_for(self.purpose).update(|reserved| reserved - self.bytes);
    }
}

/// A read under way. However it ends, those who wait for it are woken.
struct BlockRead<'a> {
    cache: &'a BlockCache,
    key: BlockKey,
}

impl BlockRead<'_> {
    fn waiters(self) -> Vec<oneshot::Sender<Block>> {
        self.cache.reading.borrow_mut().remove(&self.key).unwrap_or_default()
    }
}

impl Drop for BlockRead<'_> {
    fn drop(&mut self) {
        self.cache.reading.borrow_mut().remove(&self.key);
    }
}

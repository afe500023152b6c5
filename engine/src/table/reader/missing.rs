//! The read of the one block that a lookup lacks.
//!
//! Its size is known before it begins. Unless it is [shared](SharedReads), no other reader waits
//! for it, so its owner may stop polling it for any time, and needs no task for it.

use super::shared_reads::{SharedRead, SharedReads};
use super::{Partition, Table};
use crate::cache::{BlockKey, FrameRef};
use crate::table::block::{BlockLayout, Target};
use crate::table::footer::Section;
use crate::table::frame::claimed_len;
use crate::table::{Block, EntryKind, index};
use futures_channel::oneshot;
use pinion_runtime::fs::ReadBuffer;
use pinion_runtime::{compiled_once, shared_copy};
use std::borrow::Cow;

/// Bytes of a small block: one of 16 KiB with its last entry.
const SMALL_BYTES_MAX: usize = 20 << 10;

/// Where a data block or an index partition is that is not in memory.
#[derive(Clone, Copy, Default)]
pub(crate) struct MissingBlock {
    pub(super) child: usize,
    /// The block's position in the partition; `None` for the partition itself.
    pub(super) index: Option<usize>,
    pub(super) section: Section,
}

/// The lookup of a key's newest entry in a missing block.
pub(crate) struct BlockLookup<'a> {
    pub(crate) key: &'a [u8],
    /// Whether a full cache takes the block only at its second miss.
    pub(crate) is_single: bool,
    /// `None` if the owner may stop polling the lookup.
    pub(crate) shared: Option<&'a SharedReads>,
    pub(crate) take: &'a mut TakeEntry<'a>,
}

/// Gets the sequence of an entry and its value, unless it is a tombstone. Returns whether it could
/// use them.
pub(crate) type TakeEntry<'a> = dyn FnMut(u64, Option<&[u8]>) -> bool + 'a;

/// What a missing block says of a key.
pub(crate) enum LookupResult {
    /// It has an entry, which was taken.
    Taken,
    /// The table has no entry.
    Absent,
    /// It is a partition, and points to this block.
    Next(MissingBlock),
    /// Only [`Table::get`] can go on: the value is large or was not taken, or there was an error.
    Unknown,
}

impl MissingBlock {
    /// Stands for any framed value. It is never small, so only [`Table::get`] reads it.
    pub(super) const VALUE: Self =
        Self { child: 0, index: None, section: Section { offset: 0, len: u32::MAX } };

    /// Whether the block is small on disk.
    pub(crate) fn is_small(self) -> bool {
        self.section.len as usize <= SMALL_BYTES_MAX
    }

    /// The block's name in the cache.
    pub(crate) fn key(self, table: &Table) -> BlockKey {
        table.block_key(self.section.offset)
    }

    /// Reads the block and caches it. `None` if it is small only by compression, and after an
    /// error, which [`Table::get`] will report.
    pub(crate) async fn read(self, table: &Table) -> Option<Block> {
        let frame = self.read_frame(table).await?;
        Some(self.cache(table, &self.open(table, &frame)?))
    }

    /// Reads the block, and searches it where the disk has put it. It is copied only for the cache.
    pub(crate) async fn look_up(self, table: &Table, mut wanted: BlockLookup<'_>) -> LookupResult {
        let (cache, name) = (table.cache(), self.key(table));
        if let Some(block) = cache.get(name, None) {
            return self.search_block(table, Some(block), &mut wanted);
        }
        let is_filling = self.index.is_some() && cache.is_filling();
        // Other readers may wait for a read with neighbours.
        if is_filling && wanted.shared.is_none() {
            return LookupResult::Unknown;
        }
        let reading = match wanted.shared.map(|shared| shared.join(name)).transpose() {
            Ok(reading) => reading,
            Err(other) => return self.search_block(table, other.await.ok(), &mut wanted),
        };
        // The cache's reader of a block may be a call that its connection has paused.
        if is_filling && !cache.is_reading(name) && table.cached_partition(self.child).is_some() {
            let Some(block) = self.read_with_neighbours(table).await else {
                return LookupResult::Unknown;
            };
            send(&block, reading.map_or_default(SharedRead::into_waiters));
            return self.search_block(table, Some(block), &mut wanted);
        }
        let Some(frame) = self.read_frame(table).await else { return LookupResult::Unknown };
        let Some(part) = self.open(table, &frame) else { return LookupResult::Unknown };
        let waiters = reading.map_or_default(SharedRead::into_waiters);
        if self.index.is_none() || !wanted.is_single || !waiters.is_empty() {
            let block = self.cache(table, &part);
            send(&block, waiters);
            return self.search_block(table, Some(block), &mut wanted);
        }
        let shown = search_data(table, &part, &mut wanted);
        // A get without an answer comes back at once.
        if matches!(shown, LookupResult::Unknown) || cache.admits(name, part.len()) {
            self.cache(table, &part);
        }
        shown
    }

    async fn read_frame(self, table: &Table) -> Option<ReadBuffer> {
        table.note_cold_get();
        table.cache().count_miss();
        let frame = table.read(self.section).await.ok()?;
        pinion_runtime::prefetch_all(&*frame);
        Some(frame).filter(|frame| claimed_len(frame) <= SMALL_BYTES_MAX)
    }

    #[compiled_once(?Send)]
    async fn read_with_neighbours(self, table: &Table) -> Option<Block> {
        let index = self.index?;
        let partition = table.cached_partition(self.child)?;
        let read = || table.read_around(&partition, index, self.section);
        table.cache().get_or_read(self.key(table), partition.home(index), read).await.ok()
    }

    /// The checked content of the block's frame.
    fn open<'a>(self, table: &Table, frame: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        let offset = self.section.offset;
        let part = table.unseal(frame, offset).ok()?;
        let checked = match self.index {
            Some(_) => BlockLayout::of(&part),
            None => index::check(&part, &table.0.data()),
        };
        checked.map_err(|what| table.corrupt(offset, what)).ok()?;
        Some(part)
    }

    /// Offers a copy of the block's checked content to the cache.
    fn cache(self, table: &Table, part: &[u8]) -> Block {
        let (block, frames) = (Block::new(shared_copy(part)), table.frames(self.child));
        let home = match self.index {
            Some(index) => FrameRef::of(frames.as_ref(), index),
            None => table.0.top.as_ref().map(|top| top.home(self.child)),
        };
        table.cache().insert(self.key(table), &block, home);
        block
    }

    fn search_block(
        self,
        table: &Table,
        block: Option<Block>,
        wanted: &mut BlockLookup<'_>,
    ) -> LookupResult {
        let Some(block) = block else { return LookupResult::Unknown };
        if self.index.is_some() {
            return search_data(table, block.bytes(), wanted);
        }
        let layout = BlockLayout::read(block.bytes()).unwrap_or_default();
        let partition = Partition::Read(block, layout);
        let index = partition.search(Target { key: wanted.key, sequence: u64::MAX });
        match index.and_then(|index| partition.section(index)) {
            Some(section) => LookupResult::Next(Self { child: self.child, index, section }),
            None => LookupResult::Absent,
        }
    }
}

fn send(block: &Block, waiters: Vec<oneshot::Sender<Block>>) {
    for waiter in waiters {
        // The waiter may have gone; ignore the error.
        let _ = waiter.send(block.clone());
    }
}

/// Searches the checked bytes of a data block.
fn search_data(table: &Table, bytes: &[u8], wanted: &mut BlockLookup<'_>) -> LookupResult {
    let Some(layout) = BlockLayout::read(bytes) else { return LookupResult::Absent };
    let (index, same_key) = layout.search(bytes, Target { key: wanted.key, sequence: u64::MAX });
    if !same_key {
        return LookupResult::Absent;
    }
    let record = layout.record(bytes, index);
    let (sequence, take) = (layout.sequence(&record), &mut *wanted.take);
    let is_taken = if record.kind() == EntryKind::Put {
        take(sequence, Some(record.value))
    } else {
        let found = table.tombstone_or_framed(sequence, table.reference(&record));
        found.is_ok_and(|it| take(sequence, (it.kind == EntryKind::Put).then_some(&it.value)))
    };
    if is_taken { LookupResult::Taken } else { LookupResult::Unknown }
}

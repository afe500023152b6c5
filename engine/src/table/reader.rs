//! An open table.
#![deny(clippy::indexing_slicing, clippy::expect_used)]

mod around;
mod balance;
mod extent;
mod hidden;
mod missing;
mod open;
mod refill;
mod rescue;
mod resident;
mod restore;
mod sample;
mod search;
mod shared_reads;
mod values;
mod verify;
mod warming;

pub(crate) use self::balance::OpenTables;
pub(crate) use self::extent::Extent;
pub(crate) use self::hidden::HiddenSearch;
pub(crate) use self::missing::{BlockLookup, LookupResult, MissingBlock};
pub(crate) use self::refill::Refill;
pub use self::rescue::Hole;
pub(crate) use self::sample::Sampler;
pub(crate) use self::search::TableSearch;
pub use self::shared_reads::SharedReads;
pub(crate) use self::values::FramedValue;
pub(super) use self::values::ValueReader;
pub(crate) use self::verify::FileCheck;
pub use self::verify::Verified;
pub(crate) use self::warming::{Predecessors, Warming};

use self::balance::Sizes;
use self::resident::Resident;
use super::block::{BlockLayout, BlockRecord, Target};
use super::footer::{HEADER_LEN, Properties, Section, VERSION};
use super::frame::{Salt, unseal};
use super::framed::Reference;
use super::index::{self, IndexNode, PackedPartition};
use super::iterator::{Demand, ReadOptions, TableCursor, TableIterator};
use super::{Block, EntryKind, Found, Lookup, RangeTombstone, TableId, TableMeta, Value};
use crate::cache::{BlockCache, BlockKey, FrameRef, Frames, Reservation};
use crate::error::{Error, Result};
use pinion_runtime::compiled_once;
use pinion_runtime::fs::{File, ReadBuffer};
use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::{Rc, Weak};

/// An open table. Clones share it; with the last of them its blocks leave the cache.
#[derive(Clone)]
pub struct Table(Rc<Inner>, Rc<TableLink>);

/// One name of a table's file. After a split, each region has its own.
struct TableLink {
    id: TableId,
    path: PathBuf,
    /// `None` if the table could not be opened.
    file: Option<File>,
    /// Whether a part of the file was found to be damaged.
    is_damaged: Cell<bool>,
}

/// What is in memory of a table. All its links on a core share it.
struct Inner {
    links: RefCell<Vec<Weak<TableLink>>>,
    version: u32,
    salt: Salt,
    garbage_from: Option<u64>,
    cache: Rc<BlockCache>,
    /// The table's number in the cache.
    cache_id: u64,
    properties: Properties,
    top: Option<IndexNode>,
    resident: RefCell<Resident>,
    /// What decides the table's share of memory: see [`balance`].
    sizes: Cell<Sizes>,
    smallness: Cell<usize>,
    is_read: Cell<bool>,
    tombstones: Vec<RangeTombstone>,
    #[expect(dead_code, reason = "held for what it takes from the cache's budget")]
    reservation: Reservation,
}

impl Inner {
    fn links(&self) -> Vec<Rc<TableLink>> {
        self.links.borrow().iter().filter_map(Weak::upgrade).collect()
    }

    /// Where the data blocks are.
    fn data(&self) -> Range<u64> {
        HEADER_LEN as u64..self.properties.data_end
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.cache.remove_table(self.cache_id);
        self.cache.tables().remove(self);
    }
}

/// Who needs a read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadPurpose {
    /// A call that waits for it.
    Call,
    /// A call that needs it later. It is not timed, because nobody notes when it ends.
    Ahead,
    /// Work such as a compaction, which bounds its own reads.
    Background,
}

impl ReadPurpose {
    /// This purpose for a scan, and `Background` for a bulk read.
    pub(super) fn unless_bulk(self, options: ReadOptions) -> Self {
        if options == ReadOptions::Scan { self } else { Self::Background }
    }
}

/// What a lookup has found in memory, or the block that it lacks.
type CachedLookup<T> = std::result::Result<T, MissingBlock>;

/// A partition of the index, wherever it is.
#[derive(Clone)]
pub(super) enum Partition {
    /// One of those that stay in memory, by its number.
    Decoded(Rc<[IndexNode]>, usize),
    Packed(Rc<[PackedPartition]>, usize),
    /// One that was read through the cache.
    Read(Block, BlockLayout),
}

impl Partition {
    /// Which block may hold `target`.
    #[inline]
    pub(super) fn search(&self, target: Target<'_>) -> Option<usize> {
        match self {
            Self::Decoded(all, child) => all.get(*child)?.search(target),
            Self::Packed(all, child) => all.get(*child)?.search(target),
            Self::Read(block, layout) => {
                let (index, _) = layout.search(block.bytes(), target);
                (index < layout.len()).then_some(index)
            }
        }
    }

    /// Where a block is.
    pub(super) fn section(&self, index: usize) -> Option<Section> {
        match self {
            Self::Decoded(all, child) => all.get(*child)?.section(index),
            Self::Packed(all, child) => all.get(*child)?.section(index),
            Self::Read(block, layout) => index::pointer(block.bytes(), layout, index),
        }
    }

    fn last_section(&self) -> Option<Section> {
        self.section(self.len().checked_sub(1)?)
    }

    /// The frame of a block.
    #[inline]
    pub(super) fn home(&self, index: usize) -> Option<FrameRef<'_>> {
        match self {
            Self::Decoded(all, child) => Some(all.get(*child)?.home(index)),
            Self::Packed(..) | Self::Read(..) => None,
        }
    }

    /// How many blocks it points to.
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Decoded(all, child) => all.get(*child).map_or(0, IndexNode::len),
            Self::Packed(all, child) => all.get(*child).map_or(0, PackedPartition::len),
            Self::Read(_, layout) => layout.len(),
        }
    }
}

impl Table {
    /// Opens the table at `path`: reads footer, properties, top index and range tombstones, and the
    /// partitions of the index and the filter as far as the cache has space to keep them. `id` is
    /// for messages; several tables may have the same.
    ///
    /// # Errors
    /// When the file is not a whole table of a known version.
    pub async fn open(path: impl AsRef<Path>, id: TableId, cache: &Rc<BlockCache>) -> Result<Self> {
        open::open(path.as_ref(), id, cache, cache.add_table()).await
    }

    /// What is wrong with a part for which the disk reports an error.
    pub(crate) const UNREADABLE: &'static str = "the disk cannot read it";

    /// Reads only the footer and the properties of the table at `path`.
    pub(crate) async fn read_meta(path: &Path) -> Result<TableMeta> {
        open::read_meta(path).await
    }

    /// Stands for a table that is damaged or missing. Every read of a key in its range is an error:
    /// what it held may be newer than what other tables hold.
    pub(crate) fn lost(path: &Path, id: TableId, meta: TableMeta, cache: &Rc<BlockCache>) -> Self {
        open::lost(path, id, meta, cache)
    }

    /// Whether a part of the file was found to be damaged, or all of it is lost.
    pub fn is_damaged(&self) -> bool {
        self.1.is_damaged.get()
    }

    /// The table's number.
    pub fn id(&self) -> TableId {
        self.1.id
    }

    /// The table's file.
    pub fn path(&self) -> &Path {
        &self.1.path
    }

    /// What is in the table.
    pub fn meta(&self) -> &TableMeta {
        &self.0.properties.meta
    }

    /// The watermark from which on more than half of the table's bytes or entries are garbage;
    /// `None` if that never comes.
    pub fn garbage_from(&self) -> Option<u64> {
        self.0.garbage_from
    }

    /// The range tombstones, ordered by start, then by sequence descending.
    pub fn range_tombstones(&self) -> &[RangeTombstone] {
        &self.0.tombstones
    }

    /// Whether an entry of a key may be there, by the key's hash ([`hash_key`](super::hash_key)).
    /// Range tombstones don't count.
    #[inline]
    pub(crate) fn may_contain(&self, hash: u64) -> bool {
        self.0.resident.borrow().may_contain(hash)
    }

    /// The newest entry of `key` with a sequence of at most `at`, as far as the cache knows; `hash`
    /// is the key's. Range tombstones are not looked at.
    #[inline]
    pub fn get_cached(&self, key: &[u8], hash: u64, at: u64) -> Lookup {
        if !self.may_contain(hash) {
            return Lookup::Absent;
        }
        match self.search_cached(key, at) {
            Ok(found) => found.map_or(Lookup::Absent, Lookup::Found),
            Err(_) => Lookup::NeedsRead,
        }
    }

    /// The same for a key that has passed the filter. Fails with what has to be read.
    pub(crate) fn search_cached(&self, key: &[u8], at: u64) -> CachedLookup<Option<Found>> {
        let target = Target { key, sequence: at };
        let Some(child) = self.child_of(target) else { return Ok(None) };
        let Some(partition) = self.cached_partition(child) else {
            let section = self.0.top.as_ref().and_then(|top| top.section(child));
            return Err(MissingBlock { child, index: None, section: section.unwrap_or_default() });
        };
        if let Partition::Packed(all, _) = &partition {
            let found = all.get(child).and_then(|packed| packed.find(target));
            let Some((index, section)) = found else { return Ok(None) };
            let block = self.0.cache.get(self.block_key(section.offset), None);
            return self
                .find(block.ok_or(MissingBlock { child, index: Some(index), section })?, target);
        }
        let Some(index) = partition.search(target) else { return Ok(None) };
        let block = match partition.home(index).and_then(|home| self.0.cache.get_at(home)) {
            Some(block) => block,
            None => self.look_up(&partition, child, index)?,
        };
        self.find(block, target)
    }

    /// A block that is not in a frame.
    #[inline(never)]
    fn look_up(&self, partition: &Partition, child: usize, index: usize) -> CachedLookup<Block> {
        let section = partition.section(index).unwrap_or_default();
        let block = self.0.cache.get(self.block_key(section.offset), partition.home(index));
        block.ok_or(MissingBlock { child, index: Some(index), section })
    }

    /// As [`get_cached`](Self::get_cached), and reads what is not in the cache.
    ///
    /// # Errors
    /// When a block cannot be read or is damaged.
    pub async fn get(&self, key: &[u8], hash: u64, at: u64) -> Result<Option<Found>> {
        if !self.may_contain(hash) {
            return Ok(None);
        }
        let target = Target { key, sequence: at };
        let Some(child) = self.child_of(target) else { return Ok(None) };
        let partition = self.partition(child).await?;
        let Some(index) = partition.search(target) else { return Ok(None) };
        let Some(section) = partition.section(index) else { return Ok(None) };
        let key = self.block_key(section.offset);
        let read = || self.read_around(&partition, index, section);
        let block = self.0.cache.get_or_read(key, partition.home(index), read).await?;
        match self.find(block.clone(), target) {
            Ok(found) => Ok(found),
            Err(_) => self.read_framed(block, target.key, at).await,
        }
    }

    /// Reads the value that [`Self::find`] lacks.
    #[compiled_once(?Send)]
    async fn read_framed(&self, block: Block, key: &[u8], at: u64) -> Result<Option<Found>> {
        let layout = BlockLayout::read(block.bytes()).unwrap_or_default();
        let (entry, _) = layout.search(block.bytes(), Target { key, sequence: at });
        let record = layout.record(block.bytes(), entry);
        let what = "a lookup lacks a value that is not framed";
        let reference = self.reference(&record).ok_or(Error::Internal { what })?;
        let (sequence, reader) =
            (layout.sequence(&record), ValueReader::new(self, ReadOptions::Scan));
        let value =
            FramedValue { reader, reference, block, entry }.read(&Demand::default()).await?;
        Ok(Some(Found { sequence, kind: EntryKind::Put, value: Value::whole(value) }))
    }

    /// The newest version of the target's key in the block that may hold it.
    #[inline]
    fn find(&self, block: Block, target: Target<'_>) -> CachedLookup<Option<Found>> {
        block.touch();
        let bytes = block.bytes();
        let Some(layout) = BlockLayout::read(bytes) else { return Ok(None) };
        let (index, same_key) = layout.search(bytes, target);
        if !same_key {
            return Ok(None);
        }
        let record = layout.record(bytes, index);
        let (sequence, kind) = (layout.sequence(&record), record.kind());
        if kind == EntryKind::Delete {
            return self.tombstone_or_framed(sequence, self.reference(&record)).map(Some);
        }
        let range = layout.value_range(bytes, index, &record);
        Ok(Some(Found { sequence, kind, value: Value::in_block(block, range.start, range.end) }))
    }

    #[inline(never)]
    fn tombstone_or_framed(
        &self,
        sequence: u64,
        reference: Option<Reference>,
    ) -> CachedLookup<Found> {
        let Some(Reference { section, .. }) = reference else {
            return Ok(Found { sequence, kind: EntryKind::Delete, value: Value::default() });
        };
        let value =
            self.0.cache.get(self.block_key(section.offset), None).ok_or(MissingBlock::VALUE)?;
        Ok(Found { sequence, kind: EntryKind::Put, value: Value::whole(value) })
    }

    /// Where a record's value is, if it is framed.
    #[inline]
    pub(super) fn reference(&self, record: &BlockRecord<'_>) -> Option<Reference> {
        Reference::of(record, self.0.version)
    }

    /// Whether the table has neither zstd nor framed values.
    pub(crate) fn is_plain(&self) -> bool {
        self.0.version < VERSION
    }

    /// An iterator over the point entries, not positioned yet.
    #[expect(
        clippy::iter_not_returning_iterator,
        reason = "its movements may wait, and go both ways"
    )]
    pub fn iter(&self, options: ReadOptions) -> TableIterator {
        TableIterator::new(self.cursor(options))
    }

    /// The same for a reader that asks for framed values when it needs them.
    pub(crate) fn cursor(&self, options: ReadOptions) -> TableCursor {
        TableCursor::new(self.clone(), options)
    }

    /// About how many bytes of the file lie between two keys: the difference of where the index
    /// says that they are.
    pub fn approximate_size(&self, start: &[u8], end: Option<&[u8]>) -> u64 {
        let from = self.approximate_offset(start);
        let to = end.map_or(self.0.properties.data_end, |end| self.approximate_offset(end));
        to.saturating_sub(from)
    }

    fn approximate_offset(&self, key: &[u8]) -> u64 {
        let target = Target { key, sequence: u64::MAX };
        let data_end = self.0.properties.data_end;
        let Some((top, child)) = self.0.top.as_ref().zip(self.child_of(target)) else {
            return data_end;
        };
        if let Some(partition) = self.cached_partition(child) {
            return partition
                .search(target)
                .and_then(|index| self.block_start(&partition, child, index))
                .unwrap_or(data_end);
        }
        // What is known of a partition that is not in memory is its part of all.
        data_end / top.len() as u64 * child as u64
    }

    /// Where a block begins with its framed values: at the end of the block before it.
    fn block_start(&self, partition: &Partition, child: usize, index: usize) -> Option<u64> {
        let before = match (index.checked_sub(1), child.checked_sub(1)) {
            (Some(index), _) => partition.section(index),
            (None, Some(child)) => self.cached_partition(child).and_then(|it| it.last_section()),
            (None, None) => return Some(HEADER_LEN as u64),
        };
        before.map(Section::end).or_else(|| Some(partition.section(index)?.offset))
    }

    /// The partition that may hold `target`. A lost table has one, which cannot be read.
    #[inline]
    pub(super) fn child_of(&self, target: Target<'_>) -> Option<usize> {
        match &self.0.top {
            Some(top) => top.search(target),
            None => self.is_lost().then_some(0),
        }
    }

    /// How many partitions the index has.
    pub(super) fn children(&self) -> usize {
        self.0.top.as_ref().map_or(usize::from(self.is_lost()), IndexNode::len)
    }

    fn is_lost(&self) -> bool {
        self.1.file.is_none()
    }

    /// The partition, if it is in memory.
    #[inline]
    pub(super) fn cached_partition(&self, child: usize) -> Option<Partition> {
        if let Some(partition) = self.0.resident.borrow().partition(child) {
            return Some(partition);
        }
        let top = self.0.top.as_ref()?;
        let block =
            self.0.cache.get(self.block_key(top.section(child)?.offset), Some(top.home(child)))?;
        let layout = BlockLayout::read(block.bytes())?;
        Some(Partition::Read(block, layout))
    }

    /// The partition, read when it is not in memory.
    pub(super) async fn partition(&self, child: usize) -> Result<Partition> {
        if let Some(partition) = self.cached_partition(child) {
            return Ok(partition);
        }
        let at = self.0.top.as_ref().and_then(|top| Some((top.section(child)?, top.home(child))));
        let Some((section, home)) = at else {
            return Err(self.corrupt(0, "the table could not be opened"));
        };
        let read = || async { self.read_partition(section).await.map(|(block, _)| block) };
        let block =
            self.0.cache.get_or_read(self.block_key(section.offset), Some(home), read).await?;
        let layout = BlockLayout::read(block.bytes()).unwrap_or_default();
        Ok(Partition::Read(block, layout))
    }

    /// The frames of a partition's data blocks, if the index is decoded.
    pub(super) fn frames(&self, child: usize) -> Option<Rc<Frames>> {
        self.0.resident.borrow().node(child).map(|node| node.home(0).frames.clone())
    }

    pub(crate) fn cache(&self) -> &BlockCache {
        &self.0.cache
    }

    /// See [`BlockCache::reserve_ahead`].
    pub(super) fn reserve_ahead(&self, bytes: usize) -> Option<Reservation> {
        self.0.cache.reserve_ahead(bytes)
    }

    pub(super) fn block_key(&self, offset: u64) -> BlockKey {
        BlockKey { table: self.0.cache_id, offset }
    }

    pub(super) async fn read_block(&self, section: Section) -> Result<Block> {
        let frame = self.read(section).await?;
        self.unseal_block(&frame, section.offset)
    }

    /// A data block from its frame.
    pub(super) fn unseal_block(&self, frame: &[u8], offset: u64) -> Result<Block> {
        let part = self.unseal(frame, offset)?;
        BlockLayout::of(&part).map_err(|what| self.corrupt(offset, what))?;
        Ok(Block::new(pinion_runtime::shared_copy(&part)))
    }

    #[compiled_once(?Send)]
    async fn read_partition(&self, section: Section) -> Result<(Block, BlockLayout)> {
        let frame = self.read(section).await?;
        let part = self.unseal(&frame, section.offset)?;
        let within = self.0.data();
        let layout =
            index::check(&part, &within).map_err(|what| self.corrupt(section.offset, what))?;
        Ok((Block::new(part.into()), layout))
    }

    /// Bytes of the file.
    pub(super) fn read(&self, section: Section) -> impl Future<Output = Result<ReadBuffer>> {
        self.read_for(section, ReadPurpose::Call)
    }

    /// The same. Only the reads that a call may wait for are timed.
    pub(super) async fn read_for(
        &self,
        section: Section,
        purpose: ReadPurpose,
    ) -> Result<ReadBuffer> {
        balance::start_if_due(&self.0.cache);
        let file = self.1.file.as_ref();
        let file = file.ok_or_else(|| self.corrupt(0, "the table could not be opened"))?;
        let cache = &self.0.cache;
        let read = if purpose != ReadPurpose::Background && cache.read_window.announce_read() {
            self.read_in_turn(file, section, purpose).await
        } else {
            let begun = if purpose == ReadPurpose::Call { cache.read_timer.begin() } else { None };
            let read = open::read(file, &self.1.path, section).await;
            cache.read_timer.end(begun);
            read
        };
        read.inspect_err(|error| {
            if error.damage().is_some() {
                self.set_damaged();
            }
        })
    }

    #[compiled_once(?Send)]
    async fn read_in_turn(
        &self,
        file: &File,
        section: Section,
        purpose: ReadPurpose,
    ) -> Result<ReadBuffer> {
        let file = file.clone();
        let path = self.1.path.clone();
        let cache = self.0.cache.clone();
        let read = async move {
            let begun = if purpose == ReadPurpose::Call { cache.read_timer.begin() } else { None };
            let read = open::read(&file, &path, section).await;
            cache.read_timer.end(begun);
            read
        };
        self.0.cache.read_window.run(read).await
    }

    /// The content of a frame, if it is not damaged.
    fn unseal<'a>(&self, frame: &'a [u8], offset: u64) -> Result<Cow<'a, [u8]>> {
        unseal(frame, self.0.salt, offset, &self.1.path).inspect_err(|_| self.set_damaged())
    }

    fn corrupt(&self, offset: u64, what: &'static str) -> Error {
        self.set_damaged();
        Error::Corrupt { file: self.1.path.clone(), offset, what }
    }

    pub(crate) fn set_damaged(&self) {
        if !self.1.is_damaged.replace(true) {
            self.0.cache.note_damage();
        }
    }
}

//! Writing a table, front to back, in one pass.
//!
//! Entries are pushed without waiting; whole chunks of the file go to the device while the next
//! ones are filled. Memory: two chunks in flight and one being filled, 8 bytes for each key until
//! the filter is made, and the index, which is about one part in a hundred of the data.

mod garbage;
mod output;
mod values;

use self::garbage::Garbage;
use self::output::FrameWriter;
use self::values::Values;
use super::block::{BlockBuilder, BlockShape};
use super::codec::{Compressor, Stored, ZstdUse};
use super::filter::Filter;
use super::footer::{FOOTER_LEN, Footer, HEADER_LEN, Properties, Section};
use super::frame::{Compression, Salt, TRAILER_LEN};
use super::index::{encode_pointer, separate};
use super::{
    EntryKind, EntryRef, KEY_LEN_MAX, RangeTombstone, SEQUENCE_MAX, TableMeta, VALUE_LEN_MAX,
    Warming, hash_key, tombstones,
};
use crate::error::Result;
use crate::formats::Formats;
use pinion_runtime::fs::ALIGNMENT;
use pinion_runtime::{should_yield, yield_now};
use std::cmp::Ordering;
use std::path::Path;
use std::rc::Rc;

/// An index partition ends at so many bytes.
const PARTITION_LEN: usize = 8 << 10;
/// A block is full when less than one part in so many of it is unused; so much may be left unused
/// to end at a page.
pub(super) const WASTE_SHARE: usize = 8;
/// Keys that go into the filter between two looks at the clock.
const KEYS_PER_LOOK: usize = 1024;

/// How a table is written.
#[derive(Clone, Copy, Debug)]
pub struct TableOptions {
    /// Length in bytes that data blocks are filled to. Default 4096. Multiples of 4096 make
    /// uncompressed blocks keep to the file's pages, so that a lookup reads no more than it needs.
    /// Smaller: more index; larger: more bytes read for a lookup, fewer for a scan. RocksDB:
    /// `block_size`, 4096 (16384 advised).
    pub block_size_bytes: usize,
    /// How data blocks are compressed. Default none. RocksDB: `compression`.
    pub compression: Compression,
    /// Bits of the filter for each key. Default 10: one absent key in a hundred costs a block. Each
    /// bit less doubles that in about one and a half steps; 0 makes no filter. RocksDB:
    /// `NewBloomFilterPolicy(10)`.
    pub filter_bits_per_key: usize,
}

impl Default for TableOptions {
    fn default() -> Self {
        Self {
            block_size_bytes: ALIGNMENT,
            compression: Compression::None,
            filter_bits_per_key: 10,
        }
    }
}

/// How a tree's table uses the formats of version 3.
#[derive(Clone)]
pub(crate) struct Encoding {
    pub(crate) formats: Rc<Formats>,
    pub(crate) zstd: ZstdUse,
    /// The compression of the last level. Framed values get it at once, and keep it from then on.
    pub(crate) value_compression: Compression,
    /// The usual length of the tree's tables.
    pub(crate) table_bytes: u64,
}

/// Writes one table.
pub struct TableWriter {
    options: TableOptions,
    output: FrameWriter,
    block: BlockBuilder,
    /// The length that the block is filled to.
    limit: usize,
    frame: Vec<u8>,
    compressor: Compressor,
    values: Values,
    index: IndexBuilder,
    hashes: Vec<u64>,
    tombstones: Vec<RangeTombstone>,
    meta: TableMeta,
    garbage: Garbage,
    warming: Option<Rc<Warming>>,
}

impl TableWriter {
    /// Begins a table in a new file.
    ///
    /// # Errors
    /// When the file exists or cannot be made.
    pub async fn create(path: impl AsRef<Path>, options: TableOptions) -> Result<Self> {
        let [a, b, c, d, ..] = pinion_runtime::random_u64().to_le_bytes();
        let salt = Salt(u32::from_le_bytes([a, b, c, d]));
        let output = FrameWriter::create(path.as_ref(), salt).await?;
        let mut writer = Self {
            options,
            output,
            block: BlockBuilder::default(),
            limit: 0,
            frame: Vec::new(),
            compressor: Compressor::new(options.compression, None),
            values: Values::default(),
            index: IndexBuilder::default(),
            hashes: Vec::new(),
            tombstones: Vec::new(),
            meta: TableMeta { smallest_sequence: u64::MAX, ..TableMeta::default() },
            garbage: Garbage::default(),
            warming: None,
        };
        writer.begin_block();
        Ok(writer)
    }

    /// Lets a new table use the formats of version 3, as far as they are allowed.
    pub(crate) fn with_encoding(self, encoding: &Encoding) -> Self {
        let compressor =
            Compressor::of_blocks(self.options.compression, &encoding.formats, encoding.zstd);
        Self { compressor, values: Values::new(encoding), ..self }
    }

    /// Offers the blocks and framed values of a new table to the cache.
    pub(crate) fn with_warming(self, warming: Option<Rc<Warming>>) -> Self {
        Self { warming, ..self }
    }

    /// Adds the next entry. Waits only when chunks are full and the device is behind.
    ///
    /// # Panics
    /// When the entry does not stand behind the one before it, or is longer than a table takes.
    pub async fn add(&mut self, entry: EntryRef<'_>) -> Result<()> {
        if self.push(entry) { self.drain().await } else { Ok(()) }
    }

    /// Adds the next entry without waiting; `true` asks for [`drain`](Self::drain) before the next
    /// one.
    ///
    /// # Panics
    /// As [`add`](Self::add).
    pub fn push(&mut self, entry: EntryRef<'_>) -> bool {
        let shape = self.make_space(&entry, entry.value.len());
        self.block.push(&entry, shape);
        self.count(&entry, entry.value.len());
        self.output.is_behind()
    }

    /// Checks the next entry, and begins a block if it needs one. Returns that block's next shape.
    #[expect(clippy::inline_always, reason = "a call for each small entry would copy the shape")]
    #[inline(always)]
    fn make_space(&mut self, entry: &EntryRef<'_>, value_len: usize) -> BlockShape {
        assert!(
            entry.key.len() <= KEY_LEN_MAX,
            "a key of {} bytes is too long for a table",
            entry.key.len()
        );
        assert!(value_len <= VALUE_LEN_MAX, "a value of {value_len} bytes is too long for a table");
        assert!(
            entry.sequence <= SEQUENCE_MAX,
            "sequence {} is too high for a table",
            entry.sequence
        );
        let same_key = !self.block.is_empty() && self.check_order(entry);
        let mut shape = self.block.shape_with(entry);
        if !self.block.is_empty() && shape.is_none_or(|shape| self.is_too_long(shape.byte_len())) {
            self.close_block(Some(entry));
            shape = self.block.shape_with(entry);
        }
        if !same_key {
            self.hashes.push(hash_key(entry.key));
        }
        shape.expect("an empty block takes any entry")
    }

    /// Notes that the entry that was added last becomes garbage, and from which watermark on.
    pub(crate) fn note_garbage(&mut self, from: u64) {
        self.garbage.set_last(from);
    }

    /// Sends full chunks to the device; waits while too many are on their way.
    pub async fn drain(&mut self) -> Result<()> {
        self.output.drain().await?;
        if should_yield() {
            yield_now().await;
        }
        Ok(())
    }

    /// Adds a range tombstone, in any order.
    ///
    /// # Panics
    /// When the range is empty or its keys are too long.
    pub(crate) fn add_range_tombstone(&mut self, tombstone: RangeTombstone) {
        assert!(tombstone.start < tombstone.end, "a range tombstone deletes something");
        assert!(
            tombstone.end.len().max(tombstone.start.len()) <= KEY_LEN_MAX,
            "a range's keys fit in a table"
        );
        self.tombstones.push(tombstone);
    }

    /// About how long the file would be if it were finished now.
    pub(crate) fn estimated_len(&self) -> u64 {
        let filter = self.hashes.len() * self.options.filter_bits_per_key / 8;
        self.output.position() + (self.block.byte_len() + self.index.byte_len() + filter) as u64
    }

    /// Point entries added so far.
    pub fn entries(&self) -> u64 {
        self.meta.entries
    }

    /// Writes what is left, makes the file durable, and says what is in it. The file's name is
    /// durable once its directory is synced.
    ///
    /// # Panics
    /// When nothing was added.
    pub async fn finish(mut self) -> Result<TableMeta> {
        assert!(
            self.meta.entries > 0 || !self.tombstones.is_empty(),
            "a table has an entry or a range tombstone"
        );
        if !self.block.is_empty() {
            self.close_block(None);
        }
        let data_end = self.output.position();
        self.drain().await?;
        let (partitions, top) = self.write_index().await?;
        let filter = self.write_filter().await?;
        self.cover_tombstones();
        let mut ranges = std::mem::take(&mut self.tombstones);
        let part = tombstones::encode(&mut ranges);
        let tombstones = self.write_part(&part);
        let meta = std::mem::take(&mut self.meta);
        let properties = Properties { meta, data_end, partitions, top, filter, tombstones };
        let section = self.write_part(&properties.encode()?);
        let file_len = self.output.position() + FOOTER_LEN as u64;
        let garbage_from = self.garbage.due_from();
        let footer = Footer {
            version: self.output.version,
            salt: self.output.salt,
            file_len,
            properties: section,
            garbage_from,
        };
        self.output.append(&footer.encode());
        self.output.finish().await?;
        Ok(TableMeta { file_len, ..properties.meta })
    }

    /// Whether the entry has the key of the one before it, after which it must stand.
    fn check_order(&self, entry: &EntryRef<'_>) -> bool {
        let order = self.block.last_key().cmp(entry.key);
        let ordered = order == Ordering::Less
            || (order == Ordering::Equal && self.block.last_sequence() > entry.sequence);
        assert!(ordered, "entries come by key ascending, then by sequence descending");
        order == Ordering::Equal
    }

    #[inline]
    fn count(&mut self, entry: &EntryRef<'_>, value_len: usize) {
        self.garbage.count(entry.key.len() + value_len);
        let meta = &mut self.meta;
        if meta.entries == 0 {
            meta.smallest = entry.key.to_vec();
        }
        meta.entries += 1;
        meta.tombstones += u64::from(entry.kind == EntryKind::Delete);
        meta.smallest_sequence = meta.smallest_sequence.min(entry.sequence);
        meta.largest_sequence = meta.largest_sequence.max(entry.sequence);
        meta.raw_key_bytes += entry.key.len() as u64;
        meta.raw_value_bytes += value_len as u64;
    }

    /// Whether uncompressed blocks end at the file's pages, where that wastes little.
    fn keeps_to_pages(&self) -> bool {
        (self.options.compression == Compression::None || self.compressor.has_given_up())
            && self.options.block_size_bytes.is_multiple_of(ALIGNMENT)
    }

    /// Decides how long the next block gets: up to a page's end, if one is near its usual end.
    fn begin_block(&mut self) {
        let size = self.options.block_size_bytes;
        self.limit = self.compressor.block_len(size);
        self.values.begin_block();
        if self.keeps_to_pages() {
            let start = to_usize(self.output.position() % ALIGNMENT as u64);
            let to_page = (start + size / 4 * 3).next_multiple_of(ALIGNMENT) - start;
            self.limit = to_page.min(size + size / WASTE_SHARE);
        }
    }

    /// Whether a block of that length is too long. A block that is far from full takes one more
    /// entry across the page's end. It does not fill the next page: each get would read all of it.
    fn is_too_long(&self, byte_len: usize) -> bool {
        let is_full = self.block.byte_len() + TRAILER_LEN >= self.limit - self.limit / WASTE_SHARE;
        let may_grow = self.keeps_to_pages() && !is_full;
        byte_len + TRAILER_LEN > self.limit + if may_grow { self.limit / 2 } else { 0 }
    }

    /// Writes the block that is being filled; `next` is the entry that goes into the next one.
    fn close_block(&mut self, next: Option<&EntryRef<'_>>) {
        let last_key = self.block.last_key();
        let separator = match next {
            Some(next) if next.key == last_key => {
                self.index.separator.clear();
                self.index.separator.extend_from_slice(last_key);
                self.block.last_sequence()
            }
            Some(next) => {
                separate(last_key, next.key, &mut self.index.separator);
                0
            }
            None => {
                self.meta.largest = last_key.to_vec();
                self.index.separator.clear();
                self.index.separator.extend_from_slice(last_key);
                0
            }
        };
        let heat = self.warming.as_ref().map(|warming| warming.next_heat(last_key));
        self.frame.clear();
        self.block.finish(&mut self.frame);
        let section = self.output.append_frame(self.compressor.compress(&self.frame));
        self.index.add(separator, section);
        if let Some((warming, heat)) = self.warming.as_ref().zip(heat) {
            warming.add_block(section, &self.frame, heat);
        }
        if self.keeps_to_pages() {
            let padding = to_usize(
                self.output.position().next_multiple_of(ALIGNMENT as u64) - self.output.position(),
            );
            if padding <= section.len as usize / WASTE_SHARE {
                self.output.pad(padding);
            }
        }
        self.begin_block();
    }

    /// Writes a part; one without bytes gets no frame.
    fn write_part(&mut self, part: &[u8]) -> Section {
        if part.is_empty() {
            return Section::default();
        }
        self.output.append_frame(Stored::plain(part))
    }

    async fn write_index(&mut self) -> Result<(Section, Section)> {
        self.index.end_partition();
        let mut top = IndexBuilder::default();
        let offset = self.output.position();
        for PendingPartition { last_key, last_sequence, block } in
            std::mem::take(&mut self.index.partitions)
        {
            let section = self.write_part(&block);
            top.separator = last_key;
            top.add_to_node(last_sequence, section);
            self.drain().await?;
        }
        let len =
            u32::try_from(self.output.position() - offset).expect("an index is shorter than 4 GiB");
        let mut part = Vec::new();
        if !top.node.is_empty() {
            top.node.finish(&mut part);
        }
        Ok((Section { offset, len }, self.write_part(&part)))
    }

    async fn write_filter(&mut self) -> Result<Section> {
        let bits = self.options.filter_bits_per_key;
        let hashes = std::mem::take(&mut self.hashes);
        if bits == 0 || hashes.is_empty() {
            return Ok(Section::default());
        }
        let mut filter = Filter::with_capacity(hashes.len(), bits);
        for some in hashes.chunks(KEYS_PER_LOOK) {
            for &hash in some {
                filter.insert(hash);
            }
            if should_yield() {
                yield_now().await;
            }
        }
        let mut part = Vec::with_capacity(filter.byte_len());
        filter.encode(&mut part);
        let section = self.write_part(&part);
        drop(part);
        self.drain().await?;
        Ok(section)
    }

    /// Widens the table's range of keys and sequences to its range tombstones.
    fn cover_tombstones(&mut self) {
        let meta = &mut self.meta;
        meta.range_tombstones = self.tombstones.len() as u64;
        for (index, tombstone) in self.tombstones.iter().enumerate() {
            let first = meta.entries == 0 && index == 0;
            if first || tombstone.start < meta.smallest {
                meta.smallest.clone_from(&tombstone.start);
            }
            if first || tombstone.end > meta.largest {
                meta.largest.clone_from(&tombstone.end);
            }
            meta.smallest_sequence = meta.smallest_sequence.min(tombstone.sequence);
            meta.largest_sequence = meta.largest_sequence.max(tombstone.sequence);
        }
    }
}

/// A finished partition that waits to be written.
struct PendingPartition {
    last_key: Vec<u8>,
    last_sequence: u64,
    block: Vec<u8>,
}

/// Collects the index while the data is written.
#[derive(Default)]
struct IndexBuilder {
    node: BlockBuilder,
    separator: Vec<u8>,
    partitions: Vec<PendingPartition>,
    partition_bytes: usize,
}

impl IndexBuilder {
    /// Adds a pointer under the separator that was set.
    fn add(&mut self, sequence: u64, section: Section) {
        self.add_to_node(sequence, section);
        if self.node.byte_len() >= PARTITION_LEN {
            self.end_partition();
        }
    }

    fn add_to_node(&mut self, sequence: u64, section: Section) {
        let value = encode_pointer(section);
        let entry =
            EntryRef { key: &self.separator, sequence, kind: EntryKind::Put, value: &value };
        let shape = self.node.shape_with(&entry).expect("an index node takes 65535 pointers");
        self.node.push(&entry, shape);
    }

    fn end_partition(&mut self) {
        if self.node.is_empty() {
            return;
        }
        let (last_key, last_sequence) = (self.node.last_key().to_vec(), self.node.last_sequence());
        let mut block = Vec::new();
        self.node.finish(&mut block);
        self.partition_bytes += block.len() + TRAILER_LEN;
        self.partitions.push(PendingPartition { last_key, last_sequence, block });
    }

    fn byte_len(&self) -> usize {
        self.partition_bytes + self.node.byte_len()
    }
}

fn to_usize(number: u64) -> usize {
    usize::try_from(number).expect("it is less than a page")
}

/// The header stands before the first block.
const _: () = assert!(HEADER_LEN < ALIGNMENT);

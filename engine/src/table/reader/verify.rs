//! A table read whole, and every part of it checked.
//!
//! The check uses only the file, and neither the cache nor what an open table keeps in memory.
//! Every byte is under a checksum, is repeated in the footer, or is padding and must be zero.
#![deny(clippy::indexing_slicing, clippy::expect_used)]

use super::Table;
use super::open::read;
use crate::error::{Error, Result};
use crate::table::block::BlockLayout;
use crate::table::footer::{FOOTER_LEN, Footer, HEADER_LEN, Properties, Section, header};
use crate::table::frame::{FRAME_LEN_MAX, unseal};
use crate::table::framed::{Pieces, READ_LEN_MAX, Reference};
use crate::table::iterator::ReadaheadWindow;
use crate::table::{KEY_LEN_MAX, RangeTombstone, TableMeta, index, tombstones};
use pinion_runtime::fs::{File, ReadBuffer};
use pinion_runtime::{compiled_once, should_yield, yield_now};
use std::collections::VecDeque;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

/// The shortest pause of a check that is spread over time.
const PAUSE_MIN: Duration = Duration::from_millis(2);
/// Bytes of data blocks that are read at once: block by block, the disk's latency would be most of
/// the time.
const PIECE_LEN: u64 = 256 << 10;

/// What a table holds, by a read of all of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    /// Data blocks.
    pub blocks: u64,
    /// Point entries.
    pub entries: u64,
}

/// The entry before, which the next must follow.
#[derive(Default)]
struct OrderCheck {
    last: Vec<u8>,
    last_sequence: u64,
    key: Vec<u8>,
}

impl Table {
    /// Reads the whole file and checks every checksum, every block's structure, the order of all
    /// entries and their number.
    ///
    /// # Errors
    /// The first damage that is found.
    pub async fn verify(&self) -> Result<Verified> {
        self.verify_over(Duration::ZERO).await
    }

    /// The same, with the reads spread evenly over `time`.
    #[compiled_once(?Send)]
    pub(crate) async fn verify_over(&self, time: Duration) -> Result<Verified> {
        let file = self.1.file.as_ref();
        let file = file.ok_or_else(|| self.corrupt(0, "the table could not be opened"))?;
        let (begun, file_len) = (pinion_runtime::now(), u128::from(self.meta().file_len.max(1)));
        let checked = async {
            let mut check = FileCheck::begin(file, self.path(), self.meta()).await?;
            if (check.footer.version, check.footer.salt.0) != (self.0.version, self.0.salt.0) {
                return Err(self.corrupt(0, "the file is another table than the expected one"));
            }
            while check.next_piece().await? {
                let due = time.as_nanos() * u128::from(check.read_bytes()) / file_len;
                let early = Duration::from_nanos_u128(due).saturating_sub(begun.elapsed());
                if early >= PAUSE_MIN {
                    pinion_runtime::sleep(early).await;
                }
            }
            Ok(check.verified)
        };
        checked.await.inspect_err(|error| {
            if error.damage().is_some() {
                self.set_damaged();
            }
        })
    }
}

impl Table {
    /// Whether `file` is this table, and every byte of it is right.
    pub(super) async fn is_in(&self, file: &File) -> Result<bool> {
        let mut check = FileCheck::begin(file, self.path(), self.meta()).await?;
        let is_same =
            (check.footer.version, check.footer.salt.0) == (self.0.version, self.0.salt.0);
        while is_same && check.next_piece().await? {}
        Ok(is_same)
    }
}

/// The check of a table's file, a piece at a time.
pub(crate) struct FileCheck<'a> {
    source: CountedFile<'a>,
    footer: Footer,
    properties: Properties,
    /// The partitions of the index that are left, and the blocks of the present one.
    partitions: std::vec::IntoIter<Section>,
    blocks: Vec<Section>,
    /// The framed values of the last block that are left.
    values: VecDeque<Pieces>,
    /// The other data before this offset is checked.
    position: u64,
    order: OrderCheck,
    verified: Verified,
}

impl<'a> FileCheck<'a> {
    /// Checks all but the data and the partitions of the index.
    #[compiled_once(?Send)]
    pub(crate) async fn begin(file: &'a File, path: &'a Path, meta: &TableMeta) -> Result<Self> {
        let mut source = CountedFile { file, path, read_bytes: 0 };
        let file_len = file.len().await.map_err(|error| Error::io(path, error))?;
        let last = source.read(file_len.saturating_sub(FOOTER_LEN as u64), FOOTER_LEN as u64).await;
        let footer = Footer::decode(&last?, file_len, path)?;
        let corrupt = |what| Error::corrupt(path, 0, what);
        if *source.read(0, HEADER_LEN as u64).await? != header(footer.version, footer.salt) {
            return Err(corrupt("the file does not begin as it ends"));
        }
        let mut properties = Properties::decode(&source.part(&footer, footer.properties).await?)
            .ok_or_else(|| corrupt("the table's properties are not valid"))?;
        properties.meta.file_len = file_len;
        if properties.meta != *meta {
            return Err(corrupt("the file is another table than the expected one"));
        }
        if properties.filter.len > 0 {
            source.part(&footer, properties.filter).await?;
        }
        if properties.tombstones.len > 0 {
            let ranges = tombstones::decode(&source.part(&footer, properties.tombstones).await?);
            let is_spanned = |tombstone: &RangeTombstone| {
                meta.spans(&tombstone.start, tombstone.sequence) && tombstone.end <= meta.largest
            };
            if !ranges.is_some_and(|ranges| ranges.iter().all(is_spanned)) {
                let what = "a range tombstone is outside of what the table says that it holds";
                return Err(corrupt(what));
            }
        }
        let within = properties.partitions.offset..properties.partitions.end();
        let partitions = source.pointers(&footer, properties.top, &within).await?.into_iter();
        let (position, (blocks, values, order, verified)) = (HEADER_LEN as u64, Default::default());
        Ok(Self {
            source,
            footer,
            properties,
            partitions,
            blocks,
            values,
            position,
            order,
            verified,
        })
    }

    /// Bytes that were read so far.
    pub(crate) fn read_bytes(&self) -> u64 {
        self.source.read_bytes
    }

    /// Checks the next data blocks or framed values. Returns false when the whole file is checked.
    #[compiled_once(?Send)]
    pub(crate) async fn next_piece(&mut self) -> Result<bool> {
        if let Some(next) = self.values.front().and_then(|it| it.lacks(&ReadaheadWindow::default()))
        {
            let end = self.position.min(next.offset + READ_LEN_MAX);
            let window = self.source.window(Section::between(next.offset, end)).await?;
            self.check_value_piece(&window)?;
            return self.check_values(&window).await.map(|()| true);
        }
        let start = self.position;
        while self.blocks.is_empty() {
            let Some(partition) = self.partitions.next() else {
                return self.finish().await.map(|()| false);
            };
            let within = start..self.properties.data_end;
            self.blocks = self.source.pointers(&self.footer, partition, &within).await?;
        }
        let count = self.blocks.partition_point(|block| block.end() - start <= PIECE_LEN);
        let blocks: Vec<_> = self.blocks.drain(..count.max(1)).collect();
        let last = blocks.last().copied().unwrap_or_default();
        // A block with many bytes of framed values is read before them.
        let is_far = last.offset - start > PIECE_LEN;
        let piece = if is_far { last } else { Section::between(start, last.end()) };
        let window = self.source.window(piece).await?;
        for block in blocks {
            let first = self.check_block(window.get(block).unwrap_or_default(), block.offset)?;
            self.check_padding(&window, first).await?;
            self.position = block.end();
            self.check_values(&window).await?;
        }
        Ok(true)
    }

    /// Checks the framed values as far as the window has them.
    async fn check_values(&mut self, window: &ReadaheadWindow) -> Result<()> {
        loop {
            if should_yield() {
                yield_now().await;
            }
            if self.values.front().is_none_or(|pieces| pieces.lacks(window).is_some()) {
                return Ok(());
            }
            self.check_value_piece(window)?;
        }
    }

    fn check_value_piece(&mut self, window: &ReadaheadWindow) -> Result<()> {
        let Some(pieces) = self.values.front_mut() else { return Ok(()) };
        let piece = pieces.take(window, self.footer.salt, self.source.path)?;
        piece.stored.open().map_err(|what| Error::corrupt(self.source.path, piece.offset, what))?;
        if pieces.is_empty() {
            self.values.pop_front();
        }
        Ok(())
    }

    async fn finish(&mut self) -> Result<()> {
        if self.verified.entries != self.properties.meta.entries {
            let what = "the file does not hold as many entries as it says";
            return Err(Error::corrupt(self.source.path, 0, what));
        }
        self.check_padding(&ReadaheadWindow::default(), self.properties.partitions.offset).await
    }

    /// Checks the bytes up to `end`, and reads them if the window lacks them.
    async fn check_padding(&mut self, window: &ReadaheadWindow, end: u64) -> Result<()> {
        let section = Section::between(self.position, end.max(self.position));
        let are_zeros = |padding: &[u8]| padding.iter().all(|byte| *byte == 0);
        let is_sound = match window.get(section) {
            Some(padding) => are_zeros(padding),
            None if section.len == 0 => true,
            None => are_zeros(&self.source.read(section.offset, section.len.into()).await?),
        };
        match is_sound {
            true => Ok(()),
            false => Err(Error::corrupt(self.source.path, self.position, "padding is not zero")),
        }
    }

    /// Checks a block and notes its framed values. Returns where they begin, or else the block.
    fn check_block(&mut self, frame: &[u8], offset: u64) -> Result<u64> {
        let Self { source, footer, properties, values, position, order, verified, .. } = self;
        let corrupt = |what| Error::corrupt(source.path, offset, what);
        let bytes = &*unseal(frame, footer.salt, offset, source.path)?;
        let layout = BlockLayout::of(bytes).map_err(corrupt)?;
        let (mut framed, apart) = (None, "values and their block do not follow each other");
        for index in 0..layout.len() {
            let record = layout.record(bytes, index);
            let sequence = layout.sequence(&record);
            layout.key_into(bytes, index, &record, false, &mut order.key);
            if order.key.len() > KEY_LEN_MAX || !properties.meta.spans(&order.key, sequence) {
                return Err(corrupt("an entry is outside of what the table says that it holds"));
            }
            let is_first = verified.entries == 0;
            let ordering =
                order.last.cmp(&order.key).then_with(|| sequence.cmp(&order.last_sequence));
            if !is_first && !ordering.is_lt() {
                return Err(corrupt("entries are out of order"));
            }
            std::mem::swap(&mut order.last, &mut order.key);
            order.last_sequence = sequence;
            verified.entries += 1;
            if let Some(reference @ Reference { section, .. }) =
                Reference::of(&record, footer.version)
            {
                values.push_back(Pieces::new(reference, &(*position..offset)).map_err(corrupt)?);
                let framed = framed.get_or_insert(section.offset..section.offset);
                if std::mem::replace(&mut framed.end, section.end()) != section.offset {
                    return Err(corrupt(apart));
                }
            }
        }
        verified.blocks += 1;
        let framed = framed.unwrap_or(offset..offset);
        if framed.end == offset { Ok(framed.start) } else { Err(corrupt(apart)) }
    }
}

/// A file whose reads are counted.
struct CountedFile<'a> {
    file: &'a File,
    path: &'a Path,
    read_bytes: u64,
}

impl CountedFile<'_> {
    async fn read(&mut self, offset: u64, len: u64) -> Result<ReadBuffer> {
        let what = "a part of the table has a length that cannot be";
        let can_be = (1..=FRAME_LEN_MAX as u64 + PIECE_LEN).contains(&len);
        let len = u32::try_from(len).ok().filter(|_| can_be);
        let len = len.ok_or_else(|| Error::corrupt(self.path, offset, what))?;
        self.read_bytes += u64::from(len);
        read(self.file, self.path, Section { offset, len }).await
    }

    async fn window(&mut self, section: Section) -> Result<ReadaheadWindow> {
        Ok(ReadaheadWindow::new(
            section.offset,
            self.read(section.offset, section.len.into()).await?,
        ))
    }

    /// The content of a frame.
    async fn part(&mut self, footer: &Footer, section: Section) -> Result<Vec<u8>> {
        let frame = self.read(section.offset, section.len.into()).await?;
        Ok(unseal(&frame, footer.salt, section.offset, self.path)?.into_owned())
    }

    /// The pointers of a node of the index. They ascend, and lie in `within`.
    async fn pointers(
        &mut self,
        footer: &Footer,
        node: Section,
        within: &Range<u64>,
    ) -> Result<Vec<Section>> {
        if node.len == 0 {
            return Ok(Vec::new());
        }
        let part = self.part(footer, node).await?;
        let layout = index::check(&part, within)
            .map_err(|what| Error::corrupt(self.path, node.offset, what))?;
        Ok((0..layout.len()).filter_map(|at| index::pointer(&part, &layout, at)).collect())
    }
}

//! Opening a table: what is read and checked before the first lookup.
#![deny(clippy::indexing_slicing, clippy::expect_used)]

use super::balance::{self, Sizes};
use super::{Inner, Table, TableLink};
use crate::cache::{BlockCache, Purpose};
use crate::error::{Error, Result, is_unreadable};
use crate::table::footer::{FOOTER_LEN, Footer, HEADER_LEN, Properties, Section};
use crate::table::frame::{FRAME_LEN_MAX, Salt, TRAILER_LEN, unseal};
use crate::table::index::IndexNode;
use crate::table::{Block, RangeTombstone, TableId, TableMeta, tombstones};
use pinion_runtime::fs::{File, OpenOptions, ReadBuffer};
use pinion_runtime::{compiled_once, should_yield, yield_now};
use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::ops::{Deref, Range};
use std::path::Path;
use std::rc::Rc;

/// Bytes at the file's end that are read at once: in most tables, all that an opening needs but the
/// filter.
const TAIL_LEN: u64 = 32 << 10;
/// About the bytes that an open table takes beside its parts: its file and path, and its records in
/// the tree and the manifest. These also hold so many copies of its first and last key.
const TABLE_BYTES: usize = 1280;
const KEY_COPIES: usize = 4;
/// Bytes of partitions that are read at once.
const SPAN_MAX: usize = 256 << 10;

/// A file from which the parts of a table are loaded.
pub(super) struct OpeningFile<'a> {
    path: &'a Path,
    file: &'a File,
    salt: Salt,
    /// The end of the file after its offset, if it was read already.
    tail: Option<(u64, ReadBuffer)>,
}

/// Bytes of a file.
pub(super) enum FileBytes<'a> {
    InTail(&'a [u8]),
    Read(ReadBuffer),
}

impl Deref for FileBytes<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::InTail(bytes) => bytes,
            Self::Read(bytes) => bytes,
        }
    }
}

/// `cache_id` becomes the table's number in the cache, unless another link to it is open.
#[compiled_once(?Send)]
pub(super) async fn open(
    path: &Path,
    id: TableId,
    cache: &Rc<BlockCache>,
    cache_id: u64,
) -> Result<Table> {
    let file = OpenOptions::read().open(path).await.map_err(|source| Error::io(path, source))?;
    let (source, footer) = read_footer(path, &file).await?;
    let properties = source.properties(&footer).await?;
    let inner = match cache.tables().find(footer.salt, &properties) {
        Some(inner) => inner,
        None => read_parts(&source, &footer, properties, cache, cache_id).await?,
    };
    let (path, is_damaged) = (path.to_owned(), Cell::new(false));
    let link = Rc::new(TableLink { id, path, file: Some(file), is_damaged });
    inner.links.borrow_mut().retain(|link| link.strong_count() > 0);
    inner.links.borrow_mut().push(Rc::downgrade(&link));
    balance::start_if_due(cache);
    Ok(Table(inner, link))
}

#[compiled_once(?Send)]
pub(super) async fn read_meta(path: &Path) -> Result<TableMeta> {
    let file = OpenOptions::read().open(path).await.map_err(|source| Error::io(path, source))?;
    let (source, footer) = read_footer(path, &file).await?;
    Ok(source.properties(&footer).await?.meta)
}

async fn read_parts(
    source: &OpeningFile<'_>,
    footer: &Footer,
    properties: Properties,
    cache: &Rc<BlockCache>,
    cache_id: u64,
) -> Result<Rc<Inner>> {
    let tombstones = source.tombstones(properties.tombstones).await?;
    let partitions_end =
        properties.partitions.offset.saturating_add(u64::from(properties.partitions.len));
    let top = source.node(properties.top, &(properties.partitions.offset..partitions_end)).await?;
    let consistent = top.is_some() == (properties.meta.entries > 0)
        && tombstones.len() as u64 == properties.meta.range_tombstones
        && properties.data_end <= properties.partitions.offset;
    if !consistent {
        return Err(
            source.corrupt(footer.properties.offset, "the table's properties contradict its parts")
        );
    }
    let inner = Inner::new(Some(footer), properties, top, tombstones, cache, cache_id);
    inner.load(source, balance::opening_shape(cache, inner.sizes.get())).await?;
    // Another link to the file may have been opened meanwhile.
    let inner = cache.tables().find(inner.salt, &inner.properties).unwrap_or(inner);
    cache.tables().add(&inner);
    Ok(inner)
}

impl Inner {
    fn new(
        footer: Option<&Footer>,
        properties: Properties,
        top: Option<IndexNode>,
        tombstones: Vec<RangeTombstone>,
        cache: &Rc<BlockCache>,
        cache_id: u64,
    ) -> Rc<Self> {
        let held = TABLE_BYTES
            + KEY_COPIES * (properties.meta.smallest.len() + properties.meta.largest.len())
            + properties.tombstones.len as usize * 2
            + top.as_ref().map_or(0, IndexNode::byte_len);
        Rc::new(Self {
            links: RefCell::default(),
            version: footer.map_or(0, |footer| footer.version),
            salt: footer.map_or_default(|footer| footer.salt),
            garbage_from: footer.and_then(|footer| footer.garbage_from),
            cache: cache.clone(),
            cache_id,
            sizes: Cell::new(Sizes::estimate(&properties)),
            properties,
            top,
            resident: RefCell::default(),
            smallness: Cell::new(0),
            is_read: Cell::new(false),
            tombstones,
            reservation: cache.reserve(Purpose::Index, held),
        })
    }
}

/// What takes the place of a table that cannot be opened.
pub(super) fn lost(path: &Path, id: TableId, meta: TableMeta, cache: &Rc<BlockCache>) -> Table {
    let none = Section::default();
    let properties = Properties {
        meta,
        data_end: 0,
        partitions: none,
        top: none,
        filter: none,
        tombstones: none,
    };
    let link = TableLink { id, path: path.to_owned(), file: None, is_damaged: Cell::new(true) };
    Table(Inner::new(None, properties, None, Vec::new(), cache, cache.add_table()), Rc::new(link))
}

async fn read_footer<'a>(path: &'a Path, file: &'a File) -> Result<(OpeningFile<'a>, Footer)> {
    let file_len = file.len().await.map_err(|source| Error::io(path, source))?;
    if file_len < (HEADER_LEN + FOOTER_LEN) as u64 {
        let what = "the file is too short for a table";
        return Err(Error::Corrupt { file: path.to_owned(), offset: file_len, what });
    }
    let tail_at = file_len.saturating_sub(TAIL_LEN);
    let len = u32::try_from(file_len - tail_at).unwrap_or(0);
    let tail = read(file, path, Section { offset: tail_at, len }).await?;
    let (_, last) =
        tail.split_at_checked(tail.len().saturating_sub(FOOTER_LEN)).unwrap_or_default();
    let footer = Footer::decode(last, file_len, path)?;
    Ok((OpeningFile { path, file, salt: footer.salt, tail: Some((tail_at, tail)) }, footer))
}

/// Reads a section whole.
pub(super) async fn read(file: &File, path: &Path, section: Section) -> Result<ReadBuffer> {
    let Section { offset, len } = section;
    let bytes = file.read_at(offset, len as usize).await.map_err(|source| {
        match is_unreadable(&source) {
            true => Error::corrupt(path, offset, Table::UNREADABLE),
            false => Error::io(path, source),
        }
    })?;
    if bytes.len() == len as usize {
        return Ok(bytes);
    }
    Err(Error::Corrupt { file: path.to_owned(), offset, what: "the file ends within a block" })
}

impl<'a> OpeningFile<'a> {
    pub(super) fn new(path: &'a Path, file: &'a File, salt: Salt) -> Self {
        Self { path, file, salt, tail: None }
    }

    pub(super) fn corrupt(&self, offset: u64, what: &'static str) -> Error {
        Error::Corrupt { file: self.path.to_owned(), offset, what }
    }

    /// The part in a frame.
    async fn part(&self, section: Section) -> Result<Vec<u8>> {
        Ok(self.unseal(&self.frame(section).await?, section.offset)?.into_owned())
    }

    pub(super) fn unseal<'f>(&self, frame: &'f [u8], offset: u64) -> Result<Cow<'f, [u8]>> {
        unseal(frame, self.salt, offset, self.path)
    }

    pub(super) async fn frame(&self, section: Section) -> Result<FileBytes<'_>> {
        if !(TRAILER_LEN..=FRAME_LEN_MAX).contains(&(section.len as usize)) {
            return Err(
                self.corrupt(section.offset, "a part of the table has a length that cannot be")
            );
        }
        self.piece(section).await
    }

    async fn piece(&self, section: Section) -> Result<FileBytes<'_>> {
        let in_tail = self.tail.as_ref().and_then(|(tail_at, tail)| {
            let start = usize::try_from(section.offset.checked_sub(*tail_at)?).ok()?;
            tail.get(start..)?.get(..section.len as usize)
        });
        match in_tail {
            Some(bytes) => Ok(FileBytes::InTail(bytes)),
            None => read(self.file, self.path, section).await.map(FileBytes::Read),
        }
    }

    async fn properties(&self, footer: &Footer) -> Result<Properties> {
        let part = self.part(footer.properties).await?;
        let mut properties = Properties::decode(&part).ok_or_else(|| {
            self.corrupt(footer.properties.offset, "the table's properties are not valid")
        })?;
        properties.meta.file_len = footer.file_len;
        Ok(properties)
    }

    async fn tombstones(&self, section: Section) -> Result<Vec<RangeTombstone>> {
        if section.len == 0 {
            return Ok(Vec::new());
        }
        let part = self.part(section).await?;
        tombstones::decode(&part).ok_or_else(|| {
            self.corrupt(section.offset, "the table's range tombstones are not valid")
        })
    }

    async fn node(&self, section: Section, within: &Range<u64>) -> Result<Option<IndexNode>> {
        if section.len == 0 {
            return Ok(None);
        }
        let block = Block::new(self.part(section).await?.into());
        IndexNode::new(block, within).map(Some).map_err(|what| self.corrupt(section.offset, what))
    }

    /// The partitions at `sections`, in the form that `decode` gives them.
    pub(super) async fn partitions<T>(
        &self,
        mut sections: &[Section],
        decode: impl Fn(&[u8]) -> std::result::Result<T, &'static str>,
    ) -> Result<Rc<[T]>> {
        let mut nodes = Vec::with_capacity(sections.len());
        while let Some(first) = sections.first() {
            let count = span(sections, first.offset);
            let (now, later) = sections.split_at_checked(count).unwrap_or((sections, &[]));
            let end = now.last().map_or(first.offset, |at| at.offset + u64::from(at.len));
            let len = u32::try_from(end - first.offset).unwrap_or(u32::MAX);
            let bytes = self.piece(Section { offset: first.offset, len }).await?;
            for at in now {
                let start = usize::try_from(at.offset - first.offset).unwrap_or(usize::MAX);
                let frame =
                    bytes.get(start..start.saturating_add(at.len as usize)).unwrap_or_default();
                let node = decode(&self.unseal(frame, at.offset)?);
                nodes.push(node.map_err(|what| self.corrupt(at.offset, what))?);
                if should_yield() {
                    yield_now().await;
                }
            }
            sections = later;
        }
        Ok(nodes.into())
    }
}

/// How many of the sections, which follow each other, are read at once.
fn span(sections: &[Section], start: u64) -> usize {
    let fits = |at: &&Section| at.offset + u64::from(at.len) - start <= SPAN_MAX as u64;
    sections.iter().take_while(fits).count().max(1)
}

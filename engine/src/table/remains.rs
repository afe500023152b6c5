//! What is left of a table, for a salvage. Any part of the file may be damaged or cut off.
//!
//! The blocks are found by the index, or else by a [`scan`] of the file. Only a frame whose
//! checksum matches is used. The reads block, so no core may call this. A running store has
//! `reader/rescue.rs` instead, which judges a table by what the manifest says of it.
#![deny(clippy::indexing_slicing, clippy::expect_used)]

mod cursor;
mod scan;

pub(crate) use self::cursor::{EntryContent, RemainsCursor};

use self::cursor::Framed;
use super::block::BlockLayout;
use super::footer::{FOOTER_LEN, Footer, HEADER_LEN, Properties, Section, VERSION, header};
use super::frame::{FRAME_LEN_MAX, Salt, unseal};
use super::framed::Reference;
use super::{EntryKind, RangeTombstone, TableMeta, index, tombstones};
use std::borrow::Cow;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Bytes that are read ahead at most.
const AHEAD_MAX: usize = 256 << 10;
/// Bytes before a damaged footer in which the properties are looked for.
const PROPERTIES_LEN_MAX: usize = 12 << 10;

/// Reads so many bytes at an offset of a file. Bytes that the disk cannot read are zeros.
pub type ReadAt = fn(&Path, u64, usize) -> io::Result<Vec<u8>>;

/// A table's file, of which every block was checked.
pub struct Remains {
    /// The file.
    pub path: PathBuf,
    /// The table's properties. If they are lost, it has the keys and sequences that were found.
    pub meta: TableMeta,
    /// The range tombstones; `None` if the table may have some that are lost.
    pub tombstones: Option<Vec<RangeTombstone>>,
    /// The tree keys of the lost blocks. An empty bound stands for the table's own.
    pub gaps: Vec<Range<Vec<u8>>>,
    /// The tree keys that have a damaged value outside of the blocks.
    pub lost_values: Vec<Vec<u8>>,
    read_at: ReadAt,
    salt: Salt,
    properties: Option<Properties>,
    /// How many blocks are sound.
    blocks: usize,
}

/// Where a block is, and a key that is not before its last one.
pub(crate) struct BlockHandle {
    section: Section,
    pub(crate) last_key: Vec<u8>,
}

/// The bytes of a file that were read last. It reads further ahead with each read.
#[derive(Default)]
struct FileWindow {
    offset: u64,
    bytes: Vec<u8>,
    ahead: usize,
}

/// The sound blocks of a table so far, and the gaps between them.
#[derive(Default)]
struct BlockWalk {
    handles: Vec<BlockHandle>,
    gaps: Vec<Range<Vec<u8>>>,
    is_in_gap: bool,
    /// The keys with framed values.
    framed: Vec<(Vec<u8>, Reference)>,
    found: TableMeta,
}

impl Remains {
    /// Reads the whole file, which has `file_len` bytes.
    ///
    /// # Errors
    /// If `read_at` fails, or a later release has written the table.
    pub fn survey(path: PathBuf, file_len: u64, read_at: ReadAt) -> io::Result<Self> {
        let mut table = Self {
            path,
            meta: TableMeta { file_len, ..TableMeta::default() },
            tombstones: None,
            gaps: Vec::new(),
            lost_values: Vec::new(),
            read_at,
            salt: Salt::default(),
            properties: None,
            blocks: 0,
        };
        let window = &mut FileWindow::default();
        table.read_properties(window)?;
        let BlockWalk { handles, gaps, found, framed, .. } = table.walk()?;
        for (key, reference) in framed {
            if Framed(&table, reference).read()?.is_none() {
                table.lost_values.push(key);
            }
        }
        (table.blocks, table.gaps) = (handles.len(), gaps);
        let Some(properties) = &table.properties else {
            table.meta = TableMeta { file_len, ..found };
            return Ok(table);
        };
        table.tombstones = match properties.tombstones.len {
            0 => Some(Vec::new()),
            _ => table.part(window, properties.tombstones)?.and_then(|it| tombstones::decode(&it)),
        };
        table.meta = TableMeta { file_len, ..properties.meta.clone() };
        Ok(table)
    }

    /// Whether [`Self::meta`] is what the table's writer has noted.
    pub fn has_properties(&self) -> bool {
        self.properties.is_some()
    }

    /// Takes the salt from the footer or else from the header, and reads the properties.
    fn read_properties(&mut self, window: &mut FileWindow) -> io::Result<()> {
        let file_len = self.meta.file_len;
        let first = window.get(self, 0, HEADER_LEN)?.to_vec();
        let footer_at = file_len.saturating_sub(FOOTER_LEN as u64);
        let last = window.get(self, footer_at, FOOTER_LEN)?;
        let candidates = match Footer::decode(last, file_len, &self.path) {
            Ok(Footer { salt, properties, .. }) => {
                self.salt = salt;
                properties.offset..properties.offset + 1
            }
            Err(error @ crate::Error::UnknownVersion { .. }) if last.starts_with(&first) => {
                return Err(io::Error::other(error.to_string()));
            }
            Err(_) => {
                self.salt = Salt(first.last_chunk().map_or(0, |salt| u32::from_le_bytes(*salt)));
                let is_table = first.get(..8) == header(VERSION, self.salt).get(..8);
                let searched = if is_table { PROPERTIES_LEN_MAX as u64 } else { 0 };
                footer_at.saturating_sub(searched)..footer_at
            }
        };
        window.get(self, candidates.start, PROPERTIES_LEN_MAX)?;
        for offset in candidates.rev() {
            if let Some(part) =
                self.part(window, Section::between(offset.min(footer_at), footer_at))?
            {
                self.properties = Properties::decode(&part);
                break;
            }
        }
        Ok(())
    }

    /// The sound blocks, in the order of their keys.
    pub(crate) fn handles(&self) -> io::Result<Vec<BlockHandle>> {
        let listed = if self.gaps.is_empty() { self.index()? } else { None };
        let handles = match listed {
            Some(handles) => handles,
            None => self.walk()?.handles,
        };
        if handles.len() == self.blocks { Ok(handles) } else { Err(self.changed()) }
    }

    fn changed(&self) -> io::Error {
        let path = self.path.display();
        io::Error::other(format!(
            "{path} has changed while it was read; salvage a copy of the disk"
        ))
    }

    /// Checks all blocks.
    fn walk(&self) -> io::Result<BlockWalk> {
        let (mut walk, mut window) = (BlockWalk::default(), FileWindow::default());
        match self.index()? {
            Some(handles) => {
                for BlockHandle { section, .. } in handles {
                    walk.add(section, &self.part(&mut window, section)?.unwrap_or_default());
                }
            }
            None => scan::blocks(self, &mut walk)?,
        }
        if walk.is_in_gap || self.properties.is_none() {
            walk.end_gap(Vec::new());
        }
        Ok(walk)
    }

    /// The blocks that the index lists; `None` if a part of it is lost.
    fn index(&self) -> io::Result<Option<Vec<BlockHandle>>> {
        let Some(properties) = &self.properties else { return Ok(None) };
        let (mut window, mut handles) = (FileWindow::default(), Vec::new());
        if properties.top.len > 0 {
            handles.push(BlockHandle { section: properties.top, last_key: Vec::new() });
        }
        for _level in 0..2 {
            for BlockHandle { section, .. } in std::mem::take(&mut handles) {
                let Some(node) = self.part(&mut window, section)? else { return Ok(None) };
                let Ok(layout) = index::check(&node, &(0..section.offset)) else { return Ok(None) };
                for at in 0..layout.len() {
                    let section = index::pointer(&node, &layout, at).unwrap_or_default();
                    handles.push(BlockHandle { section, last_key: key_of(&node, &layout, at) });
                }
            }
        }
        Ok(Some(handles))
    }

    /// The content of a frame; `None` if it is damaged.
    fn part(&self, window: &mut FileWindow, section: Section) -> io::Result<Option<Vec<u8>>> {
        let frame = window.get(self, section.offset, FRAME_LEN_MAX.min(section.len as usize))?;
        Ok(unseal(frame, self.salt, section.offset, Path::new("")).ok().map(Cow::into_owned))
    }
}

impl FileWindow {
    /// The bytes at an offset. They are fewer at the end of the file.
    fn get(&mut self, table: &Remains, offset: u64, len: usize) -> io::Result<&[u8]> {
        let left =
            usize::try_from(table.meta.file_len.saturating_sub(offset)).unwrap_or(usize::MAX);
        if left == 0 {
            return Ok(&[]);
        }
        let len = len.min(left);
        let start = offset.checked_sub(self.offset).and_then(|it| usize::try_from(it).ok());
        let start = match start.filter(|start| start.saturating_add(len) <= self.bytes.len()) {
            Some(start) => start,
            None => {
                self.bytes = (table.read_at)(&table.path, offset, left.min(len + self.ahead))?;
                self.offset = offset;
                self.ahead = AHEAD_MAX.min(2 * self.ahead + len);
                0
            }
        };
        self.bytes.get(start..start + len).ok_or_else(|| table.changed())
    }
}

impl BlockWalk {
    /// Adds the next block, which is lost if these bytes are none.
    fn add(&mut self, section: Section, block: &[u8]) {
        let Ok(layout) = BlockLayout::of(block) else {
            self.is_in_gap = true;
            return;
        };
        if self.handles.is_empty() {
            self.found.smallest = key_of(block, &layout, 0);
            self.found.smallest_sequence = u64::MAX;
        }
        if self.is_in_gap {
            // The lost block may have newer versions of this block's first key.
            self.end_gap([&key_of(block, &layout, 0)[..], &[0]].concat());
        }
        for at in 0..layout.len() {
            let record = layout.record(block, at);
            if record.kind() == EntryKind::Delete
                && let Some(reference) = Reference::of(&record, VERSION)
            {
                self.framed.push((key_of(block, &layout, at), reference));
            }
            let sequence = layout.sequence(&record);
            self.found.smallest_sequence = self.found.smallest_sequence.min(sequence);
            self.found.largest_sequence = self.found.largest_sequence.max(sequence);
        }
        self.found.largest = key_of(block, &layout, layout.len() - 1);
        self.handles.push(BlockHandle { section, last_key: self.found.largest.clone() });
    }

    fn end_gap(&mut self, end: Vec<u8>) {
        let start = self.handles.last().map(|handle| [&handle.last_key[..], &[0]].concat());
        self.gaps.push(start.unwrap_or_default()..end);
        self.is_in_gap = false;
    }
}

fn key_of(block: &[u8], layout: &BlockLayout, at: usize) -> Vec<u8> {
    let mut key = Vec::new();
    layout.key_into(block, at, &layout.record(block, at), false, &mut key);
    key
}

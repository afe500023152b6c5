//! The sound entries of a damaged table, and the ranges of keys that it has lost.
//!
//! The index leads past bad blocks. Where the index or the footer is bad, the walk finds the end of
//! each frame by its checksum, and stops at the first bad one.
#![deny(clippy::indexing_slicing, clippy::expect_used)]

use super::open::read;
use super::{FileCheck, Table};
use crate::error::{Error, Result};
use crate::table::block::BlockLayout;
use crate::table::footer::{FOOTER_LEN, Footer, HEADER_LEN, Properties, Section, decode_header};
use crate::table::frame::{EndSearch, FRAME_LEN_MAX, Salt, TRAILER_LEN, unseal};
use crate::table::framed::{PIECE_LEN, Pieces, Reference};
use crate::table::iterator::ReadaheadWindow;
use crate::table::writer::WASTE_SHARE;
use crate::table::{EntryKind, EntryRef, RangeTombstone, TableMeta, TableWriter};
use crate::table::{KEY_LEN_MAX, index, tombstones};
use pinion_runtime::compiled_once;
use pinion_runtime::fs::{ALIGNMENT, File, OpenOptions};
use std::ops::Range;
use std::path::Path;

/// Bytes that the search for a frame's end reads at once. An unreadable sector costs all of them.
const SEARCH_LEN: u64 = 8 << 10;

/// A damaged part of a table.
#[derive(Clone, Debug)]
pub struct Hole {
    /// Where the part begins in the file.
    pub offset: u64,
    /// What is wrong with it.
    pub what: String,
    /// The tree keys of which the table may have lost the newest entry. It may be empty.
    pub keys: Range<Vec<u8>>,
}

/// What a walk over a damaged table has found.
pub(crate) struct Rescued {
    /// In the order of their keys.
    pub(crate) holes: Vec<Hole>,
    /// Whether the table has a sound entry or range tombstone in the range.
    pub(crate) has_content: bool,
    entries: u64,
}

impl Hole {
    fn new(error: &Error, keys: Range<Vec<u8>>) -> Self {
        let what = match error {
            Error::Corrupt { what, .. } => (*what).to_owned(),
            Error::ChecksumMismatch { .. } => "its checksum is wrong".to_owned(),
            Error::Io { source, .. } => source.to_string(),
            _ => "its version is unknown".to_owned(),
        };
        Self { offset: error.damage().map_or(0, |(_, offset)| offset), what, keys }
    }
}

/// Separates damage from errors that say nothing about the file's content.
fn judge<T>(result: Result<T>) -> Result<Result<T>> {
    match result {
        Err(error) if !error.is_loss() && !matches!(error, Error::UnknownVersion { .. }) => {
            Err(error)
        }
        result => Ok(result),
    }
}

impl Table {
    /// Reads the whole file under its name. Returns its first damage, as a hole without keys.
    #[compiled_once(?Send)]
    pub(crate) async fn first_damage(&self) -> Result<Option<Hole>> {
        let checked = async {
            let file = self.open_again().await?;
            let mut check = FileCheck::begin(&file, self.path(), self.meta()).await?;
            while check.next_piece().await? {}
            Ok(())
        };
        let error = match judge(checked.await)? {
            Err(error) => error,
            Ok(()) if self.is_damaged() => self.corrupt(0, "an earlier read of it has failed"),
            Ok(()) => return Ok(None),
        };
        self.set_damaged();
        Ok(Some(Hole::new(&error, Range::default())))
    }

    /// Finds the holes within a range of tree keys, and gives the rest of that range to a writer.
    #[compiled_once(?Send)]
    pub(crate) async fn rescue(
        &self,
        within: Range<&[u8]>,
        writer: Option<&mut TableWriter>,
    ) -> Result<Rescued> {
        let named = judge(self.open_again().await)?;
        let file = match (&named, &self.1.file) {
            // The name may belong to a better or a worse copy than the file that is open.
            (Ok(named), Some(open)) => {
                let by_name = self.walk(named, within.clone(), None).await?;
                let is_open_better = !by_name.holes.is_empty() && {
                    let other = self.walk(open, within.clone(), None).await?;
                    other.holes.is_empty() || other.entries > by_name.entries
                };
                if is_open_better { open } else { named }
            }
            (Ok(file), None) | (Err(_), Some(file)) => file,
            (Err(error), None) => return Ok(Rescued::nothing(error, &within)),
        };
        self.walk(file, within, writer).await
    }

    async fn open_again(&self) -> Result<File> {
        OpenOptions::read().open(self.path()).await.map_err(|error| Error::io(self.path(), error))
    }

    #[compiled_once(?Send)]
    async fn walk(
        &self,
        file: &File,
        within: Range<&[u8]>,
        writer: Option<&mut TableWriter>,
    ) -> Result<Rescued> {
        let (source, properties) =
            match judge(RescuedFile::of(file, self.path(), self.meta()).await)? {
                Ok(found) => found,
                Err(error) => return Ok(Rescued::nothing(&error, &within)),
            };
        let mut walk = RescueWalk {
            source,
            meta: self.meta(),
            within: within.clone(),
            writer,
            previous: Section { offset: HEADER_LEN as u64, len: 0 },
            has_gaps: false,
            last: (Vec::new(), 0),
            open: None,
            skips_through: Some(Vec::new()),
            rescued: Rescued { holes: Vec::new(), has_content: false, entries: 0 },
        };
        match &properties {
            Some(properties) => walk.follow_index(properties).await?,
            None => walk.search_blocks(walk.source.len).await?,
        }
        if !walk.has_gaps && walk.rescued.entries != self.meta().entries {
            let error = walk.source.corrupt(0, "the file does not hold as many entries as it says");
            return Ok(Rescued::nothing(&error, &within));
        }
        // Without its range tombstones, any entry of the table may be a deleted one.
        let ranges = match self.is_lost() {
            true => judge(walk.read_tombstones(properties.as_ref()).await)?,
            false => Ok(self.range_tombstones().to_vec()),
        };
        Ok(match ranges {
            Ok(ranges) => walk.finish(ranges),
            Err(error) => Rescued::nothing(&error, &within),
        })
    }
}

impl Rescued {
    fn nothing(error: &Error, within: &Range<&[u8]>) -> Self {
        let hole = Hole::new(error, within.start.to_vec()..within.end.to_vec());
        Self { holes: vec![hole], has_content: false, entries: 0 }
    }
}

/// A table's file, with what is needed to check its frames.
struct RescuedFile<'a> {
    file: &'a File,
    path: &'a Path,
    len: u64,
    version: u32,
    salt: Salt,
}

impl<'a> RescuedFile<'a> {
    /// Also returns the properties if they are sound.
    async fn of(
        file: &'a File,
        path: &'a Path,
        meta: &TableMeta,
    ) -> Result<(Self, Option<Properties>)> {
        let len = file.len().await.map_err(|error| Error::io(path, error))?;
        let last = Section::between(len.saturating_sub(FOOTER_LEN as u64), len.max(1));
        let footer = read(file, path, last).await.and_then(|it| Footer::decode(&it, len, path));
        let footer = match judge(footer)? {
            Ok(footer) => footer,
            Err(error) => {
                let header = read(file, path, Section::between(0, HEADER_LEN as u64)).await?;
                let (version, salt) = decode_header(&header).ok_or(error)?;
                return Ok((Self { file, path, len, version, salt }, None));
            }
        };
        let source = Self { file, path, len, version: footer.version, salt: footer.salt };
        let part = judge(source.part(footer.properties).await)?;
        let properties = part.ok().and_then(|part| Properties::decode(&part));
        let is_other = |it: &Properties| TableMeta { file_len: len, ..it.meta.clone() } != *meta;
        if len != meta.file_len || properties.as_ref().is_some_and(is_other) {
            return Err(Error::corrupt(path, 0, "the file is another table than the expected one"));
        }
        Ok((source, properties))
    }

    /// The content of a frame.
    #[compiled_once(?Send)]
    async fn part(&self, section: Section) -> Result<Vec<u8>> {
        if !(TRAILER_LEN..=FRAME_LEN_MAX).contains(&(section.len as usize)) {
            return Err(self.corrupt(section.offset, "a part has a length that cannot be"));
        }
        let frame = read(self.file, self.path, section).await?;
        Ok(unseal(&frame, self.salt, section.offset, self.path)?.into_owned())
    }

    /// The pointers of a node of the index, each with its separator.
    #[compiled_once(?Send)]
    async fn pointers(&self, node: Section) -> Result<Vec<(Section, Vec<u8>)>> {
        let part = self.part(node).await?;
        let layout =
            index::check(&part, &(0..self.len)).map_err(|what| self.corrupt(node.offset, what))?;
        let mut pointers = Vec::new();
        for at in 0..layout.len() {
            let mut separator = Vec::new();
            layout.key_into(&part, at, &layout.record(&part, at), false, &mut separator);
            pointers.extend(index::pointer(&part, &layout, at).map(|it| (it, separator)));
        }
        Ok(pointers)
    }

    /// A framed value of the block at `block`.
    async fn value(&self, reference: Reference, block: u64) -> Result<Vec<u8>> {
        let mut pieces =
            Pieces::new(reference, &(0..block)).map_err(|what| self.corrupt(block, what))?;
        let (mut value, mut window) = (Vec::new(), ReadaheadWindow::default());
        while !pieces.is_empty() {
            if let Some(section) = pieces.lacks(&window) {
                window = ReadaheadWindow::new(
                    section.offset,
                    read(self.file, self.path, section).await?,
                );
            }
            let piece = pieces.take(&window, self.salt, self.path)?;
            let plain = piece.stored.open().map_err(|what| self.corrupt(piece.offset, what))?;
            value.extend_from_slice(&plain);
        }
        Ok(value)
    }

    /// The first frame after another one that is no piece of a value. `None` at `end`.
    #[compiled_once(?Send)]
    async fn next_frame(&self, previous: Section, end: u64) -> Result<Option<Section>> {
        let mut offset = previous.end();
        let padding_end = offset + u64::from(previous.len) / WASTE_SHARE as u64;
        'frames: while offset < end {
            let page = end.min(offset.next_multiple_of(ALIGNMENT as u64));
            let is_padding = offset < page && page <= padding_end && {
                let rest = read(self.file, self.path, Section::between(offset, page)).await?;
                rest.iter().all(|byte| *byte == 0)
            };
            if is_padding && page == end {
                break;
            }
            // A frame may begin with zeros too.
            for start in is_padding.then_some(page).into_iter().chain([offset]) {
                if let Ok(piece) = judge(self.piece_at(start).await)? {
                    offset = piece.end();
                    continue 'frames;
                }
                if let Some(frame) = self.frame_at(start, end).await? {
                    return Ok(Some(frame));
                }
            }
            return Err(self.corrupt(offset, "no sound block begins here"));
        }
        Ok(None)
    }

    async fn piece_at(&self, offset: u64) -> Result<Section> {
        let front = Section { offset, len: 4 };
        let len = read(self.file, self.path, front).await?.first_chunk().copied();
        let len = len.map(u32::from_le_bytes).filter(|len| *len as usize <= 2 * PIECE_LEN);
        let piece = Section { offset: front.end(), len: len.unwrap_or(0) };
        self.part(piece).await.map(|_| piece)
    }

    async fn frame_at(&self, offset: u64, end: u64) -> Result<Option<Section>> {
        let end = end.min(offset + FRAME_LEN_MAX as u64);
        let mut search = EndSearch::new(self.salt, offset);
        while search.position() + TRAILER_LEN as u64 <= end {
            let next = Section::between(search.position(), end.min(search.position() + SEARCH_LEN));
            if let Some(found) = search.feed(&read(self.file, self.path, next).await?) {
                return Ok(Some(Section::between(offset, found)));
            }
        }
        Ok(None)
    }

    fn corrupt(&self, offset: u64, what: &'static str) -> Error {
        Error::corrupt(self.path, offset, what)
    }
}

/// A pass over the data blocks.
struct RescueWalk<'a, 'w> {
    source: RescuedFile<'a>,
    meta: &'a TableMeta,
    within: Range<&'a [u8]>,
    writer: Option<&'w mut TableWriter>,
    /// The last block.
    previous: Section,
    /// Whether any block was bad, also outside of `within`.
    has_gaps: bool,
    /// The key and the sequence of the last entry that was read.
    last: (Vec<u8>, u64),
    /// The hole that the next sound key ends.
    open: Option<Hole>,
    /// Entries up to this key may be older than a lost one. `None` stands for the next key.
    skips_through: Option<Vec<u8>>,
    rescued: Rescued,
}

impl RescueWalk<'_, '_> {
    async fn follow_index(&mut self, properties: &Properties) -> Result<()> {
        let partitions = judge(self.source.pointers(properties.top).await)?;
        let mut has_gap = partitions.is_err();
        for (partition, _) in partitions.unwrap_or_default() {
            let Ok(blocks) = judge(self.source.pointers(partition).await)? else {
                has_gap = true;
                continue;
            };
            for (block, separator) in blocks {
                if std::mem::take(&mut has_gap) {
                    self.search_blocks(block.offset).await?;
                }
                self.pass_block(block, Some(separator)).await?;
            }
        }
        if has_gap { self.search_blocks(properties.data_end).await } else { Ok(()) }
    }

    /// Passes the blocks before `end` without an index.
    #[compiled_once(?Send)]
    async fn search_blocks(&mut self, end: u64) -> Result<()> {
        while self.rescued.entries < self.meta.entries {
            match judge(self.source.next_frame(self.previous, end).await)? {
                Ok(Some(block)) => self.pass_block(block, None).await?,
                Ok(None) if end < self.source.len => break,
                ended => {
                    let early = self.source.corrupt(end, "the file ends too early");
                    self.begin_hole(&ended.err().unwrap_or(early), None);
                    break;
                }
            }
        }
        Ok(())
    }

    /// No key of the block is after `separator`.
    #[compiled_once(?Send)]
    async fn pass_block(&mut self, block: Section, separator: Option<Vec<u8>>) -> Result<()> {
        self.previous = block;
        let bytes = match judge(self.source.part(block).await)? {
            Ok(bytes) => bytes,
            Err(error) => {
                self.begin_hole(&error, separator);
                return Ok(());
            }
        };
        let (layout, mut key) = (BlockLayout::of(&bytes).unwrap_or_default(), Vec::new());
        let mut is_valid = layout.len() > 0;
        for at in 0..layout.len() {
            let record = layout.record(&bytes, at);
            layout.key_into(&bytes, at, &record, false, &mut key);
            let (sequence, kind) = (layout.sequence(&record), record.kind());
            let follows = (&self.last.0, sequence) < (&key, self.last.1);
            is_valid = follows && key.len() <= KEY_LEN_MAX && self.meta.spans(&key, sequence);
            if !is_valid {
                break;
            }
            let entry = EntryRef { key: &key, sequence, kind, value: record.value };
            self.pass_entry(entry, Reference::of(&record, self.source.version), block).await?;
        }
        if !is_valid {
            let error = self.source.corrupt(block.offset, "the block is none of this table");
            self.begin_hole(&error, separator);
        }
        Ok(())
    }

    async fn pass_entry(
        &mut self,
        entry: EntryRef<'_>,
        framed: Option<Reference>,
        block: Section,
    ) -> Result<()> {
        let (key, is_newest) = (entry.key, entry.key != self.last.0);
        key.clone_into(&mut self.last.0);
        self.last.1 = entry.sequence;
        self.rescued.entries += 1;
        if key <= self.skips_through.get_or_insert_with(|| key.to_vec()).as_slice() {
            return Ok(());
        }
        self.end_hole(key);
        if !self.within.contains(&key) {
            return Ok(());
        }
        let value;
        let mut entry = entry;
        if let Some(reference) = framed {
            value = match judge(self.source.value(reference, block.offset).await)? {
                Ok(value) => value,
                Err(error) => {
                    let hole = Hole::new(&error, key.to_vec()..after(key));
                    self.rescued.holes.extend(is_newest.then_some(hole));
                    self.skips_through = Some(key.to_vec());
                    return Ok(());
                }
            };
            entry = EntryRef { kind: EntryKind::Put, value: &value, ..entry };
        }
        self.rescued.has_content = true;
        match &mut self.writer {
            Some(writer) => writer.add(entry).await,
            None => Ok(()),
        }
    }

    /// Notes that the entries after the last one are lost, at most up to the key `through`.
    fn begin_hole(&mut self, error: &Error, through: Option<Vec<u8>>) {
        self.has_gaps = true;
        let start = after(&self.last.0);
        self.open.get_or_insert_with(|| Hole::new(error, start..Vec::new()));
        self.skips_through = through;
    }

    fn end_hole(&mut self, end: &[u8]) {
        let Some(mut hole) = self.open.take() else { return };
        let start = hole.keys.start.as_slice().max(self.within.start);
        hole.keys = start.to_vec()..end.min(self.within.end).to_vec();
        self.rescued.holes.extend((!hole.keys.is_empty()).then_some(hole));
    }

    /// Without the properties, the range tombstones are searched among the frames after the data.
    async fn read_tombstones(
        &self,
        properties: Option<&Properties>,
    ) -> Result<Vec<RangeTombstone>> {
        let (count, source) = (self.meta.range_tombstones, &self.source);
        if count == 0 {
            return Ok(Vec::new());
        }
        let mut next = match properties {
            Some(properties) => Some(properties.tombstones),
            None => source.next_frame(self.previous, source.len).await?,
        };
        while let Some(section) = next {
            let ranges = tombstones::decode(&source.part(section).await?).unwrap_or_default();
            let is_own = |it: &RangeTombstone| self.meta.spans(&it.start, it.sequence);
            if ranges.len() as u64 == count && ranges.iter().all(is_own) {
                return Ok(ranges);
            }
            next = source.next_frame(section, source.len).await?;
        }
        Err(source.corrupt(source.len, "the file ends before its range tombstones"))
    }

    fn finish(mut self, ranges: Vec<RangeTombstone>) -> Rescued {
        let last = self.skips_through.take().unwrap_or_else(|| self.meta.largest.clone());
        self.end_hole(&after(&last));
        for mut range in ranges {
            range.start = range.start.max(self.within.start.to_vec());
            range.end = range.end.min(self.within.end.to_vec());
            self.rescued.has_content |= range.start < range.end;
            if let Some(writer) = self.writer.as_mut().filter(|_| range.start < range.end) {
                writer.add_range_tombstone(range);
            }
        }
        self.rescued
    }
}

/// The least key after this one.
fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

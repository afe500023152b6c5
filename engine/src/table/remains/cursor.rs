//! Reads the entries of a table's sound blocks, in their order.
#![deny(clippy::indexing_slicing, clippy::expect_used)]

use super::{BlockHandle, FileWindow, Remains};
use crate::table::EntryKind;
use crate::table::block::{BlockLayout, Target};
use crate::table::footer::{Section, VERSION};
use crate::table::framed::Reference;
use bytes::Bytes;
use std::io;
use std::rc::Rc;

/// An entry of a table.
pub(crate) struct RemainsCursor<'a> {
    table: &'a Remains,
    handles: Rc<Vec<BlockHandle>>,
    next_block: usize,
    window: FileWindow,
    block: Bytes,
    layout: BlockLayout,
    next_entry: usize,
    pub(crate) key: Vec<u8>,
    pub(crate) sequence: u64,
    pub(crate) held: EntryContent<'a>,
}

/// What an entry has.
#[derive(Clone, Default)]
pub(crate) enum EntryContent<'a> {
    #[default]
    Tombstone,
    Value(Bytes),
    Framed(Framed<'a>),
}

/// A framed value that is not read yet.
#[derive(Clone)]
pub(crate) struct Framed<'a>(pub(super) &'a Remains, pub(super) Reference);

impl<'a> RemainsCursor<'a> {
    /// The first entry from `start` on, if there is one.
    pub(crate) fn at(
        table: &'a Remains,
        handles: Rc<Vec<BlockHandle>>,
        start: &[u8],
    ) -> io::Result<Option<Self>> {
        let mut cursor = Self {
            table,
            next_block: handles.partition_point(|handle| handle.last_key.as_slice() < start),
            handles,
            window: FileWindow::default(),
            block: Bytes::new(),
            layout: BlockLayout::default(),
            next_entry: 0,
            key: Vec::new(),
            sequence: 0,
            held: EntryContent::Tombstone,
        };
        if !cursor.read_block()? {
            return Ok(None);
        }
        let target = Target { key: start, sequence: u64::MAX };
        cursor.next_entry = cursor.layout.search(&cursor.block, target).0;
        Ok(cursor.advance()?.then_some(cursor))
    }

    /// Goes to the next entry. Returns whether there is one.
    pub(crate) fn advance(&mut self) -> io::Result<bool> {
        if self.next_entry >= self.layout.len() && !self.read_block()? {
            return Ok(false);
        }
        let record = self.layout.record(&self.block, self.next_entry);
        self.layout.key_into(&self.block, self.next_entry, &record, false, &mut self.key);
        self.next_entry += 1;
        self.sequence = self.layout.sequence(&record);
        // In earlier versions a tombstone has no value, so it never looks like a reference.
        self.held = match (record.kind(), Reference::of(&record, VERSION)) {
            (EntryKind::Put, _) => EntryContent::Value(self.block.slice_ref(record.value)),
            (EntryKind::Delete, Some(reference)) => {
                EntryContent::Framed(Framed(self.table, reference))
            }
            (EntryKind::Delete, None) => EntryContent::Tombstone,
        };
        Ok(true)
    }

    fn read_block(&mut self) -> io::Result<bool> {
        let Some(handle) = self.handles.get(self.next_block) else { return Ok(false) };
        let block = self.table.part(&mut self.window, handle.section)?.unwrap_or_default();
        self.layout = BlockLayout::of(&block).map_err(|_| self.table.changed())?;
        self.block = block.into();
        (self.next_block, self.next_entry) = (self.next_block + 1, 0);
        Ok(true)
    }
}

impl Framed<'_> {
    /// The value; `None` if a piece of it is damaged.
    pub(crate) fn read(&self) -> io::Result<Option<Bytes>> {
        let Self(table, Reference { section, value_len }) = *self;
        let mut window = FileWindow {
            ahead: super::AHEAD_MAX.min(section.len as usize),
            ..FileWindow::default()
        };
        let (mut value, mut offset) = (Vec::new(), section.offset);
        while offset < section.end() && value.len() < value_len as usize {
            let len = window.get(table, offset, 4)?.first_chunk().copied().unwrap_or_default();
            let frame = Section { offset: offset.saturating_add(4), len: u32::from_le_bytes(len) };
            let piece =
                if section.contains(frame) { table.part(&mut window, frame)? } else { None };
            let Some(piece) = piece else { return Ok(None) };
            value.extend_from_slice(&piece);
            offset = frame.end();
        }
        Ok((value.len() == value_len as usize).then(|| value.into()))
    }
}

//! The public iterator of a table, which reads each framed value that it comes to.
#![deny(clippy::indexing_slicing, clippy::expect_used)]

use super::{Demand, Movement, Route, TableCursor};
use crate::error::Result;
use crate::table::block::Target;
use crate::table::{Block, EntryRef};

/// Walks over a table's point entries. It stands at one, or nowhere: before the first movement, and
/// behind either end.
///
/// What an iterator holds (its block, what is read ahead) is at most 1.5 MiB, one block and one
/// value beside the cache's budget.
pub struct TableIterator {
    cursor: TableCursor,
    /// The entry's value, if it is framed.
    framed: Option<Block>,
}

impl TableIterator {
    pub(in crate::table) fn new(cursor: TableCursor) -> Self {
        Self { cursor, framed: None }
    }

    /// Whether the iterator stands at an entry.
    #[inline]
    pub fn valid(&self) -> bool {
        self.cursor.valid()
    }

    /// The entry that the iterator stands at.
    ///
    /// # Panics
    /// When it stands nowhere.
    #[inline]
    pub fn entry(&self) -> EntryRef<'_> {
        let entry = self.cursor.entry();
        EntryRef { value: self.framed.as_ref().map_or(entry.value, Block::bytes), ..entry }
    }

    /// The entry's key; that of an earlier one when the iterator stands nowhere.
    #[inline]
    pub fn key(&self) -> &[u8] {
        self.cursor.key()
    }

    /// Goes to the first entry at or behind `key` with at most `sequence`: the newest version of
    /// the key that is visible there, or an entry of a later key.
    ///
    /// # Errors
    /// When a block cannot be read or is damaged; the iterator then stands nowhere. So with all
    /// that follow.
    pub async fn seek(&mut self, key: &[u8], sequence: u64) -> Result<()> {
        self.run(Movement::Seek(Target { key, sequence })).await
    }

    /// Goes to the last entry that does not stand behind `key` with `sequence`. `(key, u64::MAX)`
    /// finds the last entry before all of the key's, `(key, 0)` the key's oldest version, if it has
    /// one.
    #[cfg(test)]
    pub(crate) async fn seek_for_prev(&mut self, key: &[u8], sequence: u64) -> Result<()> {
        self.run(Movement::SeekForPrev(Target { key, sequence })).await
    }

    /// Goes to the first entry.
    pub async fn seek_to_first(&mut self) -> Result<()> {
        self.run(Movement::First).await
    }

    /// Goes to the last entry.
    pub async fn seek_to_last(&mut self) -> Result<()> {
        self.run(Movement::Last).await
    }

    /// Goes to the next entry.
    ///
    /// # Panics
    /// When the iterator stands nowhere.
    pub async fn next(&mut self) -> Result<()> {
        if self.try_next() { Ok(()) } else { self.run(Movement::Next).await }
    }

    /// Goes to the entry before.
    ///
    /// # Panics
    /// When the iterator stands nowhere.
    pub async fn prev(&mut self) -> Result<()> {
        if self.try_prev() { Ok(()) } else { self.run(Movement::Prev).await }
    }

    /// [`next`](Self::next) without waiting; `false` when something may have to be read, and
    /// nothing has moved.
    #[inline]
    pub fn try_next(&mut self) -> bool {
        self.is_inline(self.cursor.entry + 1) && self.cursor.try_next() && self.arrive()
    }

    /// [`prev`](Self::prev) without waiting; `false` when something may have to be read, and
    /// nothing has moved.
    #[inline]
    pub fn try_prev(&mut self) -> bool {
        self.is_inline(self.cursor.entry.wrapping_sub(1)) && self.cursor.try_prev() && self.arrive()
    }

    /// [`seek`](Self::seek) without waiting; `false` when something must be read, and the iterator
    /// then stands nowhere.
    pub fn try_seek(&mut self, key: &[u8], sequence: u64) -> bool {
        let is_done = self.cursor.try_seek(key, sequence);
        self.cursor.note_seek(false);
        is_done && self.arrive()
    }

    /// Whether the entry at this index is known to have its value in its block.
    #[inline]
    fn is_inline(&self, entry: usize) -> bool {
        let TableCursor { table, block, layout, .. } = &self.cursor;
        let is_inline =
            |block: &Block| table.reference(&layout.record(block.bytes(), entry)).is_none();
        table.is_plain() || (entry < layout.len() && block.as_ref().is_some_and(is_inline))
    }

    /// Ends a movement that has not waited. It fails at a framed value.
    #[inline]
    fn arrive(&mut self) -> bool {
        self.framed = None;
        let is_framed = self.valid() && !self.is_inline(self.cursor.entry);
        self.cursor.valid &= !is_framed;
        !is_framed
    }

    async fn run(&mut self, movement: Movement<'_>) -> Result<()> {
        let (demand, is_backward) = (Demand::default(), movement.is_backward());
        let route = Route { is_backward, demand, following: None };
        let is_step = matches!(movement, Movement::Next | Movement::Prev);
        self.cursor.run(movement, is_step.then_some(&route)).await?;
        if !is_step {
            self.cursor.note_seek(is_backward);
        }
        if !self.arrive()
            && let Some(value) = self.cursor.framed()
        {
            self.framed = Some(value.read(&demand).await?);
            self.cursor.valid = true;
        }
        Ok(())
    }
}

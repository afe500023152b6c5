//! Parts of a table's file that are read at once, and the reads that bring them.
#![deny(clippy::indexing_slicing, clippy::expect_used)]

use super::ReadOptions;
use crate::cache::{BlockKey, Reservation};
use crate::error::Result;
use crate::table::footer::Section;
use crate::table::reader::{ReadPurpose, Table};
use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use pinion_runtime::fs::ReadBuffer;

/// A part of the file that was read at once.
#[derive(Default)]
pub(in crate::table) struct ReadaheadWindow(Option<(u64, ReadBuffer)>);

impl ReadaheadWindow {
    pub(in crate::table) fn new(offset: u64, bytes: ReadBuffer) -> Self {
        Self(Some((offset, bytes)))
    }

    /// The bytes of a section, when it lies whole in what was read.
    pub(in crate::table) fn get(&self, section: Section) -> Option<&[u8]> {
        let (offset, bytes) = self.0.as_ref()?;
        let start = usize::try_from(section.offset.checked_sub(*offset)?).ok()?;
        bytes.get(start..start.checked_add(section.len as usize)?)
    }
}

/// The read of a window. The disk works on it while nobody polls it, so it needs no task.
///
/// It may be dropped at any time. Its result is then lost, and an error has no effect.
pub(in crate::table) struct WindowRead {
    /// Its table, and its first byte.
    start: BlockKey,
    part: Section,
    bytes: LocalBoxFuture<'static, Result<ReadBuffer>>,
    #[expect(dead_code, reason = "held for what it takes from the cache's budget")]
    reservation: Option<Reservation>,
}

impl WindowRead {
    /// Begins a read that the caller waits for next.
    pub(in crate::table) fn begin(table: &Table, part: Section, options: ReadOptions) -> Self {
        Self::new(table, part, ReadPurpose::Call.unless_bulk(options), None)
    }

    /// Begins a read that is needed later, if the cache has space for it.
    pub(in crate::table) fn begin_early(
        table: &Table,
        part: Section,
        options: ReadOptions,
    ) -> Option<Self> {
        let reservation = table.reserve_ahead(part.len as usize)?;
        Some(Self::new(table, part, ReadPurpose::Ahead.unless_bulk(options), Some(reservation)))
    }

    fn new(
        table: &Table,
        part: Section,
        purpose: ReadPurpose,
        reservation: Option<Reservation>,
    ) -> Self {
        let (start, table) = (table.block_key(part.offset), table.clone());
        let mut bytes = async move { table.read_for(part, purpose).await }.boxed_local();
        if let Some(result) = bytes.as_mut().now_or_never() {
            bytes = std::future::ready(result).boxed_local();
        }
        Self { start, part, bytes, reservation }
    }

    pub(in crate::table) fn part(&self) -> Section {
        self.part
    }

    /// Whether the window will have this section of this table.
    pub(in crate::table) fn has(&self, table: &Table, section: Section) -> bool {
        self.start == table.block_key(self.part.offset) && self.part.contains(section)
    }

    /// Waits for the window.
    pub(in crate::table) async fn finish(mut self) -> Result<ReadaheadWindow> {
        Ok(ReadaheadWindow::new(self.part.offset, self.bytes.as_mut().await?))
    }
}

//! Reading ahead.
//!
//! A scan of unknown length doubles its reads. A scan of a page knows how full the page is. It
//! expects to need a table's bytes at the same rate as since its last read, which accounts for
//! compression, hidden entries and the shares of the other tables.
#![deny(clippy::indexing_slicing, clippy::expect_used)]

use super::ReadOptions;
use crate::error::Result;
use crate::table::footer::Section;
use crate::table::reader::Table;
use pinion_runtime::fs::ReadBuffer;

/// What a scan reads at once with its second block.
const WINDOW_FIRST: usize = 16 << 10;
/// What is read at once at most.
pub(in crate::table) const WINDOW_MAX: usize = 256 << 10;
/// A pass reads one part in so many of the cache's budget at once, because a compaction may have
/// dozens of inputs. It reads at least so much.
const BULK_SHARE: usize = 1024;
const BULK_MIN: usize = 60 << 10;
/// A rate is trusted for so many times the bytes over which it was measured.
const TRUST_FACTOR: usize = 32;
/// A page reads one part in so many more than it expects to need, to avoid a last small read.
const MARGIN_SHARE: usize = 16;

/// What a scan still wants. The default says nothing.
#[derive(Clone, Copy, Default)]
pub(crate) struct Demand<'a> {
    /// How full its page is, in parts of [`Self::FULL`].
    pub(crate) filled: u64,
    /// The tree key at which it ends.
    pub(crate) bound: Option<&'a [u8]>,
}

impl Demand<'_> {
    pub(crate) const FULL: u64 = 1 << 32;

    /// Bytes for the rest of the page, if it took `used` bytes since it was as full as `since`.
    pub(in crate::table) fn bytes_left(&self, used: usize, since: u64) -> Option<usize> {
        let (left, gained) =
            (Self::FULL.checked_sub(self.filled)?, self.filled.checked_sub(since)?);
        usize::try_from(left.saturating_mul(used as u64).checked_div(gained)?).ok()
    }
}

/// Decides how many bytes of blocks a cursor reads at once.
pub(super) struct Ahead {
    options: ReadOptions,
    next_len: usize,
    /// Bytes of blocks that the cursor has used since its last read or seek.
    pub(super) used: usize,
    /// How full the page was at the last read.
    filled: u64,
}

impl Ahead {
    pub(super) fn new(options: ReadOptions, table: &Table) -> Self {
        let next_len = match options {
            ReadOptions::Scan => WINDOW_FIRST,
            ReadOptions::Bulk => bulk_len(table),
        };
        Self { options, next_len, used: 0, filled: 0 }
    }

    /// How much to read where `block` is missing; 0 for that block alone. A seek has no demand.
    pub(super) fn window_len(&mut self, block: Section, demand: Option<&Demand<'_>>) -> usize {
        match (self.options, demand) {
            (ReadOptions::Bulk, _) => self.next_len,
            (ReadOptions::Scan, Some(demand)) => {
                let (doubled, used) = (self.next_len, std::mem::take(&mut self.used));
                self.next_len = (doubled * 2).min(WINDOW_MAX);
                let since = std::mem::replace(&mut self.filled, demand.filled);
                let Some(left) = demand.bytes_left(used, since) else { return doubled };
                let trusted = used.saturating_mul(TRUST_FACTOR).clamp(doubled, WINDOW_MAX);
                // A window has whole blocks, so the last term rounds up.
                left.saturating_add(left / MARGIN_SHARE + block.len as usize).min(trusted)
            }
            (ReadOptions::Scan, None) => {
                self.next_len = WINDOW_FIRST;
                0
            }
        }
    }
}

/// Bytes that a pass over a whole table reads at once.
pub(in crate::table) fn bulk_len(table: &Table) -> usize {
    (table.cache().stats().budget_bytes / BULK_SHARE).clamp(BULK_MIN, WINDOW_MAX)
}

/// A part of the file that was read at once.
#[derive(Default)]
pub(in crate::table) struct Window(Option<(u64, ReadBuffer)>);

impl Window {
    pub(in crate::table) fn new(offset: u64, bytes: ReadBuffer) -> Self {
        Self(Some((offset, bytes)))
    }

    /// Reads a part of the file in place of the one before.
    pub(in crate::table) async fn fill(
        &mut self,
        table: &Table,
        part: Section,
        options: ReadOptions,
    ) -> Result<()> {
        self.0 = None;
        self.0 = Some((part.offset, table.read_for(part, options == ReadOptions::Scan).await?));
        Ok(())
    }

    /// The bytes of a section, when it lies whole in what was read.
    pub(in crate::table) fn get(&self, section: Section) -> Option<&[u8]> {
        let (offset, bytes) = self.0.as_ref()?;
        let start = usize::try_from(section.offset.checked_sub(*offset)?).ok()?;
        bytes.get(start..start.checked_add(section.len as usize)?)
    }
}

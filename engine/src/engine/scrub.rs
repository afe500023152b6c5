//! The scrub's check of one table of an open region.
//!
//! The check opens the file by its name, so it reads what the next start will find. It pins
//! neither the table nor the region: compactions and structural steps go on, and may remove the
//! file. So an error counts as damage only if the region still has the table afterwards.

use super::Engine;
use super::region::OpenRegion;
use crate::Error;
use crate::table::{FileCheck, TableMeta};
use crate::tree::TableHandle;
use pinion_runtime::fs::OpenOptions;
use pinion_runtime::{compiled_once, now, sleep};
use pinion_types::RegionId;
use std::num::NonZeroU64;
use std::ops::Range;
use std::path::PathBuf;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// A check closes the file of a removed table within this time.
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// The result of a [`TableScrub`].
#[derive(Debug)]
pub enum Scrubbed {
    /// Every byte is right.
    Whole,
    /// The table is damaged, and its region is among [`Engine::damaged_regions`] now.
    Damaged(Error),
    /// The same was known before, so nothing was read.
    KnownDamaged,
    /// The table or its region has left this core, or the core stops.
    Interrupted,
    /// The file cannot be read now, such as for lack of descriptors.
    Failed(Error),
}

/// The check of one table.
pub struct TableScrub {
    /// The table's number in its region.
    pub file: u64,
    /// Bytes that were read so far.
    pub read_bytes: u64,
    engine: Engine,
    region: Weak<OpenRegion>,
    path: PathBuf,
    meta: TableMeta,
}

impl TableScrub {
    /// The numbers that include all present tables of a region, if it is open on this core.
    pub fn files(engine: &Engine, region: RegionId) -> Option<Range<u64>> {
        engine.tree(region).map(|tree| 0..tree.next_file())
    }

    /// The check of the region's table with the lowest number in `files`.
    pub fn first(engine: &Engine, region: RegionId, files: &Range<u64>) -> Option<Self> {
        let region = engine.region(region)?;
        let view = region.tree.view();
        let tables = view.version.tables().filter(|table| files.contains(&table.file()));
        let table = tables.min_by_key(|table| table.file())?;
        Some(Self {
            file: table.file(),
            read_bytes: 0,
            engine: engine.clone(),
            region: Rc::downgrade(&region),
            path: region.tree.0.files.path(table.file()),
            meta: table.reference.meta.clone(),
        })
    }

    /// Reads and checks the table, at no more than `rate` bytes a second.
    #[compiled_once(?Send)]
    pub async fn run(&mut self, rate: NonZeroU64) -> Scrubbed {
        if self.table().is_some_and(|table| table.table.is_damaged()) {
            return Scrubbed::KnownDamaged;
        }
        let error = match self.read(rate).await {
            Ok(scrubbed) => return scrubbed,
            Err(error) => error,
        };
        let is_free = self.region.upgrade().is_some_and(|region| !region.is_held());
        let Some(table) = self.table().filter(|_| is_free) else { return Scrubbed::Interrupted };
        // The version was a known one when the table was opened. A file that has only lost its
        // name is still open, and is restored from there.
        if error.damage().is_none() && !matches!(error, Error::UnknownVersion { .. }) {
            return Scrubbed::Failed(error);
        }
        table.table.set_damaged();
        Scrubbed::Damaged(error)
    }

    async fn read(&mut self, rate: NonZeroU64) -> Result<Scrubbed, Error> {
        let file = OpenOptions::read().open(&self.path).await;
        let file = file.map_err(|error| Error::io(&self.path, error))?;
        let mut check = FileCheck::begin(&file, &self.path, &self.meta).await?;
        loop {
            // Each piece has its own time, so no burst follows a slow read.
            let begun = now();
            let has_more = check.next_piece().await?;
            let bytes = check.read_bytes() - self.read_bytes;
            self.read_bytes += bytes;
            let due = begun + Duration::from_nanos(bytes * 1_000_000_000 / rate);
            while now() < due && self.table().is_some() {
                sleep(due.since(now()).min(PAUSE_MAX)).await;
            }
            if !has_more {
                return Ok(Scrubbed::Whole);
            }
            if self.table().is_none() {
                return Ok(Scrubbed::Interrupted);
            }
        }
    }

    /// The table, while the same open region has it.
    fn table(&self) -> Option<Rc<TableHandle>> {
        let region = self.region.upgrade().filter(|_| !self.engine.0.closing.get())?;
        self.engine.region(region.id).filter(|there| Rc::ptr_eq(there, &region))?;
        region.tree.view().version.tables().find(|table| table.file() == self.file).cloned()
    }
}

//! Space for the copies that a file system without hard links needs.
//!
//! A split, a merge or an install that is committed cannot be taken back, and its region waits
//! until the copies fit. So the store begins none whose copies would not fit now.

use super::Engine;
use crate::Error;
use crate::linker::file_bytes;
use pinion_types::RegionId;

impl Engine {
    /// Tells the engine that its file system has no hard links. It would copy without this call
    /// too, but would not keep space for that.
    pub fn expect_copies(&self) {
        self.0.maintenance.copies_tables.set(true);
    }

    /// Refuses a split at these sorted keys if its copies would not fit.
    pub fn check_space_for_split(&self, id: RegionId, keys: &[Vec<u8>]) -> Result<(), Error> {
        let Some(tree) = self.tree(id).filter(|_| self.copies_tables()) else { return Ok(()) };
        let (whole, mut bytes) = (tree.state(), 0);
        for (index, start) in keys.iter().enumerate() {
            let end = keys.get(index + 1).map_or(&[][..], Vec::as_slice);
            bytes += file_bytes(&whole.bounded(start, end).tables) + tree.memtable_bytes() as u64;
        }
        self.check_space_for_copies("a split", bytes)
    }

    /// Refuses `step` if it has to copy so many bytes, and the disk cannot spare them.
    pub(super) fn check_space_for_copies(
        &self,
        step: &'static str,
        bytes: u64,
    ) -> Result<(), Error> {
        if !self.copies_tables() || self.can_spare(bytes, false) {
            return Ok(());
        }
        let cause = format_args!("the disk has no hard links, and no room to copy {bytes} bytes");
        self.0.patience.report(step, &cause);
        Err(self.0.log.disk_full())
    }

    /// Whether the engine expects to copy tables.
    pub fn copies_tables(&self) -> bool {
        self.0.maintenance.copies_tables.get()
    }
}

//! Where a tree's bytes are, and sharing its files.

use super::{LAST_LEVEL, Tree};
use crate::Error;
use crate::linker::Linker;
use crate::manifest::TreeState;
use pinion_runtime::fs;
use pinion_types::ColumnFamily;
use std::path::Path;

/// About how much a tree holds, as far as that is known without reading anything.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TreeSize {
    /// Bytes of tables, of shared ones those within the tree's bounds.
    pub table_bytes: u64,
    /// Bytes of memtables.
    pub memtable_bytes: u64,
    /// Entries of tables and memtables less the deleted ones: keys, if each was written once.
    pub keys: u64,
    /// Bytes that would be left if memtables were flushed and compaction had done all it can. What
    /// memtables hold counts as new keys, what upper levels hold as newer versions of what is
    /// below, unless it is more than that.
    pub lasting_bytes: u64,
    /// The same of keys.
    pub lasting_keys: u64,
}

impl TreeSize {
    /// Bytes of tables and memtables.
    pub fn bytes(self) -> u64 {
        self.table_bytes + self.memtable_bytes
    }
}

impl Tree {
    /// About how much the tree holds.
    pub fn size(&self) -> TreeSize {
        let version = self.version();
        let lasting = version.lasting();
        let written = self.last_sequence().saturating_sub(self.0.state.borrow().last_sequence);
        let memtable_bytes = self.memtable_bytes() as u64;
        TreeSize {
            table_bytes: version.bytes,
            memtable_bytes,
            keys: version.keys + written,
            lasting_bytes: lasting.bytes + memtable_bytes,
            lasting_keys: lasting.keys + written,
        }
    }

    /// Bytes of tables in each level, from level 0. Those of a shared table count whole.
    pub fn bytes_by_level(&self) -> Vec<u64> {
        let version = self.version();
        let levels = version.family(ColumnFamily::Default).iter().count();
        let bytes = |level| ColumnFamily::ALL.map(|of| version.family(of).bytes(level));
        (0..levels).map(|level| bytes(level).into_iter().sum()).collect()
    }

    /// Bytes of tables above the last level, and in it.
    pub(crate) fn upper_and_last_bytes(&self) -> (u64, u64) {
        let version = self.version();
        let last =
            ColumnFamily::ALL.into_iter().map(|of| version.family(of).bytes(LAST_LEVEL)).sum();
        (version.bytes - last, last)
    }

    /// About how many bytes of keys and values add a table to level 0.
    pub(crate) fn flush_bytes(&self) -> u64 {
        let version = self.version();
        let newest = ColumnFamily::ALL.map(|family| version.family(family).level(0));
        let metas = newest.iter().flat_map(|tables| tables.iter()).map(|it| &it.reference.meta);
        let bytes: u64 = metas.map(|meta| meta.raw_key_bytes + meta.raw_value_bytes).sum();
        let flushes = newest.iter().map(|tables| tables.len() as u64).max().unwrap_or(0);
        let full = self.0.env.options.memtable_bytes as u64;
        bytes.checked_div(flushes).unwrap_or(full).max(fs::ALIGNMENT as u64)
    }

    /// Gives every table a second name in `directory`, which exists, and says what a tree there
    /// would be. Memtables are left out: who wants everything flushes before.
    ///
    /// # Errors
    /// When a table can be neither linked nor copied.
    pub(crate) async fn checkpoint(&self, directory: &Path) -> Result<TreeState, Error> {
        self.checkpoint_counted(directory).await.map(|(state, _)| state)
    }

    /// The same; says too about how many bytes of the tables count.
    pub(crate) async fn checkpoint_counted(
        &self,
        directory: &Path,
    ) -> Result<(TreeState, u64), Error> {
        // The state and the tables are of one moment, and the tables cannot go as long as the
        // version is held.
        let (state, version, from) = (self.state(), self.version(), self.0.files.directory());
        let mut linker = Linker::new(&state.tables);
        for table in version.tables() {
            let name = table.reference.file_name();
            let (old, new) = (from.join(&name), directory.join(&name));
            let done = linker.link(&table.reference, &old, &new).await;
            done.map_err(|error| Error::io(&new, error))?;
        }
        fs::sync_dir(directory).await.map_err(|error| Error::io(directory, error))?;
        Ok((state, version.bytes))
    }
}

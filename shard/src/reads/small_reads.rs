//! Reads of small blocks, which need no task.
//!
//! Their size is known before they begin, so a call makes them wherever it runs. A connection may
//! never give its permits back, so nobody waits for one: without a permit, a call reads in a task
//! and one key after the other (see [`disk_reads`](super::disk_reads)).

use pinion_engine::table::Value;
use pinion_engine::tree::{HeldBlocks, SmallRead, Tree};
use pinion_runtime::{Semaphore, SemaphorePermit};
use pinion_types::ColumnFamily;

/// Keys of one call that are read together.
pub(crate) const KEYS_TOGETHER: usize = 32;
/// Keys that a core reads in this way at a time. Too few: gets take more processor time. Too many:
/// memory, usually 4 KiB each.
const KEYS_MAX: usize = 8 * KEYS_TOGETHER;

/// The blocks of some keys, and the permits that allow a call to hold them.
pub(crate) type Held = (HeldBlocks, SemaphorePermit);

/// The permits of a core's small reads.
#[derive(Default)]
pub(crate) struct SmallReads(Semaphore<KEYS_MAX>);

impl SmallReads {
    /// The stored value of a key, if there is a permit and the block has the answer.
    pub(crate) async fn get(&self, read: &SmallRead) -> Option<Option<Value>> {
        let _permit = self.0.try_acquire()?;
        read.get().await
    }

    /// Brings the blocks of several stored keys into the cache, if there are permits.
    pub(crate) async fn read_ahead(
        &self,
        tree: &Tree,
        keys: Vec<(ColumnFamily, &[u8])>,
    ) -> Option<Held> {
        if keys.len() < 2 {
            return None;
        }
        let permits = self.0.try_acquire_many(keys.len())?;
        Some((Box::pin(tree.read_ahead(keys)).await, permits))
    }
}

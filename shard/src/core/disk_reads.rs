//! Reads of single keys from disk.
//!
//! A value that was read waits in memory until its call goes on, and a connection does not go on
//! with a call while its peer takes no answers. So such reads are done in tasks of their own, which
//! always go on, and only some at a time. The answer is then sent as between cores: if it is large,
//! only when the connection has room for it.

use crate::core::Shard;
use pinion_capnp::raw::VALUES_BYTES_MAX;
use pinion_capnp::server::TakenRoom;
use pinion_runtime::{Instant, now};
use pinion_types::Refusal;
use std::cell::Cell;
use std::time::Duration;

/// Bytes that a core reads from disk at a time for calls. They are counted before their size is
/// known. Too small: cold reads wait for each other. Too large: memory.
pub(crate) const DISK_READS_BYTES_MAX: usize = 8 * VALUES_BYTES_MAX;
/// What the read of one key counts.
pub(crate) const GET_BYTES: usize = DISK_READS_BYTES_MAX / 64;
/// What the reads of a batch count.
pub(crate) const BATCH_BYTES: usize = VALUES_BYTES_MAX;
/// Bytes of versions and locks that one command reads at most: 256 of the largest versions fit. A
/// core's commands that read much hold about as many together, and twice as many at most.
pub(crate) const FACTS_BYTES_MAX: usize = 17 << 20;
/// What each key of a transactional read counts: its newest version, a past one, and a copy.
const VERSIONS_BYTES: usize = 256 << 10;

/// Whether a call may read from disk.
pub(crate) enum Disk {
    /// It runs in a task of its own, until its deadline.
    Allowed(Option<Instant>),
    /// It runs in its connection. If it needs the disk, it notes that here and is given up.
    Refused(Cell<bool>),
}

impl Disk {
    /// For a call that runs in its connection.
    pub(crate) fn refused() -> Self {
        Self::Refused(Cell::new(false))
    }

    /// Whether the call was given up because it needs the disk.
    pub(crate) fn is_needed(&self) -> bool {
        matches!(self, Self::Refused(is_needed) if is_needed.get())
    }
}

impl Shard {
    /// Waits until a call may read so many transactional keys. A read of one key takes no turn: it
    /// runs in its connection, which might never give the turn back.
    pub(crate) async fn turn_to_read_versions(&self, keys: usize) -> Option<TakenRoom> {
        match keys {
            0 | 1 => None,
            _ => Some(self.0.disk_reads.take(keys * VERSIONS_BYTES).await),
        }
    }

    /// Waits until a call may read from disk. Fails if it has to be executed again in a task, or if
    /// its deadline has passed.
    pub(crate) async fn turn_to_read(
        &self,
        disk: &Disk,
        bytes: usize,
    ) -> Result<TakenRoom, Refusal> {
        match disk {
            Disk::Allowed(deadline) => {
                let turn = self.0.disk_reads.take(bytes).await;
                // The caller may have gone while this read waited.
                match deadline.is_some_and(|deadline| now() >= deadline) {
                    true => Err(Refusal::TimedOut),
                    false => Ok(turn),
                }
            }
            Disk::Refused(is_needed) => {
                is_needed.set(true);
                Err(Refusal::ServerBusy { retry_after: Duration::ZERO })
            }
        }
    }
}

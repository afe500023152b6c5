//! The memory of what a command reads.
//!
//! A command holds the present value of each of its keys until it is applied. A short call may name
//! thousands of keys with large values. So a command that has read more than a little drops it,
//! waits for budget, and reads again. One that would read too much is refused, unless it has only
//! one key: a lock can always be resolved.
//!
//! A commit that shares a latch also copies the values that the commits before it write. Those take
//! no budget here: they were admitted with their own calls.

use super::read_ahead::ReadAhead;
use super::reader::{PeerReader, TreeCursor};
use crate::error::ShardError;
use crate::frontend::txn::Transactions;
use crate::reads::disk_reads::FACTS_BYTES_MAX;
use crate::replica::Peer;
use pinion_engine::table::Value;
use pinion_engine::tree::Probe;
use pinion_runtime::SemaphorePermit;
use pinion_txn::command::{Command, Facts};
use pinion_txn::reader::Entry;
use pinion_txn::recent_commits::RegionCommits;
use pinion_txn::{LockTable, Reader};
use pinion_types::{ColumnFamily, Oversized, Refusal};
use std::cell::Cell;
use std::ops::Range;

/// Bytes that a command reads without budget, and so many more for each key. Commands with small
/// values never wait behind those with large ones.
pub(super) const FREE_BYTES: usize = 16 << 10;
const FREE_KEY_BYTES: usize = 256;
/// Budget that is taken for each key until its size is known. Larger values are read several times.
const KEY_BYTES: usize = 65 << 10;

impl Transactions {
    /// Reads the facts of a command that has its latches, and returns the permit for their memory.
    pub(super) async fn read_facts(
        &self,
        peer: &Peer,
        command: &impl Command,
    ) -> Result<(Vec<Facts<Value>>, Option<SemaphorePermit>), Refusal> {
        let keys = command.keys().count();
        let (mut bytes_max, mut taken) =
            (FREE_BYTES + keys * FREE_KEY_BYTES, None::<SemaphorePermit>);
        self.prefetch_expected();
        PeerReader(peer).prefetch(command.keys());
        let list = || command.keys().cloned().collect();
        loop {
            let (read, got) = {
                let ahead = ReadAhead::new(self, &list);
                let reader = BoundedReader::new(peer, &ahead, Some(self), bytes_max);
                (command.read(&reader).await, reader.bytes.get())
            };
            match read {
                Ok(facts) => {
                    if let Some(taken) = &taken {
                        taken.resize(got);
                    }
                    return Ok((facts, taken));
                }
                Err(ShardError::FactsTooLarge { .. }) => drop(taken.take()),
                Err(error) => return Err(error.refusal()),
            }
            let limit = read_bytes_max(keys);
            check_read_bytes(got, limit).map_err(|error| error.refusal())?;
            bytes_max = (2 * got + keys * KEY_BYTES).min(limit);
            let budget = bytes_max.min(FACTS_BYTES_MAX / 2).max(bytes_max / 2);
            taken = Some(self.reads.budgets().hold_facts(budget).await);
        }
    }
}

/// Bytes that a call with so many keys may read.
pub(super) fn read_bytes_max(keys: usize) -> usize {
    if keys > 1 { FACTS_BYTES_MAX } else { usize::MAX }
}

pub(super) fn check_read_bytes(got: usize, limit: usize) -> Result<(), ShardError> {
    match got > limit {
        true => Err(ShardError::FactsTooLarge { limit: limit as u64, got: got as u64 }),
        false => Ok(()),
    }
}

/// Whether a call was refused because its keys have too large values together.
pub(super) fn has_read_too_much(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::TooLarge { what: Oversized::PresentValues, .. })
}

/// Bytes of records that a get may read if its answer has budget for `answer_bytes`. Values of up
/// to 64 KiB always fit.
pub(super) fn get_bytes_max(keys: usize, answer_bytes: usize) -> usize {
    answer_bytes.saturating_add(keys * KEY_BYTES).min(read_bytes_max(keys))
}

/// Reads a region, and fails when the values have too many bytes.
pub(super) struct BoundedReader<'a> {
    region: PeerReader<'a>,
    ahead: &'a ReadAhead<'a>,
    /// The core whose permits it takes to read from disk. `None` if the caller has a permit.
    permits: Option<&'a Transactions>,
    bytes: Cell<usize>,
    bytes_max: usize,
}

impl<'a> BoundedReader<'a> {
    pub(super) fn new(
        peer: &'a Peer,
        ahead: &'a ReadAhead<'a>,
        permits: Option<&'a Transactions>,
        bytes_max: usize,
    ) -> Self {
        Self { region: PeerReader(peer), ahead, permits, bytes: Cell::new(0), bytes_max }
    }

    /// Reads a value that is not in memory, and its length.
    async fn get_cold(
        &self,
        family: ColumnFamily,
        key: &[u8],
        probe: Probe,
    ) -> Result<(Option<Value>, usize), ShardError> {
        if let Probe::Small(read) = probe
            && let Some(value) = self.ahead.get(&self.region.0.tree(), (family, key), &read).await
        {
            return Ok(with_length(value));
        }
        match self.permits {
            None => self.region.get(family, key).await.map(with_length),
            Some(txns) => self.get_with_permit(txns, family, key).await,
        }
    }

    /// Reads a value and its length from disk, in a task: a command's connection might not give the
    /// permit back. The task drops a value that is too large.
    async fn get_with_permit(
        &self,
        txns: &Transactions,
        family: ColumnFamily,
        key: &[u8],
    ) -> Result<(Option<Value>, usize), ShardError> {
        let (txns, tree, key) = (txns.clone(), self.region.0.tree(), key.to_vec());
        let left = self.bytes_max.saturating_sub(self.bytes.get());
        let read = pinion_runtime::spawn(async move {
            let _permit = txns.reads.budgets().permit_to_read_record().await;
            let (value, bytes) = with_length(tree.get(family, &key).await?);
            Ok((value.filter(|_| bytes <= left), bytes))
        });
        read.await
    }
}

fn with_length(value: Option<Value>) -> (Option<Value>, usize) {
    let bytes = value.as_deref().map_or(0, <[u8]>::len);
    (value, bytes)
}

impl Reader for BoundedReader<'_> {
    type Error = ShardError;
    type Value = Value;
    type Cursor = TreeCursor;

    fn locks<T>(&self, look: impl FnOnce(&LockTable) -> T) -> T {
        self.region.locks(look)
    }

    fn recent_commits(&self) -> Option<RegionCommits<'_>> {
        self.region.recent_commits()
    }

    async fn get(&self, family: ColumnFamily, key: &[u8]) -> Result<Option<Value>, ShardError> {
        let probe = match self.region.kept_lock(family, key) {
            None => self.region.0.tree().probe(family, key),
            lock => Probe::Known(lock),
        };
        let (value, bytes) = match probe {
            Probe::Known(value) => with_length(value),
            probe => Box::pin(self.get_cold(family, key, probe)).await?,
        };
        self.bytes.update(|before| before + bytes);
        check_read_bytes(self.bytes.get(), self.bytes_max).map(|()| value)
    }

    async fn first(
        &self,
        family: ColumnFamily,
        range: Range<&[u8]>,
    ) -> Result<Option<Entry<Value>>, ShardError> {
        self.region.first(family, range).await
    }

    fn scan(&self, family: ColumnFamily, range: Range<&[u8]>, is_reverse: bool) -> TreeCursor {
        self.region.scan(family, range, is_reverse)
    }
}

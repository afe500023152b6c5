//! The memory of what a command reads.
//!
//! A command holds the present value of each of its keys until it is applied. A short call may name
//! thousands of keys with large values. So a command that has read more than a little waits for
//! room before it reads on, and one that would read too much is refused.
//!
//! A commit that shares a latch also copies the values that the commits before it write. Those
//! take no room here: they were admitted with their own calls.

use super::reader::{PeerReader, TreeCursor};
use crate::core::Shard;
use crate::core::disk_reads::FACTS_BYTES_MAX;
use crate::error::ShardError;
use crate::replica::Peer;
use pinion_capnp::server::{AnswerRoom, TakenRoom};
use pinion_engine::table::Value;
use pinion_txn::command::{Command, Facts};
use pinion_txn::reader::Entry;
use pinion_txn::{LockTable, Reader};
use pinion_types::{ColumnFamily, Refusal};
use std::cell::Cell;
use std::ops::Range;

/// Bytes that a command reads without room, and so many more for each key. Commands with small
/// values never wait behind those with large ones.
const FREE_BYTES: usize = 16 << 10;
const FREE_KEY_BYTES: usize = 256;
/// Room that is taken for each key until its size is known: the largest version.
const KEY_BYTES: usize = 65 << 10;

impl Shard {
    /// Reads the facts of a command that has its latches, and returns the room that they take.
    pub(super) async fn read_facts(
        &self,
        peer: &Peer,
        command: &impl Command,
    ) -> Result<(Vec<Facts<Value>>, Option<TakenRoom>), Refusal> {
        let reader = CountingReader {
            region: PeerReader(peer),
            room: self.0.budgets.facts(),
            keys: command.keys().count(),
            bytes: Cell::new(0),
            taken: Cell::new(None),
        };
        self.prefetch_expected();
        reader.region.prefetch(command.keys());
        let facts = command.read(&reader).await.map_err(|error| error.refusal())?;
        let mut taken = reader.taken.take();
        if let Some(taken) = &mut taken {
            taken.resize(reader.bytes.get());
        }
        Ok((facts, taken))
    }
}

/// Reads a region, and counts the bytes of the values.
struct CountingReader<'a> {
    region: PeerReader<'a>,
    room: &'a AnswerRoom,
    keys: usize,
    bytes: Cell<usize>,
    taken: Cell<Option<TakenRoom>>,
}

impl Reader for CountingReader<'_> {
    type Error = ShardError;
    type Value = Value;
    type Cursor = TreeCursor;

    fn locks<T>(&self, look: impl FnOnce(&LockTable) -> T) -> T {
        self.region.locks(look)
    }

    async fn get(&self, family: ColumnFamily, key: &[u8]) -> Result<Option<Value>, ShardError> {
        let value = self.region.get(family, key).await?;
        let before = self.bytes.get();
        let bytes = before + value.as_ref().map_or(0, |value| value.len());
        self.bytes.set(bytes);
        if bytes > FACTS_BYTES_MAX {
            return Err(ShardError::FactsTooLarge {
                limit: FACTS_BYTES_MAX as u64,
                got: bytes as u64,
            });
        }
        let free = FREE_BYTES + self.keys * FREE_KEY_BYTES;
        if before > free || bytes <= free {
            return Ok(value);
        }
        // Thousands of commands may wait here, so the value is read again afterwards.
        drop(value);
        self.taken
            .set(Some(self.room.take((self.keys * KEY_BYTES).min(FACTS_BYTES_MAX / 2)).await));
        self.region.get(family, key).await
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

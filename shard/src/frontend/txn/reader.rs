//! A region's tree as the rules of transactions see it.

use super::facts::FREE_BYTES;
use crate::core::Core;
use crate::error::ShardError;
use crate::replica::Peer;
use pinion_engine::batch::{Operation, WriteBatch};
use pinion_engine::formats::{Format, Formats};
use pinion_engine::table::Value;
use pinion_engine::tree::{IterOptions, TreeIterator};
use pinion_runtime::yield_now;
use pinion_txn::reader::Entry;
use pinion_txn::recent_commits::RegionCommits;
use pinion_txn::{Cursor, DamagedRecord, Key, LockTable, Reader, WriteSink};
use pinion_types::{ColumnFamily, Timestamp};
use std::cell::Cell;
use std::ops::Range;

/// The records of a peer's region.
pub(crate) struct PeerReader<'a>(pub(crate) &'a Peer);

impl PeerReader<'_> {
    /// The record of a stored key, if it is a lock that the lock table has with its value.
    pub(super) fn kept_lock(&self, family: ColumnFamily, key: &[u8]) -> Option<Value> {
        (family == ColumnFamily::Lock)
            .then(|| self.locks(|it| it.record(key).map(Value::copied)))?
    }

    /// Brings the newest versions of several keys into the processor's cache, all at the same time.
    pub(super) fn prefetch<'k>(&self, keys: impl Iterator<Item = &'k Key>) {
        if keys.size_hint().0 > 1 {
            self.0.tree().touch(ColumnFamily::Write, &keys.map(Key::stored).collect::<Vec<_>>());
        }
    }
}

impl Reader for PeerReader<'_> {
    type Error = ShardError;
    type Value = Value;
    type Cursor = TreeCursor;

    fn locks<T>(&self, look: impl FnOnce(&LockTable) -> T) -> T {
        self.0.with_locks(look)
    }

    fn recent_commits(&self) -> Option<RegionCommits<'_>> {
        self.0.recent_commits()
    }

    async fn get(&self, family: ColumnFamily, key: &[u8]) -> Result<Option<Value>, ShardError> {
        let tree = self.0.tree();
        match tree.get_cached(family, key) {
            Some(found) => Ok(found),
            // A read from disk is a large future, and rare.
            None => Ok(Box::pin(tree.get(family, key)).await?),
        }
    }

    async fn first(
        &self,
        family: ColumnFamily,
        range: Range<&[u8]>,
    ) -> Result<Option<Entry<Value>>, ShardError> {
        let mut cursor = self.scan(family, range, false);
        let is_there = cursor.advance().await?;
        Ok(is_there.then(|| (cursor.key().to_vec(), Value::copied(cursor.value()))))
    }

    fn scan(&self, family: ColumnFamily, range: Range<&[u8]>, is_reverse: bool) -> TreeCursor {
        let tree = self.0.tree();
        let iterator = tree.iter(family, range.start, range.end, IterOptions::default());
        TreeCursor { iterator, is_reverse, has_begun: false }
    }
}

/// Reads a few small records that are in memory, by their keys. Its futures never wait.
pub(super) struct MemoryReader<'a> {
    region: PeerReader<'a>,
    bytes: Cell<usize>,
}

/// A [`MemoryReader`] cannot answer. Another reader waits for the record, or reports its damage.
pub(super) struct NotAtOnce;

impl From<DamagedRecord> for NotAtOnce {
    fn from(_: DamagedRecord) -> Self {
        Self
    }
}

impl<'a> MemoryReader<'a> {
    pub(super) fn new(peer: &'a Peer) -> Self {
        Self { region: PeerReader(peer), bytes: Cell::new(0) }
    }
}

impl Reader for MemoryReader<'_> {
    type Error = NotAtOnce;
    type Value = Value;
    type Cursor = NotAtOnce;

    fn locks<T>(&self, look: impl FnOnce(&LockTable) -> T) -> T {
        self.region.locks(look)
    }

    fn recent_commits(&self) -> Option<RegionCommits<'_>> {
        self.region.recent_commits()
    }

    fn get(
        &self,
        family: ColumnFamily,
        key: &[u8],
    ) -> impl Future<Output = Result<Option<Value>, NotAtOnce>> {
        let cached = match self.region.kept_lock(family, key) {
            None => self.region.0.tree().get_cached(family, key),
            lock => Some(lock),
        };
        let affordable = cached.filter(|value| {
            self.bytes.update(|bytes| bytes + value.as_deref().map_or(0, <[u8]>::len));
            self.bytes.get() <= FREE_BYTES
        });
        std::future::ready(affordable.ok_or(NotAtOnce))
    }

    fn first(
        &self,
        _: ColumnFamily,
        _: Range<&[u8]>,
    ) -> impl Future<Output = Result<Option<Entry<Value>>, NotAtOnce>> {
        std::future::ready(Err(NotAtOnce))
    }

    fn scan(&self, _: ColumnFamily, _: Range<&[u8]>, _: bool) -> NotAtOnce {
        NotAtOnce
    }
}

/// A walk that fails before its first entry.
impl Cursor for NotAtOnce {
    type Error = Self;

    fn advance(&mut self) -> impl Future<Output = Result<bool, Self>> {
        std::future::ready(Err(Self))
    }

    fn key(&self) -> &[u8] {
        &[]
    }

    fn value(&self) -> &[u8] {
        &[]
    }
}

/// A walk over a tree's entries.
pub(crate) struct TreeCursor {
    pub(super) iterator: TreeIterator,
    is_reverse: bool,
    has_begun: bool,
}

impl Cursor for TreeCursor {
    type Error = ShardError;

    async fn advance(&mut self) -> Result<bool, ShardError> {
        // What is cached is read without waiting for anything, however much it is. The iterator
        // has its view of the tree by now.
        let value_bytes = if self.iterator.is_valid() { self.iterator.pair().1.len() } else { 0 };
        if self.iterator.should_yield(value_bytes) {
            yield_now().await;
        }
        let has_begun = std::mem::replace(&mut self.has_begun, true);
        let stepped = match (self.is_reverse, has_begun) {
            (_, false) => None,
            (false, true) => self.iterator.try_next(),
            (true, true) => self.iterator.try_prev(),
        };
        if let Some(has_entry) = stepped {
            return Ok(has_entry);
        }
        Ok(match (self.is_reverse, has_begun) {
            (false, false) => self.iterator.seek_to_first().await?,
            (false, true) => self.iterator.next().await?,
            (true, false) => self.iterator.seek_to_last().await?,
            (true, true) => self.iterator.prev().await?,
        })
    }

    fn key(&self) -> &[u8] {
        self.iterator.key()
    }

    fn value(&self) -> &[u8] {
        self.iterator.value()
    }

    #[inline]
    fn pair(&self) -> (&[u8], &[u8]) {
        self.iterator.pair()
    }

    fn skip_deletes_through(&mut self, ts: Timestamp) {
        self.iterator.skip_absent_at(ts.0);
    }
}

/// The writes of a command as a batch, and the formats that they may have.
pub(super) struct CommandWrites<'a>(pub(super) WriteBatch, &'a Formats);

impl<'a> CommandWrites<'a> {
    pub(super) fn new(core: &'a Core, capacity_bytes: usize) -> Self {
        Self(WriteBatch::with_capacity(capacity_bytes), core.engine().formats())
    }

    /// Whether the large values that were added in this step have records of their own.
    pub(super) fn has_value_records(&self) -> bool {
        self.1.is_allowed(Format::ValueRecords)
    }

    /// Whether it adds locks. A command that does so begins with one.
    pub(super) fn has_locks(&self) -> bool {
        let first = self.0.view().iter().next();
        let Some(Operation::Put { family: ColumnFamily::Lock, key, .. }) = first else {
            return false;
        };
        // The key of an outcome record ends with a timestamp.
        matches!(Key::split(key), Some((_, None)))
    }
}

impl WriteSink for CommandWrites<'_> {
    fn put(&mut self, family: ColumnFamily, key: &[u8], value: [&[u8]; 2]) {
        self.0.put_parts(family, key, value);
    }

    fn delete(&mut self, family: ColumnFamily, key: &[u8]) {
        self.0.delete(family, key);
    }

    fn takes_value_records(&self) -> bool {
        self.has_value_records()
    }
}

//! The reader for one page of a scan. It tells the tree how much the page still needs.

use super::reader::{PeerReader, TreeCursor};
use crate::error::ShardError;
use pinion_capnp::txn::ScanKeys;
use pinion_engine::table::Value;
use pinion_txn::reader::Entry;
use pinion_txn::scan::KEYS_MAX;
use pinion_txn::{Cursor, LockTable, Reader};
use pinion_types::{ColumnFamily, Timestamp};
use std::ops::Range;

/// Bytes of a version before its value. A deletion is shorter. Only read-ahead depends on it.
const VERSION_HEAD_BYTES: usize = 18;
/// About how much longer a stored key is than the caller's.
const KEY_ENCODING_BYTES: usize = 8;

/// For a scan of keys only, its cursor may cut the value in a version short.
pub(super) struct PageReader<'a> {
    pub(super) region: PeerReader<'a>,
    pub(super) scan: &'a ScanKeys,
}

impl Reader for PageReader<'_> {
    type Error = ShardError;
    type Value = Value;
    type Cursor = PageCursor;

    fn locks<T>(&self, look: impl FnOnce(&LockTable) -> T) -> T {
        self.region.locks(look)
    }

    async fn get(&self, family: ColumnFamily, key: &[u8]) -> Result<Option<Value>, ShardError> {
        self.region.get(family, key).await
    }

    async fn first(
        &self,
        family: ColumnFamily,
        range: Range<&[u8]>,
    ) -> Result<Option<Entry<Value>>, ShardError> {
        self.region.first(family, range).await
    }

    fn scan(&self, family: ColumnFamily, range: Range<&[u8]>, is_reverse: bool) -> PageCursor {
        let mut versions = self.region.scan(family, range, is_reverse);
        versions.iterator.expect_page(self.scan.limit.min(KEYS_MAX), self.scan.bytes_max);
        if self.scan.keys_only {
            versions.iterator.defer_large_values();
        }
        PageCursor { versions, keys_only: self.scan.keys_only }
    }
}

/// A walk over newest versions that counts each put as a pair of the page.
pub(super) struct PageCursor {
    versions: TreeCursor,
    keys_only: bool,
}

impl Cursor for PageCursor {
    type Error = ShardError;

    fn advance(&mut self) -> impl Future<Output = Result<bool, ShardError>> {
        let iterator = &mut self.versions.iterator;
        if iterator.is_valid()
            && let (key, version) = iterator.pair()
            && let Some(value) = version.len().checked_sub(VERSION_HEAD_BYTES)
        {
            let key = key.len().saturating_sub(KEY_ENCODING_BYTES);
            iterator.count_pair(if self.keys_only { key } else { key + value });
        }
        self.versions.advance()
    }

    fn key(&self) -> &[u8] {
        self.versions.key()
    }

    fn value(&self) -> &[u8] {
        self.versions.value()
    }

    #[inline]
    fn pair(&self) -> (&[u8], &[u8]) {
        self.versions.pair()
    }

    fn skip_deletes_through(&mut self, ts: Timestamp) {
        self.versions.skip_deletes_through(ts);
    }
}

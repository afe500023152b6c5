//! The calls for raw keys.

use super::{Cluster, delegate};
use crate::{ColumnFamily, Error, RawCursor};
use bytes::Bytes;
use pinion_capnp::{
    Atomicity, Operation, OperationKind, Operations, Page, RawCall, RawReply, Remaining, Results,
    Scan,
};
use std::time::Duration;

impl Cluster {
    /// The value of a key; `None` when it is not there.
    pub async fn get(&self, family: ColumnFamily, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.raw.operate(Operation { family, key, kind: OperationKind::Get }).await
    }

    /// Writes a key. With a `ttl`, it expires after that time.
    pub async fn put(
        &self,
        family: ColumnFamily,
        key: &[u8],
        value: &[u8],
        ttl: Option<Duration>,
    ) -> Result<(), Error> {
        let kind = OperationKind::Put { value, ttl };
        self.raw.operate(Operation { family, key, kind }).await.map(drop)
    }

    /// Removes a key.
    pub async fn delete(&self, family: ColumnFamily, key: &[u8]) -> Result<(), Error> {
        self.raw.operate(Operation { family, key, kind: OperationKind::Delete }).await.map(drop)
    }

    delegate! {
        returning:

        /// Writes a key if its value is `expected`. Whether it did, and the value before.
        raw.compare_and_swap(
            family: ColumnFamily, key: &[u8], expected: Option<&[u8]>, value: &[u8],
            ttl: Option<Duration>
        ) -> Result<(bool, Option<Bytes>), Error>;

        /// How long a key has still to live.
        raw.time_to_live(family: ColumnFamily, key: &[u8]) -> Result<Remaining, Error>;

        /// Does any raw call, whichever regions it is for.
        raw.call(call: RawCall) -> Result<RawReply, Error>;

        /// The values of several keys, one result for each.
        raw.batch_get(family: ColumnFamily, keys: &[Vec<u8>]) -> Result<Results, Error>;

        /// Removes several keys of one region, all or nothing.
        raw.batch_delete(family: ColumnFamily, keys: &[Vec<u8>]) -> Result<(), Error>;

        /// Like [`batch`](Self::batch), with a choice of what is atomic. Writes that are to be one
        /// whole are of one region, or refused with `BatchSpansRegions`.
        raw.run_batch(operations: Operations, atomicity: Atomicity) -> Result<Results, Error>;

        /// Like [`run_batch`](Self::run_batch), with the results of the wire. A part that was not
        /// done has the reason in its operations' results, so check each. Gets do not see the
        /// batch's writes.
        raw.send_batch(operations: Operations, atomicity: Atomicity) -> Result<Results, Error>;

        /// Opens a cursor over `[start, end)`, as far as the region of `start` reaches. An empty
        /// `end` is no end.
        raw.raw_cursor(start: &[u8], end: &[u8]) -> Result<RawCursor, Error>;

        /// Removes every key of `[start, end)`, region by region; an empty end is no end. After an
        /// error some of the regions may be done.
        raw.delete_range(family: ColumnFamily, start: &[u8], end: &[u8]) -> Result<(), Error>;

        /// Removes every key with a prefix, as [`Self::delete_range`] does. It refuses an empty
        /// one.
        raw.delete_prefix(family: ColumnFamily, prefix: &[u8]) -> Result<(), Error>;

        /// Like [`Self::delete_range`], and counts the regions that are done before the last one.
        #[doc(hidden)]
        raw.delete_range_counting(
            family: ColumnFamily, start: &[u8], end: &[u8], regions: &mut usize
        ) -> Result<(), Error>;
    }

    /// Runs gets, puts and deletes of any raw keys, as [`Client::batch`](crate::Client::batch)
    /// does. It fails with [`Error::Batch`] if some of them have failed.
    pub async fn batch(&self, operations: Operations) -> Result<Results, Error> {
        self.run_batch(operations, Atomicity::PerRegion).await
    }

    /// Writes several keys of one region, all or nothing. `operations` are puts of one family and
    /// one time to live.
    pub async fn batch_put(&self, operations: Operations) -> Result<(), Error> {
        self.run_batch(operations, Atomicity::Whole).await.map(drop)
    }

    /// Part of a range, across regions; each region's part is as it was at one moment. `bytes_max`
    /// 0 leaves the bound to the stores. A page may be short, or empty, where many keys were
    /// deleted: the range has no more only if `resume` is `None`.
    pub async fn scan(&self, scan: Scan) -> Result<Page, Error> {
        self.raw.scan_regions(scan, false).await
    }

    /// Removes every key of a family, as [`Self::delete_range`] does.
    pub async fn delete_all(&self, family: ColumnFamily) -> Result<(), Error> {
        self.delete_range(family, &[], &[]).await
    }

    /// Like [`Self::scan`], and asks for the pairs' times to live.
    #[doc(hidden)]
    pub async fn scan_with_ttls(&self, scan: Scan) -> Result<Page, Error> {
        self.raw.scan_regions(scan, true).await
    }
}

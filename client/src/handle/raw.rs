//! The calls of [`Client`] for raw keys.

use super::queue::SMALL_BYTES_MAX;
use super::{Client, blocking_calls, handles};
use crate::{ColumnFamily, Error, OperationKind, Operations, Page, Remaining, Scan};
use bytes::Bytes;
use pinion_capnp::raw::check_ttl;
use pinion_capnp::{Operation, RawReply};
use std::time::Duration;

/// # Raw keys
impl Client {
    /// Returns the value of a raw key, or `None` if the key is absent or has expired.
    ///
    /// The read sees every write that was acknowledged before it began.
    ///
    /// # Errors
    /// [`TimedOut`](crate::ErrorKind::TimedOut) if no leader has answered within the call timeout.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::ColumnFamily;
    ///
    /// # pinion_client_tests::example(async |client| {
    /// client.put(ColumnFamily::Default, b"greeting", b"hello", None).await?;
    /// assert_eq!(client.get(ColumnFamily::Default, b"greeting").await?.unwrap(), "hello");
    /// assert_eq!(client.get(ColumnFamily::Default, b"farewell").await?, None);
    /// # Ok(()) });
    /// ```
    pub async fn get(&self, family: ColumnFamily, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.operate(Operation { family, key, kind: OperationKind::Get }).await
    }

    /// Stores `value` under a raw key, and returns once a majority of its replicas has synced it.
    ///
    /// With a `ttl` the key expires after that time. Without one it stays, even if its earlier
    /// value had a `ttl`.
    ///
    /// # Errors
    /// - [`Undetermined`](crate::ErrorKind::Undetermined): the write may still take effect. The
    ///   client has not sent it again.
    /// - [`TimedOut`](crate::ErrorKind::TimedOut): nothing was written.
    /// - [`InvalidArgument`](crate::ErrorKind::InvalidArgument): the key is empty, or `ttl` is
    ///   below a millisecond.
    /// - [`TooLarge`](crate::ErrorKind::TooLarge): by default a key may have 4 KiB, and a value 8
    ///   MiB.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::{ColumnFamily, ErrorKind};
    /// use std::time::Duration;
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let hour = Duration::from_secs(3600);
    /// client.put(ColumnFamily::Default, b"session/7", b"ada", Some(hour)).await?;
    ///
    /// let refused = client.put(ColumnFamily::Default, b"", b"ada", None).await;
    /// assert_eq!(refused.unwrap_err().kind(), ErrorKind::InvalidArgument);
    /// # Ok(()) });
    /// ```
    pub async fn put(
        &self,
        family: ColumnFamily,
        key: &[u8],
        value: &[u8],
        ttl: Option<Duration>,
    ) -> Result<(), Error> {
        check_ttl(ttl)?;
        let kind = OperationKind::Put { value, ttl };
        self.operate(Operation { family, key, kind }).await.map(drop)
    }

    /// Deletes a raw key, and returns once that is durable. An absent key is no error.
    ///
    /// # Errors
    /// As [`put`](Self::put).
    ///
    /// # Examples
    /// ```
    /// use pinion_client::ColumnFamily;
    ///
    /// # pinion_client_tests::example(async |client| {
    /// client.put(ColumnFamily::Default, b"session/7", b"ada", None).await?;
    /// client.delete(ColumnFamily::Default, b"session/7").await?;
    /// assert_eq!(client.get(ColumnFamily::Default, b"session/7").await?, None);
    /// # Ok(()) });
    /// ```
    pub async fn delete(&self, family: ColumnFamily, key: &[u8]) -> Result<(), Error> {
        self.operate(Operation { family, key, kind: OperationKind::Delete }).await.map(drop)
    }

    async fn operate(&self, operation: Operation<'_>) -> Result<Option<Bytes>, Error> {
        if operation.size_bytes() > SMALL_BYTES_MAX || self.is_on_own_thread() {
            return Box::pin(self.operate_alone(operation)).await;
        }
        self.queue.enlist(operation, self.deadline()).await?.await.map_err(|error| *error)
    }

    async fn operate_alone(&self, operation: Operation<'_>) -> Result<Option<Bytes>, Error> {
        let copies = self.reserve_bytes(operation.size_bytes()).await?;
        let call = operation.to_call();
        match self.run_large(copies, async move |cluster| cluster.call(call).await).await? {
            RawReply::Value(value) => Ok(value),
            _ => Ok(None),
        }
    }
}

blocking_calls! {
    //! # Raw keys

    get(family: ColumnFamily, key: &[u8]) -> Option<Bytes>;
    put(family: ColumnFamily, key: &[u8], value: &[u8], ttl: Option<Duration>) -> ();
    delete(family: ColumnFamily, key: &[u8]) -> ();
}

handles! {
    /// Stores `value` under a raw key if its present value is `expected`, where `None` means
    /// absent. Returns whether it did, and the value that it found.
    ///
    /// # Errors
    /// As [`put`](Self::put). Finding another value is no error.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::ColumnFamily;
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let family = ColumnFamily::Default;
    /// let first = client.compare_and_swap(family, b"owner", None, b"ada", None).await?;
    /// assert_eq!(first, (true, None));
    /// let second = client.compare_and_swap(family, b"owner", None, b"bob", None).await?;
    /// assert_eq!(second, (false, Some("ada".into())));
    /// # Ok(()) });
    /// ```
    compare_and_swap(
        family: ColumnFamily => family, family,
        key: &[u8] => key.to_vec(), &key,
        expected: Option<&[u8]> => expected.map(<[u8]>::to_vec), expected.as_deref(),
        value: &[u8] => value.to_vec(), &value,
        ttl: Option<Duration> => ttl, ttl
    ) -> (bool, Option<Bytes>), of value.len() + expected.map_or(0, <[u8]>::len)
        => after check_ttl(ttl);
    /// Returns the time until a raw key expires.
    ///
    /// # Errors
    /// As [`get`](Self::get).
    ///
    /// # Examples
    /// ```
    /// use pinion_client::{ColumnFamily, Remaining};
    /// use std::time::Duration;
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let hour = Duration::from_secs(3600);
    /// client.put(ColumnFamily::Default, b"session/7", b"ada", Some(hour)).await?;
    /// let remaining = client.time_to_live(ColumnFamily::Default, b"session/7").await?;
    /// assert!(matches!(remaining, Remaining::For(time) if time <= hour));
    /// # Ok(()) });
    /// ```
    time_to_live(
        family: ColumnFamily => family, family,
        key: &[u8] => key.to_vec(), &key
    ) -> Remaining;
}

handles! {
    //! # Atomic batches of raw keys

    /// Writes raw keys of one region atomically, and returns once they are durable. `operations`
    /// are puts of one family and one time to live.
    ///
    /// # Errors
    /// As [`put`](Self::put), and [`SeveralRegions`](crate::ErrorKind::SeveralRegions) if the keys
    /// are not in one region. Regions split as they grow, so keep keys that must change together in
    /// [transactions](Self::transact_with).
    ///
    /// # Examples
    /// ```
    /// use pinion_client::{ColumnFamily, Operations};
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let mut puts = Operations::default();
    /// puts.put(ColumnFamily::Default, b"point/x", b"3", None);
    /// puts.put(ColumnFamily::Default, b"point/y", b"4", None);
    /// client.batch_put(puts).await?;
    /// assert_eq!(client.get(ColumnFamily::Default, b"point/y").await?.unwrap(), "4");
    /// # Ok(()) });
    /// ```
    batch_put(operations: Operations => operations, operations) -> (), of operations.size_bytes()
        => after operations.check_ttls();
    /// Deletes raw keys of one region atomically, and returns once that is durable.
    ///
    /// # Errors
    /// As [`batch_put`](Self::batch_put).
    ///
    /// # Examples
    /// ```
    /// use pinion_client::ColumnFamily;
    ///
    /// # pinion_client_tests::example(async |client| {
    /// client.put(ColumnFamily::Default, b"point/x", b"3", None).await?;
    /// let keys = [b"point/x".to_vec(), b"point/y".to_vec()];
    /// client.batch_delete(ColumnFamily::Default, &keys).await?;
    /// assert_eq!(client.get(ColumnFamily::Default, b"point/x").await?, None);
    /// # Ok(()) });
    /// ```
    batch_delete(
        family: ColumnFamily => family, family,
        keys: &[Vec<u8>] => keys.to_vec(), &keys
    ) -> (), of keys.iter().map(Vec::len).sum();
}

handles! {
    //! # Ranges of raw keys

    /// Reads one page of a range of raw keys. [`scan_stream`](Self::scan_stream) reads all pages.
    ///
    /// A page may be short, or empty, where many keys were deleted. The range has ended only if
    /// [`Page::resume`] is `None`.
    ///
    /// # Errors
    /// As [`get`](Self::get).
    ///
    /// # Examples
    /// ```
    /// use pinion_client::{ColumnFamily, Scan};
    ///
    /// # pinion_client_tests::example(async |client| {
    /// for key in [b"a", b"b", b"c"] {
    ///     client.put(ColumnFamily::Default, key, b"", None).await?;
    /// }
    /// let first = client.scan(Scan { limit: 2, ..Scan::default() }).await?;
    /// let start = first.resume.unwrap();
    /// let second = client.scan(Scan { start, limit: 2, ..Scan::default() }).await?;
    /// assert_eq!((first.pairs.len(), second.pairs.len(), second.resume), (2, 1, None));
    /// # Ok(()) });
    /// ```
    scan(scan: Scan => scan, scan) -> Page;
    /// Deletes the raw keys from `start` to before `end`, and returns once that is durable. An
    /// empty `end` is the end of all keys.
    ///
    /// # Errors
    /// As [`put`](Self::put). The regions are cleared one after another, so after any error a part
    /// of the range may be deleted.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::{ColumnFamily, tuple};
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let key = tuple::pack(("cache", 1))?;
    /// client.put(ColumnFamily::Default, &key, b"stale", None).await?;
    ///
    /// let (start, end) = tuple::range(("cache",))?;
    /// client.delete_range(ColumnFamily::Default, &start, &end).await?;
    /// assert_eq!(client.get(ColumnFamily::Default, &key).await?, None);
    /// # Ok(()) });
    /// ```
    delete_range(
        family: ColumnFamily => family, family,
        start: &[u8] => start.to_vec(), &start,
        end: &[u8] => end.to_vec(), &end
    ) -> ();
    /// Deletes the raw keys with a prefix. Fails as [`delete_range`](Self::delete_range) does, and
    /// with [`InvalidArgument`](crate::ErrorKind::InvalidArgument) if the prefix is empty.
    delete_prefix(
        family: ColumnFamily => family, family,
        prefix: &[u8] => prefix.to_vec(), &prefix
    ) -> ();
    /// Deletes all raw keys of a family. Fails as [`delete_range`](Self::delete_range) does.
    delete_all(family: ColumnFamily => family, family) -> ();
}

//! Bulk load: any number of raw pairs, with two batches in memory.
//!
//! One batch is in flight, to all its regions at once, while the next one is filled. So the last
//! pair of a key wins, and after a failure all pairs before the failed batch are written.

use super::{Blocking, Client, block_on};
use crate::txn::check_size;
use crate::{ColumnFamily, Error, Operations, Oversized};
use futures_util::future::{BoxFuture, try_join};
use futures_util::stream::{self, Peekable};
use futures_util::{FutureExt as _, Stream, StreamExt as _};
use pinion_capnp::limits::{ENTRY_BYTES_MAX, RequestLimits};
use pinion_capnp::raw::check_ttl;
use std::pin::{Pin, pin};
use std::time::Duration;

/// Bytes that a pair takes in a message beyond its key and value, rounded up.
const PAIR_OVERHEAD_BYTES: usize = 64;

/// Settings of [`Client::bulk_load`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub struct LoadOptions {
    family: ColumnFamily,
    ttl: Option<Duration>,
    batch_bytes_max: usize,
    batch_pairs_max: usize,
}

/// A bulk load that stopped. To continue it, skip `written` pairs and load the rest.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the load stopped after {written} pairs, and may have written some more: {error}")]
#[non_exhaustive]
pub struct LoadError {
    /// This many pairs at the start of the input are written.
    pub written: usize,
    /// Why the next batch failed. It may be written in part.
    pub error: Error,
}

/// # Bulk loads of raw keys
impl Client {
    /// Writes any number of raw pairs, in any order, over all regions. Returns their number once
    /// all are durable. The load is not atomic. If a key comes twice, its last value stays.
    ///
    /// # Errors
    /// The load stops at the first batch that fails, and [`LoadError::written`] says where to go
    /// on. The call timeout applies to each batch.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::LoadOptions;
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let pairs = (0..1000).map(|n| (format!("square/{n:03}"), (n * n).to_string()));
    /// assert_eq!(client.bulk_load(LoadOptions::default(), pairs).await?, 1000);
    /// # Ok(()) });
    /// ```
    pub fn bulk_load<'a, K: AsRef<[u8]> + Send + 'a, V: AsRef<[u8]> + Send + 'a>(
        &'a self,
        options: LoadOptions,
        pairs: impl IntoIterator<Item = (K, V), IntoIter: Send + 'a>,
    ) -> BoxFuture<'a, Result<usize, LoadError>> {
        self.bulk_load_stream(options, stream::iter(pairs))
    }

    /// Like [`Self::bulk_load`], from a stream. A batch is sent when it is full or the stream ends.
    pub fn bulk_load_stream<'a, K: AsRef<[u8]> + Send + 'a, V: AsRef<[u8]> + Send + 'a>(
        &'a self,
        options: LoadOptions,
        pairs: impl Stream<Item = (K, V)> + Send + 'a,
    ) -> BoxFuture<'a, Result<usize, LoadError>> {
        // Without the box, rustc cannot prove a caller `Send` whose source maps references.
        self.load(options, pairs).boxed()
    }

    async fn load<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        options: LoadOptions,
        pairs: impl Stream<Item = (K, V)>,
    ) -> Result<usize, LoadError> {
        let mut pairs = pin!(pairs.peekable());
        let (mut next, mut written) = (options.fill(pairs.as_mut()).await, 0);
        loop {
            let stopped = move |error| LoadError { written, error };
            let batch = next.map_err(stopped)?;
            if batch.is_empty() {
                return Ok(written);
            }
            let (count, filled) = (batch.len(), options.fill(pairs.as_mut()).map(Ok));
            ((), next) = try_join(self.write_batch(batch), filled).await.map_err(stopped)?;
            written += count;
        }
    }

    async fn write_batch(&self, batch: Operations) -> Result<(), Error> {
        Error::check_writes(&self.batch_returning_errors(batch).await?)
    }
}

impl Blocking<'_> {
    /// Writes any number of raw pairs; see [`Client::bulk_load`].
    pub fn bulk_load<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        options: LoadOptions,
        pairs: impl IntoIterator<Item = (K, V)>,
    ) -> Result<usize, LoadError> {
        block_on(self.0.load(options, stream::iter(pairs)))
    }
}

impl Default for LoadOptions {
    fn default() -> Self {
        Self {
            family: ColumnFamily::Default,
            ttl: None,
            batch_bytes_max: 8 << 20,
            batch_pairs_max: RequestLimits::default().operations_max,
        }
    }
}

impl LoadOptions {
    /// The column family of the keys. Default [`ColumnFamily::Default`].
    pub fn family(self, family: ColumnFamily) -> Self {
        Self { family, ..self }
    }

    /// How long the keys live, a millisecond at least. By default they do not expire.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { ttl: Some(ttl), ..self }
    }

    /// Bytes of a batch at most; one pair always fits. Default 8 MiB. Smaller batches cost more
    /// round trips. A store closes the connection on one above its `limits.message_max`.
    pub fn batch_bytes_max(self, bytes: usize) -> Self {
        Self { batch_bytes_max: bytes.min(ENTRY_BYTES_MAX), ..self }
    }

    /// Pairs of a batch at most; one pair always fits. Default 16,384, the stores' default limit.
    pub fn batch_pairs_max(self, count: usize) -> Self {
        Self { batch_pairs_max: count.max(1), ..self }
    }

    /// Takes the next batch from `pairs`. It is empty at their end.
    async fn fill<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        self,
        mut pairs: Pin<&mut Peekable<impl Stream<Item = (K, V)>>>,
    ) -> Result<Operations, Error> {
        check_ttl(self.ttl)?;
        let (mut batch, mut bytes) = (Operations::default(), 0);
        while batch.len() < self.batch_pairs_max {
            let Some((key, value)) = pairs.as_mut().peek().await else { break };
            let (key, value) = (key.as_ref(), value.as_ref());
            bytes += key.len() + value.len() + PAIR_OVERHEAD_BYTES;
            if bytes > self.batch_bytes_max && !batch.is_empty() {
                break;
            }
            check_size(
                Oversized::other("a pair's bytes"),
                ENTRY_BYTES_MAX,
                key.len() + value.len(),
            )?;
            batch.put(self.family, key, value, self.ttl);
            pairs.next().await;
        }
        Ok(batch)
    }
}

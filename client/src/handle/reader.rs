//! The reads that snapshots and transactions have in common.

use super::{
    BlockingSnapshot, BlockingTransaction, ScanIter, ScanStream, SendSnapshot, SendTransaction,
    Versioned,
};
use crate::{Error, TxnRange};
use bytes::Bytes;
use futures_util::Stream;

/// Reads transactional keys: a [`SendSnapshot`] or a [`SendTransaction`].
///
/// # Examples
/// ```
/// use pinion_client::{At, Error, Reader, TxnOptions};
///
/// async fn is_open(reader: &impl Reader) -> Result<bool, Error> {
///     Ok(reader.get(b"closed").await?.is_none())
/// }
///
/// # pinion_client_tests::example(async |client| {
/// let txn = client.begin(TxnOptions::default()).await?;
/// txn.put(b"closed", b"yes")?;
/// assert!(!is_open(&txn).await?);
/// assert!(is_open(&client.snapshot(At::Now).await?).await?);
/// # Ok(()) });
/// ```
pub trait Reader: Sync {
    /// Returns the value of a key, or `None` if it is absent.
    fn get(&self, key: &[u8]) -> impl Future<Output = Result<Option<Bytes>, Error>> + Send;

    /// Returns the values of several keys, in their order.
    fn batch_get(
        &self,
        keys: &[impl AsRef<[u8]> + Sync],
    ) -> impl Future<Output = Result<Vec<Option<Bytes>>, Error>> + Send;

    /// Like [`Self::batch_get`], with the version of each key.
    fn get_versioned(
        &self,
        keys: &[impl AsRef<[u8]> + Sync],
    ) -> impl Future<Output = Result<Vec<Versioned>, Error>> + Send;

    /// Returns the pairs of a range as a stream.
    fn scan(&self, range: impl Into<TxnRange>) -> ScanStream<'_>;

    /// Like [`Self::scan`], with the version of each key.
    fn scan_versioned(
        &self,
        range: impl Into<TxnRange>,
    ) -> impl Stream<Item = Result<Versioned, Error>> + Send + Unpin;
}

/// A [`Reader`] that blocks the thread: a [`BlockingSnapshot`] or a [`BlockingTransaction`].
pub trait BlockingReader {
    /// Returns the value of a key, or `None` if it is absent.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error>;

    /// Returns the values of several keys, in their order.
    fn batch_get(&self, keys: &[impl AsRef<[u8]>]) -> Result<Vec<Option<Bytes>>, Error>;

    /// Like [`Self::batch_get`], with the version of each key.
    fn get_versioned(&self, keys: &[impl AsRef<[u8]>]) -> Result<Vec<Versioned>, Error>;

    /// Returns the pairs of a range.
    fn scan(&self, range: impl Into<TxnRange>) -> ScanIter<'_>;

    /// Like [`Self::scan`], with the version of each key.
    fn scan_versioned(
        &self,
        range: impl Into<TxnRange>,
    ) -> impl Iterator<Item = Result<Versioned, Error>>;
}

/// Implements both traits by the types' own methods of the same names.
macro_rules! readers {
    ($send:ty, $blocking:ty) => {
        impl Reader for $send {
            fn get(&self, key: &[u8]) -> impl Future<Output = Result<Option<Bytes>, Error>> + Send {
                self.get(key)
            }

            fn batch_get(
                &self,
                keys: &[impl AsRef<[u8]> + Sync],
            ) -> impl Future<Output = Result<Vec<Option<Bytes>>, Error>> + Send {
                self.batch_get(keys)
            }

            fn get_versioned(
                &self,
                keys: &[impl AsRef<[u8]> + Sync],
            ) -> impl Future<Output = Result<Vec<Versioned>, Error>> + Send {
                self.get_versioned(keys)
            }

            fn scan(&self, range: impl Into<TxnRange>) -> ScanStream<'_> {
                self.scan(range)
            }

            fn scan_versioned(
                &self,
                range: impl Into<TxnRange>,
            ) -> impl Stream<Item = Result<Versioned, Error>> + Send + Unpin {
                self.scan_versioned(range)
            }
        }

        impl BlockingReader for $blocking {
            #[inline]
            fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
                self.get(key)
            }

            fn batch_get(&self, keys: &[impl AsRef<[u8]>]) -> Result<Vec<Option<Bytes>>, Error> {
                self.batch_get(keys)
            }

            fn get_versioned(&self, keys: &[impl AsRef<[u8]>]) -> Result<Vec<Versioned>, Error> {
                self.get_versioned(keys)
            }

            fn scan(&self, range: impl Into<TxnRange>) -> ScanIter<'_> {
                self.scan(range)
            }

            fn scan_versioned(
                &self,
                range: impl Into<TxnRange>,
            ) -> impl Iterator<Item = Result<Versioned, Error>> {
                self.scan_versioned(range)
            }
        }
    };
}

readers!(SendSnapshot, BlockingSnapshot);
readers!(SendTransaction, BlockingTransaction);

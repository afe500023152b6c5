//! Reads that return the versions of transactional keys, and writes on conditions.

use super::{BlockingSnapshot, BlockingTransaction, SendSnapshot, SendTransaction, block_on};
use crate::{Condition, Error, Timestamp, TxnPage, TxnRange};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt as _, TryStreamExt as _};
use pinion_capnp::txn::{Found, TxnPair};
use pinion_txn::{Change, Key, Mutation};

/// A transactional key with its value and its version.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Versioned {
    /// The key.
    pub key: Vec<u8>,
    /// `None` if the key is absent.
    pub value: Option<Bytes>,
    /// The timestamp of its last change, for [`Condition::UnchangedSince`]. It is 0 if the store
    /// knows of none, and for a transaction's own write.
    pub version: Timestamp,
}

/// # Versions and conditions
impl SendTransaction {
    /// Like [`Self::batch_get`], with the version of each key.
    pub fn get_versioned(
        &self,
        keys: &[impl AsRef<[u8]>],
    ) -> impl Future<Output = Result<Vec<Versioned>, Error>> {
        self.open_steps.track(async move {
            let stored = stored(keys);
            Ok(named(keys, self.read(async move |it| it.versions(stored).await).await?))
        })
    }

    /// Like [`Self::scan`], with the version of each key.
    pub fn scan_versioned(
        &self,
        range: impl Into<TxnRange>,
    ) -> impl Stream<Item = Result<Versioned, Error>> + Send + Unpin {
        pairs(self.begin_scan(range.into()), |range| self.scan_page(range))
    }

    /// Like [`Self::put`], but the commit fails with
    /// [`ConditionFailed`](crate::ErrorKind::ConditionFailed) unless the condition holds for the
    /// newest version that others have committed.
    ///
    /// # Errors
    /// As [`Self::put`], and if the transaction has changed or checked the key already.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::{At, Changes, Condition, ErrorKind, TxnOptions};
    ///
    /// # pinion_client_tests::example(async |client| {
    /// client.atomic_write(Changes::default().put(b"page", b"draft")).await?;
    /// let shown = client.snapshot(At::Now).await?.get_versioned(&["page"]).await?.remove(0);
    /// client.atomic_write(Changes::default().put(b"page", b"edited meanwhile")).await?;
    ///
    /// let txn = client.begin(TxnOptions::default()).await?;
    /// txn.put_if(Condition::UnchangedSince(shown.version), b"page", b"final").await?;
    /// assert_eq!(txn.commit().await.unwrap_err().kind(), ErrorKind::ConditionFailed);
    /// # Ok(()) });
    /// ```
    pub fn put_if(
        &self,
        condition: Condition,
        key: &[u8],
        value: &[u8],
    ) -> impl Future<Output = Result<(), Error>> {
        self.open_steps.track(self.change_if(
            condition,
            key,
            Change::Put(Bytes::copy_from_slice(value)),
        ))
    }

    /// Like [`Self::delete`], on a condition as in [`Self::put_if`].
    pub fn delete_if(
        &self,
        condition: Condition,
        key: &[u8],
    ) -> impl Future<Output = Result<(), Error>> {
        self.open_steps.track(self.change_if(condition, key, Change::Delete))
    }

    /// Like [`Self::check`], on a condition as in [`Self::put_if`].
    pub fn check_if(
        &self,
        condition: Condition,
        key: &[u8],
    ) -> impl Future<Output = Result<(), Error>> {
        self.open_steps.track(self.change_if(condition, key, Change::Check))
    }

    async fn change_if(
        &self,
        condition: Condition,
        key: &[u8],
        change: Change,
    ) -> Result<(), Error> {
        let mutation = Mutation { key: Key::new(key), change, condition: Some(condition) };
        self.read(async move |transaction| transaction.mutate(mutation)).await
    }
}

/// # Versions
impl SendSnapshot {
    /// Like [`Self::batch_get`], with the version of each key.
    pub async fn get_versioned(&self, keys: &[impl AsRef<[u8]>]) -> Result<Vec<Versioned>, Error> {
        let stored = stored(keys);
        Ok(named(keys, self.clone().read(async move |it| it.versions(&stored).await).await?))
    }

    /// Like [`Self::scan`], with the version of each key.
    pub fn scan_versioned(
        &self,
        range: impl Into<TxnRange>,
    ) -> impl Stream<Item = Result<Versioned, Error>> + Send + Unpin {
        pairs(range.into(), |range| self.clone().read(async move |it| it.scan_page(&range).await))
    }
}

macro_rules! blocking_reads {
    () => {
        /// Like `batch_get`, with the version of each key.
        pub fn get_versioned(&self, keys: &[impl AsRef<[u8]>]) -> Result<Vec<Versioned>, Error> {
            block_on(self.0.get_versioned(keys))
        }

        /// Like `scan`, with the version of each key.
        pub fn scan_versioned(
            &self,
            range: impl Into<TxnRange>,
        ) -> impl Iterator<Item = Result<Versioned, Error>> {
            let mut pairs = self.0.scan_versioned(range);
            std::iter::from_fn(move || block_on(pairs.next()))
        }
    };
}

/// # Versions and conditions
impl BlockingTransaction {
    blocking_reads!();

    /// Like [`SendTransaction::put_if`], but blocks the thread.
    #[inline]
    pub fn put_if(&self, condition: Condition, key: &[u8], value: &[u8]) -> Result<(), Error> {
        block_on(self.0.put_if(condition, key, value))
    }

    /// Like [`SendTransaction::delete_if`], but blocks the thread.
    #[inline]
    pub fn delete_if(&self, condition: Condition, key: &[u8]) -> Result<(), Error> {
        block_on(self.0.delete_if(condition, key))
    }

    /// Like [`SendTransaction::check_if`], but blocks the thread.
    #[inline]
    pub fn check_if(&self, condition: Condition, key: &[u8]) -> Result<(), Error> {
        block_on(self.0.check_if(condition, key))
    }
}

/// # Versions
impl BlockingSnapshot {
    blocking_reads!();
}

fn stored(keys: &[impl AsRef<[u8]>]) -> Vec<Key> {
    keys.iter().map(|key| Key::new(key.as_ref())).collect()
}

fn named(keys: &[impl AsRef<[u8]>], found: Vec<Found>) -> Vec<Versioned> {
    let pairs = super::owned(keys).into_iter().zip(found);
    pairs.map(|(key, it)| Versioned { key, value: it.value, version: it.commit_ts }).collect()
}

/// The pairs of a range. It reads a page when it is needed, and ends after an error.
fn pairs<'a, F>(
    range: TxnRange,
    read: impl Fn(TxnRange) -> F + Send + 'a,
) -> stream::Fuse<BoxStream<'a, Result<Versioned, Error>>>
where
    F: Future<Output = Result<TxnPage, Error>> + Send + 'a,
{
    let pages = stream::try_unfold(Some(range), move |rest: Option<TxnRange>| {
        let asked = rest.map(|range| (read(range.clone()), range));
        async move {
            let Some((page, range)) = asked else { return Ok::<_, Error>(None) };
            let page = page.await?;
            let rest = range.after(&page);
            let versioned = |TxnPair { key, value, commit_ts }| {
                Ok(Versioned { key, value: Some(value), version: commit_ts })
            };
            Ok(Some((stream::iter(page.pairs.into_iter().map(versioned)), rest)))
        }
    });
    pages.try_flatten().boxed().fuse()
}

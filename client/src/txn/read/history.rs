//! Lists the versions of a key that garbage collection has kept.

use super::Snapshot;
use crate::txn::{TxnClient, TxnOptions};
use crate::{Error, Timestamp, TxnRefusal};
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::{self, LocalBoxStream};
use pinion_txn::Key;

/// A version of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    /// From when on it was visible.
    pub commit_ts: Timestamp,
    /// The value; `None` if the key was deleted.
    pub value: Option<Bytes>,
}

impl TxnClient {
    /// The versions of a key, the newest first, as a stream that holds one at a time.
    pub(crate) fn history_stream<'a>(
        &'a self,
        key: &'a [u8],
    ) -> LocalBoxStream<'a, Result<Version, Error>> {
        let next = move |newer: Option<Timestamp>| async move {
            let version = self.version_before(key, newer).await?;
            let commit_ts = version.as_ref().map(|version| version.commit_ts);
            Ok(version.map(|version| (version, commit_ts)))
        };
        stream::try_unfold(None, next).boxed_local()
    }

    /// The version of a key before the commit at `newer`. Without that it is the newest one.
    async fn version_before(
        &self,
        key: &[u8],
        newer: Option<Timestamp>,
    ) -> Result<Option<Version>, Error> {
        let read_ts = match newer {
            Some(commit_ts) => Timestamp(commit_ts.0 - 1),
            None => self.timestamp().await?,
        };
        if read_ts == Timestamp::ZERO {
            return Ok(None);
        }
        let snapshot = Snapshot::new(self.clone(), read_ts, &TxnOptions::default());
        let found = match snapshot.versions(&[Key::new(key)]).await {
            // Older versions may have been removed.
            Err(Error::Txn(TxnRefusal::TooOld(_))) if newer.is_some() => return Ok(None),
            found => found?.pop().unwrap_or_default(),
        };
        let version = Version { commit_ts: found.commit_ts, value: found.value };
        Ok(Some(version).filter(|version| version.commit_ts != Timestamp::ZERO))
    }
}

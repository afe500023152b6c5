//! The versions of keys: which ones are kept, and what they are.

use super::{Snapshot, TxnOptions};
use crate::Error;
use crate::cluster::Cluster;
use bytes::Bytes;
use pinion_capnp::interface::Method;
use pinion_capnp::txn::{GcBarrier, GetSafePoints, SafePointsReport, TxnKv};
use pinion_types::key::Zone;
use pinion_types::{Timestamp, TxnRefusal};

/// A version of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    /// From when on it was visible.
    pub commit_ts: Timestamp,
    /// The value; `None` if the key was deleted.
    pub value: Option<Bytes>,
}

impl Cluster {
    /// Which transactions and snapshots are still served, and who holds old versions.
    pub async fn safe_points(&self) -> Result<SafePointsReport, Error> {
        self.ask_scheduler(&GetSafePoints).await
    }

    /// Keeps what is visible at a timestamp, for as long as the owner renews the barrier. A
    /// `ttl_ms` of 0 removes it.
    pub async fn set_gc_barrier(&self, barrier: GcBarrier) -> Result<SafePointsReport, Error> {
        self.change_at_system_region(true, async |connection| connection.ask_txn(&barrier).await)
            .await
    }

    /// The versions of a key that are still there, the newest first, `limit` at most.
    pub async fn history(&self, key: &[u8], limit: usize) -> Result<Vec<Version>, Error> {
        let mut versions = Vec::new();
        let mut read_ts = self.timestamp().await?;
        while versions.len() < limit && read_ts > Timestamp::ZERO {
            let snapshot = Snapshot::new(self.clone(), read_ts, &TxnOptions::default());
            let found = match snapshot.find(&[key.to_vec()]).await {
                // What is older may be removed.
                Err(Error::Txn(TxnRefusal::TooOld(_))) if !versions.is_empty() => break,
                found => found?.pop().unwrap_or_default(),
            };
            if found.commit_ts == Timestamp::ZERO {
                break;
            }
            read_ts = Timestamp(found.commit_ts.0 - 1);
            versions.push(Version { commit_ts: found.commit_ts, value: found.value });
        }
        Ok(versions)
    }

    /// Asks whoever leads the system region.
    pub(crate) async fn ask_scheduler<C: Method<TxnKv>>(
        &self,
        call: &C,
    ) -> Result<C::Answer, Error> {
        let mut retry = self.retry();
        loop {
            let outcome = match self.locate(&[Zone::System.prefix()]).await {
                Err(failure) => Err(failure),
                Ok(entry) => {
                    let ask =
                        async |connection: &pinion_capnp::Client| connection.ask_txn(call).await;
                    self.at_leader(&entry, false, &retry, ask).await
                }
            };
            match outcome {
                Ok(answer) => return Ok(answer),
                Err(failure) => {
                    // Who leads answers at once: the next store gets no more time than this one.
                    retry.answered();
                    retry.after(failure).await?;
                }
            }
        }
    }
}

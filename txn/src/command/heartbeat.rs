//! The heartbeat of a transaction's client.

use super::facts::Needs;
use super::{Command, Decided, Facts, Undecided, ended, put_lock};
use crate::record::{LockSummary, NewLock};
use crate::{Clock, Key, Reader, WriteSink};
use bytes::Bytes;
use pinion_types::{Timestamp, TxnRefusal};
use std::ops::Deref;

/// Extends a transaction's time to live.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// The transaction.
    pub start_ts: Timestamp,
    /// Its primary key.
    pub primary: Key,
    /// For how long it lives after its start, in milliseconds. A shorter time than before changes
    /// nothing.
    pub ttl_ms: u64,
}

impl Command for Heartbeat {
    /// For how long the transaction lives after its start, in milliseconds.
    type Answer = u64;

    fn keys(&self) -> impl Iterator<Item = &Key> {
        std::iter::once(&self.primary)
    }

    fn latest_ts(&self) -> Timestamp {
        self.start_ts
    }

    async fn read<R: Reader>(&self, region: &R) -> Result<Vec<Facts<R::Value>>, R::Error> {
        Ok(vec![Facts::read(region, &self.primary, self.start_ts, Needs::LockValue).await?])
    }

    fn decide<V: Deref<Target = [u8]>>(
        &self,
        facts: &[Facts<V>],
        _clock: &mut Clock,
        to: &mut impl WriteSink,
    ) -> Result<Decided<u64>, Undecided> {
        let [facts] = facts else { unreachable!("a heartbeat has one key") };
        let Some(lock) = &facts.own_lock else {
            let not_found = || TxnRefusal::LockNotFound(self.primary.caller_key());
            return Err(facts.outcome.map_or_else(not_found, ended).into());
        };
        let ttl_ms = lock.summary.ttl_ms.max(self.ttl_ms);
        if ttl_ms > lock.summary.ttl_ms {
            let summary = LockSummary { ttl_ms, ..lock.summary.clone() };
            let secondaries: Vec<_> = lock.secondaries().map(Bytes::copy_from_slice).collect();
            let lock_now = NewLock { summary: &summary, secondaries: &secondaries };
            put_lock(&self.primary, lock_now, lock.stored(), to);
        }
        Ok(Decided::invisible(ttl_ms))
    }
}

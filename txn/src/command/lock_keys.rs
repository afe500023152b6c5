//! The read that comes with pessimistic locks. The locks themselves are in
//! [`LockQueues`](crate::lock_queue::LockQueues).

use super::facts::Needs;
use super::{Command, Decided, Facts, Undecided, ended};
use crate::record::Version;
use crate::{Clock, Key, Reader, WriteSink};
use bytes::Bytes;
use pinion_types::{Refusal, Timestamp, TxnRefusal};
use std::ops::Deref;

/// Bytes of the values of one answer at most. The caller reads the others like any key.
const VALUES_BYTES_MAX: usize = 64 << 10;

/// Reads the newest versions of keys for a transaction that wants to lock them. It writes nothing,
/// and its answer is true whether or not the transaction has the locks.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LockKeys {
    /// The transaction.
    pub start_ts: Timestamp,
    /// The timestamp of its snapshot.
    pub read_ts: Timestamp,
    /// The keys, sorted, each once.
    pub keys: Vec<Key>,
    /// Whether the caller needs no versions.
    pub keys_only: bool,
    /// Whether the transaction has locks from earlier calls.
    pub has_locks: bool,
    /// How long the call waits with locks until the caller wants to report that; 0 for no limit.
    pub report_after_ms: u16,
    /// The time that the whole transaction has left; 0 for no limit.
    pub time_left_ms: u32,
}

/// The newest versions of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Newest {
    /// A read at this timestamp gives these versions. It is the transaction's `read_ts`, unless a
    /// version or the commit of an earlier owner is later.
    pub read_ts: Timestamp,
    /// The value and the `commit_ts` of the first keys, as many as fit an answer.
    pub versions: Vec<(Option<Bytes>, Timestamp)>,
}

impl LockKeys {
    /// A request for keys in any order.
    pub fn new(start_ts: Timestamp, read_ts: Timestamp, mut keys: Vec<Key>) -> Self {
        keys.sort_unstable();
        keys.dedup();
        Self {
            start_ts,
            read_ts,
            keys,
            keys_only: false,
            has_locks: false,
            report_after_ms: 0,
            time_left_ms: 0,
        }
    }
}

impl Command for LockKeys {
    type Answer = Newest;

    fn keys(&self) -> impl Iterator<Item = &Key> {
        self.keys.iter()
    }

    fn latest_ts(&self) -> Timestamp {
        self.start_ts.max(self.read_ts)
    }

    fn follows_cleanups_as(&self) -> Option<Timestamp> {
        Some(self.start_ts)
    }

    async fn read<R: Reader>(&self, region: &R) -> Result<Vec<Facts<R::Value>>, R::Error> {
        let (mut facts, mut bytes) = (Vec::with_capacity(self.keys.len()), 0);
        for key in &self.keys {
            let mut found = Facts::read(region, key, self.start_ts, Needs::Lock).await?;
            found.read_last_check(region, key).await?;
            bytes += found.newest.as_ref().and_then(Version::value_len).unwrap_or(0);
            if found.unread().is_some() && !self.keys_only && bytes <= VALUES_BYTES_MAX {
                Box::pin(found.read_value(region, key)).await?;
            }
            facts.push(found);
        }
        Ok(facts)
    }

    fn decide<V: Deref<Target = [u8]>>(
        &self,
        facts: &[Facts<V>],
        clock: &mut Clock,
        _: &mut impl WriteSink,
    ) -> Result<Decided<Newest>, Undecided> {
        if let Some(outcome) = facts.iter().find_map(|there| there.outcome) {
            return Err(ended(outcome).into());
        }
        if facts.iter().any(|there| there.is_own(self.start_ts)) {
            let refusal = Refusal::invalid("the transaction has begun to commit");
            return Err(TxnRefusal::from(refusal).into());
        }
        if self.start_ts < clock.txn_safe_point() {
            return Err(TxnRefusal::TooOld(clock.txn_safe_point()).into());
        }
        for (key, facts) in self.keys.iter().zip(facts) {
            if let Some(lock) = &facts.lock {
                return Err(Undecided::Blocked(lock.info(key)));
            }
        }
        let newest = || facts.iter().map(|there| there.newest.as_ref());
        let commit_ts =
            |version: Option<&Version<V>>| version.map_or(Timestamp::ZERO, |it| it.commit_ts);
        let read_ts = match facts.iter().map(Facts::last_commit_ts).max().unwrap_or_default() {
            // The later the snapshot, the fewer of the next keys move it again.
            last if last > self.read_ts => last.max(clock.issued_ts()),
            _ => self.read_ts,
        };
        clock.check_read(read_ts)?;
        clock.admit_blocked(read_ts)?;
        let mut bytes = 0;
        let fitting = newest().take_while(|version| {
            bytes += version.and_then(Version::value_len).unwrap_or(0);
            // A cleanup in flight may have freed the budget for a value that was not read.
            version.and_then(Version::unread).is_none()
                && !self.keys_only
                && bytes <= VALUES_BYTES_MAX
        });
        let copy = |version: Option<&Version<V>>| {
            (version.and_then(Version::value).map(Bytes::copy_from_slice), commit_ts(version))
        };
        Ok(Decided::invisible(Newest { read_ts, versions: fitting.map(copy).collect() }))
    }
}

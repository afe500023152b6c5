//! What became of a transaction, asked at its primary key.

use super::facts::Needs;
use super::{Command, Decided, Facts, Undecided, put_lock, roll_back_lock};
use crate::lock_queue::PESSIMISTIC_TTL_MS;
use crate::record::{Lock, LockSummary, NewLock, OutcomeRecord};
use crate::{Clock, Key, Reader, WriteSink};
use pinion_types::key::Escaped;
use pinion_types::txn_refusal::is_expired;
use pinion_types::{LockInfo, Refusal, Timestamp, TxnRefusal};
use std::ops::Deref;

/// Asks what became of a transaction. If somebody is blocked by one of its locks, the transaction
/// is rolled back if it has expired, and otherwise commits above that reader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckTxnStatus {
    /// The transaction.
    pub start_ts: Timestamp,
    /// Its primary key.
    pub primary: Key,
    /// Who is blocked; `None` if the transaction's own client asks, which changes nothing.
    pub reader: Option<BlockedReader>,
}

/// A caller that has met a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockedReader {
    /// The timestamp at which it reads, or above which it wants the transaction to commit. It must
    /// be issued.
    pub read_ts: Timestamp,
    /// The `ttl_ms` of the lock that it has met.
    pub ttl_ms: u64,
}

/// What is known of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnStatus {
    /// It is committed at this timestamp.
    Committed(Timestamp),
    /// It is rolled back.
    RolledBack,
    /// Its primary key is locked. With two-phase commit it will commit at the lock's
    /// `min_commit_ts` or later, above the blocked reader.
    Locked(LockInfo),
    /// It is committed if all these keys are locked too: callers' keys. Ask with
    /// [`CheckSecondaryLocks`](super::CheckSecondaryLocks).
    LockedAsync(LockInfo, Vec<Vec<u8>>),
    /// The primary key is not locked yet. If it will be, the transaction commits above the blocked
    /// reader.
    NotLocked,
}

impl Command for CheckTxnStatus {
    type Answer = TxnStatus;

    fn keys(&self) -> impl Iterator<Item = &Key> {
        std::iter::once(&self.primary)
    }

    fn latest_ts(&self) -> Timestamp {
        self.reader.map_or(self.start_ts, |reader| reader.read_ts.max(self.start_ts))
    }

    fn inquires_about(&self) -> Option<Timestamp> {
        Some(self.start_ts)
    }

    async fn read<R: Reader>(&self, region: &R) -> Result<Vec<Facts<R::Value>>, R::Error> {
        Ok(vec![Facts::read(region, &self.primary, self.start_ts, Needs::LockValue).await?])
    }

    fn decide<V: Deref<Target = [u8]>>(
        &self,
        facts: &[Facts<V>],
        clock: &mut Clock,
        to: &mut impl WriteSink,
    ) -> Result<Decided<TxnStatus>, Undecided> {
        let [facts] = facts else { unreachable!("a transaction has one primary key") };
        // The caller has met a pessimistic lock, so this key need not be the primary one.
        if self.reader.is_some_and(|reader| reader.ttl_ms == PESSIMISTIC_TTL_MS)
            && facts.outcome.is_none()
        {
            return Ok(Decided::invisible(TxnStatus::NotLocked));
        }
        if let Some(lock) = &facts.own_lock {
            self.check_primary(&lock.summary)?;
            return self.decide_locked(facts, lock, clock, to);
        }
        let status = match facts.outcome {
            Some(OutcomeRecord::Committed(commit_ts)) => TxnStatus::Committed(commit_ts),
            Some(OutcomeRecord::RolledBack) => TxnStatus::RolledBack,
            // What became of it may have been removed.
            None if self.start_ts < clock.gc_safe_point() => {
                return Err(TxnRefusal::TooOld(clock.gc_safe_point()).into());
            }
            None => match self.reader {
                None => TxnStatus::NotLocked,
                Some(reader) if is_over(self.start_ts, reader.ttl_ms, clock) => {
                    roll_back_lock(&self.primary, self.start_ts, facts, to);
                    TxnStatus::RolledBack
                }
                Some(reader) => {
                    clock.admit_blocked(reader.read_ts)?;
                    TxnStatus::NotLocked
                }
            },
        };
        Ok(Decided::invisible(status))
    }
}

impl CheckTxnStatus {
    /// Refuses a question at another key than the transaction's primary one. The answer would hold
    /// for that key alone.
    fn check_primary(&self, lock: &LockSummary) -> Result<(), TxnRefusal> {
        let asked = self.primary.caller_key();
        if lock.primary[..] == asked[..] {
            return Ok(());
        }
        Err(Refusal::invalid(format!(
            "the primary key of transaction {} is {}, not {}",
            self.start_ts,
            Escaped(&lock.primary),
            Escaped(&asked)
        ))
        .into())
    }

    fn decide_locked<V: Deref<Target = [u8]>>(
        &self,
        facts: &Facts<V>,
        lock: &Lock<V>,
        clock: &Clock,
        to: &mut impl WriteSink,
    ) -> Result<Decided<TxnStatus>, Undecided> {
        let info = lock.summary.info(&self.primary);
        if lock.summary.is_async {
            let secondaries = lock.secondaries().map(<[u8]>::to_vec).collect();
            return Ok(Decided::invisible(TxnStatus::LockedAsync(info, secondaries)));
        }
        let Some(reader) = self.reader else {
            return Ok(Decided::invisible(TxnStatus::Locked(info)));
        };
        if is_over(self.start_ts, lock.summary.ttl_ms, clock) {
            roll_back_lock(&self.primary, self.start_ts, facts, to);
            return Ok(Decided::invisible(TxnStatus::RolledBack));
        }
        if lock.summary.min_commit_ts > reader.read_ts {
            return Ok(Decided::invisible(TxnStatus::Locked(info)));
        }
        if reader.read_ts > clock.issued_ts() {
            return Err(Undecided::NeedsTimestamp);
        }
        let min_commit_ts = reader.read_ts.next();
        let summary = LockSummary { min_commit_ts, ..lock.summary.clone() };
        let pushed = NewLock { summary: &summary, secondaries: &[] };
        put_lock(&self.primary, pushed, lock.stored(), to);
        Ok(Decided::invisible(TxnStatus::Locked(summary.info(&self.primary))))
    }
}

/// Whether others may roll a transaction back: its client has been silent for too long, by the
/// oracle's time, or it is older than the transactions that are still served.
pub(super) fn is_over(start_ts: Timestamp, ttl_ms: u64, clock: &Clock) -> bool {
    is_expired(start_ts, ttl_ms, clock.issued_ts()) || start_ts < clock.txn_safe_point()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{CommitPath, Prewrite};
    use crate::testing::MapRegion;
    use crate::{Change, Mutation};

    #[test]
    fn only_the_primary_key_says_what_became_of_a_transaction() {
        let (mut region, mut clock) = (MapRegion::default(), Clock::new(Timestamp::ZERO));
        clock.start(Timestamp::ZERO, Timestamp::ZERO);
        clock.learn_issued(Timestamp(5));
        let keys = [b"a", b"b"].map(|key| Key::new(key));
        let prewrite = Prewrite {
            start_ts: Timestamp(5),
            read_ts: Some(Timestamp(5)),
            observed_ts: Timestamp::ZERO,
            primary: keys[0].clone(),
            ttl_ms: 3000,
            mutations: keys.iter().map(|key| Mutation::new(key.clone(), Change::Delete)).collect(),
            path: CommitPath::TwoPhase,
        };
        region.run(&prewrite, &mut clock).unwrap();
        let mut ask = |primary: &Key| {
            let primary = primary.clone();
            let question = CheckTxnStatus { start_ts: Timestamp(5), primary, reader: None };
            region.run(&question, &mut clock)
        };
        assert!(matches!(ask(&keys[0]), Ok(TxnStatus::Locked(_))));
        let refused = ask(&keys[1]).unwrap_err();
        assert!(matches!(refused, Undecided::Refused(TxnRefusal::Store(_))), "{refused:?}");
    }
}

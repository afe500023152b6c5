//! Ends a commit that cannot go on: rolls it back, unless it turns out to be committed.

use super::{Committer, refused_key};
use crate::call::Retry;
use crate::routing::Failure;
use crate::{ClientError, ComputeError, Error};
use pinion_txn::Key;
use pinion_txn::command::{BatchRollback, CommitPath};
use pinion_txn::lock_queue::PESSIMISTIC_TTL_MS;
use pinion_types::{LockInfo, Refusal, Timestamp, TxnRefusal};
use std::time::Duration;

impl Committer<'_> {
    /// Whether a busy store has refused a prewrite before it wrote anything. On other paths than
    /// the one-phase commit, the store may have locked some of the keys.
    pub(super) fn was_shed(&self, failure: &Failure) -> bool {
        self.path == CommitPath::OnePhase
            && matches!(
                failure,
                Failure::Again(ClientError::Refused(Refusal::ServerBusy { .. }), _)
            )
    }

    /// The time is over, and prewrites may have been sent: finds out what they came to.
    pub(super) async fn end_late(&mut self, keys: &[Key], late: Error) -> Result<Timestamp, Error> {
        // A key whose computed change has failed is not locked, so one rollback there settles it.
        let refusal = match &late {
            Error::Compute(
                ComputeError::NotANumber(key) | ComputeError::OutOfBounds { key, .. },
            ) => TxnRefusal::ConditionFailed(key.clone()),
            _ => Refusal::TimedOut.into(),
        };
        match self.give_up(keys, refusal).await {
            Err(error) if !error.is_undetermined() => Err(late),
            outcome => outcome,
        }
    }

    /// Gives up, because a quota has kept it from locking a key.
    pub(super) async fn end_over_quota(
        &mut self,
        keys: &[Key],
        unlocked: &Key,
        error: Error,
    ) -> Result<Timestamp, Error> {
        self.over_quota = Some(Box::new(unlocked.clone()));
        Box::pin(self.end_late(keys, error)).await
    }

    /// Makes sure that the transaction can never commit, and says why. Finds out if it has.
    pub(super) async fn give_up(
        &mut self,
        keys: &[Key],
        refusal: TxnRefusal,
    ) -> Result<Timestamp, Error> {
        let start_ts = self.transaction.start_ts.get();
        let mut retry = Retry::new(Duration::from_secs(1));
        // An election can take longer than that, so the rollback also has the commit's time.
        retry.deadline = retry.deadline.max(self.retry.deadline);
        let over_quota = self.over_quota.take().map(|key| *key);
        let is_over_quota = over_quota.is_some();
        let refused = over_quota.or(refused_key(&refusal)).filter(|key| keys.contains(key));
        self.transaction.footprint.borrow_mut().of_commit = keys.to_vec();
        // Every prewrite has its answer, and one was refused. The rollback records of a key's
        // waiters would hold up its owner, and those of refused writers would take a quota's space.
        let needs_no_record = matches!(
            refusal,
            TxnRefusal::Conflict { .. }
                | TxnRefusal::Locked(LockInfo { ttl_ms: PESSIMISTIC_TTL_MS, .. })
        );
        // A one-phase commit has written nothing if a busy store has refused all its prewrites.
        let is_shed = self.path == CommitPath::OnePhase
            && matches!(refusal, TxnRefusal::Store(Refusal::TimedOut));
        if !self.is_doubtful && (needs_no_record || is_over_quota || is_shed) {
            if self.may_have_locks.get() {
                self.txns.resolve_regions(start_ts, None, keys.to_vec());
            }
            return Err(Error::from_txn(refusal));
        }
        // One-phase and two-phase: the primary key decides. Async: any key that is not locked.
        for key in std::iter::once(&self.primary).chain(&refused).chain(keys) {
            let rollback = BatchRollback { start_ts, keys: vec![key.clone()] };
            match Box::pin(self.txns.txn_at(key.stored(), &mut retry, &rollback)).await {
                Ok(Ok(())) => {
                    self.txns.resolve_regions(start_ts, None, keys.to_vec());
                    return Err(Error::from_txn(refusal));
                }
                Ok(Err(TxnRefusal::Committed(commit_ts))) => return Ok(commit_ts),
                // The key is locked for the async commit: try another one.
                Ok(Err(TxnRefusal::Locked(_))) => {}
                // Nothing of it was written, or it expires without its client.
                Ok(Err(TxnRefusal::TooOld(_))) if !self.is_doubtful => {
                    return Err(Error::from_txn(refusal));
                }
                // No store takes a call with this key, so it can never be locked.
                Err(Error::Refused(Refusal::TooLarge { .. })) => {
                    return Err(Error::from_txn(refusal));
                }
                Ok(Err(_)) | Err(_) => return Err(self.undetermined()),
            }
        }
        // All keys are locked: the transaction is committed.
        match Box::pin(self.txns.txn_outcome(start_ts, &self.primary.caller_key())).await {
            Ok(Some(commit_ts)) => Ok(commit_ts),
            Ok(None) => Err(Error::from_txn(refusal)),
            Err(_) => Err(self.undetermined()),
        }
    }

    pub(super) fn undetermined(&self) -> Error {
        Error::TxnUndetermined {
            start_ts: self.transaction.start_ts.get(),
            primary: self.primary.caller_key(),
        }
    }
}

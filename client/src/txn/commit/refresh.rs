//! The refreshes of a commit: after a conflict on a key that was not read, and to validate the
//! reads of a serializable transaction and the grants of leases.

use super::Committer;
use crate::txn::Transaction;
use crate::txn::read::{AtLock, ReadSet, Refresh};
use crate::{Error, TxnRefusal};
use pinion_txn::{Change, Key};

/// Refreshes after which a commit locks the key of its conflict. The key's other users would
/// otherwise win every further race too.
const RACES_MAX: u8 = 3;

impl Transaction {
    /// What a serializable transaction has read and does not overwrite. Its prewrites check the
    /// rest.
    pub(super) fn reads_to_validate(&self) -> Option<Box<ReadSet>> {
        if !self.is_serializable.get() {
            return None;
        }
        let (seen, writes) = (self.seen.borrow(), self.writes.borrow());
        let is_only_read = |key: &&Key| matches!(writes.get(*key), None | Some(Change::Check));
        let keys = seen.keys().iter().filter(is_only_read).cloned().collect();
        let ranges = seen.ranges().to_vec();
        Some(ReadSet { keys, ranges }).filter(ReadSet::has_any).map(Box::new)
    }
}

impl Committer<'_> {
    /// Moves the snapshot to the present, if nothing that was read has changed since. `conflict`
    /// says which key has changed.
    pub(super) async fn refresh(&mut self, conflict: &TxnRefusal) -> Result<bool, Error> {
        if let TxnRefusal::Conflict { key, .. } = conflict
            && self.transaction.seen.borrow().may_have(&Key::new(key))
        {
            return Ok(false);
        }
        let Some(seen) = self.transaction.seen.borrow().exact().cloned() else { return Ok(false) };
        self.refreshes = self.refreshes.saturating_add(1);
        if let TxnRefusal::Conflict { key, .. } = conflict
            && self.refreshes > RACES_MAX
            && !self.leave_race(Key::new(key)).await
        {
            return Ok(false);
        }
        let to_ts = self.txns.timestamp_until(self.retry.deadline).await?;
        let from_ts = self.read_ts.unwrap_or(self.transaction.start_ts.get());
        let refresh = Refresh::new(self.transaction, from_ts..to_ts, AtLock::Fail);
        let is_unchanged = refresh.run(seen, &mut self.retry).await?.is_ok();
        if is_unchanged {
            self.read_ts = Some(to_ts);
        }
        Ok(is_unchanged)
    }

    /// Whether the commit needs [`Self::validate`] between its two phases.
    pub(super) fn validates(&self) -> bool {
        self.reads_to_validate.is_some() || self.transaction.leasing.needs_validation()
    }

    /// Makes sure that the reads of a serializable transaction, and the leases that it demands,
    /// hold at the timestamp of its commit. All its keys must be locked.
    pub(super) async fn validate(&mut self) -> Result<(), TxnRefusal> {
        let refusal_of = |error| match error {
            Error::Txn(refusal) => refusal,
            Error::Refused(refusal) => refusal.into(),
            _ => TxnRefusal::RolledBack,
        };
        if self.transaction.leasing.needs_validation() {
            let leases = self.transaction.validate_leases(self.min_commit_ts, &mut self.retry);
            leases.await.map_err(refusal_of)??;
        }
        let (Some(reads), Some(from_ts)) = (&self.reads_to_validate, self.read_ts) else {
            return Ok(());
        };
        let span = from_ts..self.min_commit_ts;
        let refresh = Refresh::new(self.transaction, span, AtLock::PassYounger);
        refresh.run(ReadSet::clone(reads), &mut self.retry).await.map_err(refusal_of)?
    }
}

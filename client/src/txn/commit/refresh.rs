//! The refreshes of a commit: after a conflict on a key that was not read, and to validate the
//! reads of a serializable transaction.

use super::Committer;
use crate::Error;
use crate::txn::refresh::{AtLock, Refresh};
use crate::txn::{ReadSet, Transaction};
use pinion_txn::{Change, Key};
use pinion_types::TxnRefusal;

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
        let to_ts = self.cluster.timestamp_until(self.retry.deadline).await?;
        let from_ts = self.read_ts.unwrap_or(self.transaction.start_ts);
        let refresh = Refresh::new(self.transaction, from_ts..to_ts, AtLock::Fail);
        let is_unchanged = refresh.run(seen, &mut self.retry).await?.is_ok();
        if is_unchanged {
            self.read_ts = Some(to_ts);
        }
        Ok(is_unchanged)
    }

    /// Makes sure that the reads of a serializable transaction hold at the timestamp of its commit.
    /// All its keys must be locked.
    pub(super) async fn validate(&mut self) -> Result<(), TxnRefusal> {
        let (Some(reads), Some(from_ts)) = (&self.reads_to_validate, self.read_ts) else {
            return Ok(());
        };
        let span = from_ts..self.min_commit_ts;
        let refresh = Refresh::new(self.transaction, span, AtLock::PassYounger);
        refresh.run(ReadSet::clone(reads), &mut self.retry).await.unwrap_or_else(|error| {
            Err(match error {
                Error::Txn(refusal) => refusal,
                Error::Refused(refusal) => refusal.into(),
                _ => TxnRefusal::RolledBack,
            })
        })
    }
}

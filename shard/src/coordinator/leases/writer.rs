//! Writes and deletes the grants of leases, many at a time, on the condition of the keeper's epoch.
//!
//! A commit that gives a lease its first keys locks the grant, and may be stuck. The writer
//! postpones the end of such a lease and leaves it to the cleaner, so that other grants, ends and
//! keep-alives go on.

use super::{BUSY, Keeper, WRITE_MAX};
use crate::coordinator::monotonic;
use bytes::Bytes;
use pinion_client::{Cluster, Error, TxnOutcome};
use pinion_runtime::cold::join_all;
use pinion_runtime::sleep;
use pinion_runtime::time::timeout;
use pinion_txn::lease::LeaseId;
use pinion_txn::lease::record::Record;
use pinion_txn::{Change, Condition, Key, Mutation};
use pinion_types::{Timestamp, TxnRefusal};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Grants that one transaction changes at most. With the epoch they fit a one-phase commit.
pub(super) const AT_ONCE: usize = 255;
/// How long a write waits for a commit that has locked a grant, and pauses after a failure.
const PATIENCE: Duration = Duration::from_millis(100);
/// How long the writer tries to resolve a lock on a grant before it leaves that to the cleaner.
const RESOLVE_MAX: Duration = Duration::from_millis(20);

pub(super) struct LeaseWriter<'a> {
    keeper: &'a Keeper,
    /// The check of the epoch.
    fence: Mutation,
    /// The leases for the cleaner: they have ended, or their grants are locked.
    unfinished: RefCell<Vec<LeaseId>>,
    /// For each lease, the writes of its end that may still take effect.
    in_doubt: RefCell<BTreeMap<LeaseId, usize>>,
}

/// Writes a new epoch, and returns its check.
pub(super) async fn write_epoch(cluster: &Cluster) -> Result<Mutation, Error> {
    let epoch = Bytes::copy_from_slice(&cluster.timestamp().await?.0.to_le_bytes());
    let key = Key::new(&Record::Epoch.key());
    let put = Mutation::new(key.clone(), Change::Put(epoch.clone()));
    cluster.write_all(&[put], WRITE_MAX, WRITE_MAX).await?;
    Ok(Mutation { key, change: Change::Check, condition: Some(Condition::Equals(epoch)) })
}

impl<'a> LeaseWriter<'a> {
    pub(super) fn new(keeper: &'a Keeper, fence: Mutation, ended: Vec<LeaseId>) -> Self {
        Self { keeper, fence, unfinished: RefCell::new(ended), in_doubt: RefCell::default() }
    }

    pub(super) fn take_unfinished(&self) -> Vec<LeaseId> {
        self.unfinished.take()
    }

    /// Writes until the keeper no longer knows the records: another one has written its epoch, or
    /// the outcome of a grant is unknown.
    pub(super) async fn run(&self) {
        let is_deposed =
            |error: &Error| matches!(error, Error::Txn(TxnRefusal::ConditionFailed(_)));
        let keeper = self.keeper;
        loop {
            if keeper.granting.borrow().is_empty() && keeper.ending.borrow().is_empty() {
                keeper.more_to_write.wait().await;
            }
            if self.grant().await.is_err_and(|error| is_deposed(&error) || error.is_undetermined())
            {
                return;
            }
            match self.end(self.unlocked(take(&keeper.ending, AT_ONCE)).await).await {
                Ok(()) | Err(Error::Txn(TxnRefusal::Locked(_))) => {}
                Err(error) if is_deposed(&error) => return,
                Err(error) => {
                    log::debug!("some leases do not end yet: {error}");
                    sleep(PATIENCE).await;
                }
            }
        }
    }

    /// Postpones the leases whose grants are locked by commits under way, and returns the others.
    async fn unlocked(&self, ids: Vec<LeaseId>) -> Vec<LeaseId> {
        let cluster = &self.keeper.cluster;
        let checks = ids.into_iter().map(async |id| {
            let lock = cluster.prewritten_lock(&Record::Grant(id).key(), WRITE_MAX).await;
            let Ok(Some(lock)) = lock else { return Some(id) };
            // A holder often revokes its lease before the cleanup of its last commit.
            let outcome = timeout(RESOLVE_MAX, cluster.resolve(&lock)).await;
            if let Some(Ok(TxnOutcome::Committed(_) | TxnOutcome::RolledBack)) = outcome {
                return Some(id);
            }
            self.postpone(id);
            None
        });
        join_all(checks).await.into_iter().flatten().collect()
    }

    fn postpone(&self, id: LeaseId) {
        if self.in_doubt.borrow().get(&id).is_none_or(|writes| *writes == 0) {
            self.in_doubt.borrow_mut().remove(&id);
            self.keeper.table.borrow_mut().postpone(id);
            self.keeper.settled.notify();
        }
        self.unfinished.borrow_mut().push(id);
    }

    async fn grant(&self) -> Result<(), Error> {
        let mut grants = take(&self.keeper.granting, AT_ONCE);
        grants.retain(|(.., caller)| !caller.is_canceled());
        let puts = grants.iter().map(|(id, grant, _)| (*id, Change::Put(grant.encode().into())));
        let written = self.write(puts.collect()).await;
        for (id, grant, caller) in grants {
            drop(caller.send(match &written {
                Ok(granted) => {
                    self.keeper.table.borrow_mut().insert(id, grant, *granted, monotonic());
                    Ok(())
                }
                Err(Error::Refused(refusal)) => Err(refusal.clone()),
                Err(_) => Err(BUSY),
            }));
        }
        written.map(drop)
    }

    /// Deletes the grants of those leases that are still due. A lock postpones them, and any other
    /// failure puts them back in the queue.
    pub(super) async fn end(&self, mut ids: Vec<LeaseId>) -> Result<(), Error> {
        ids.retain(|id| self.keeper.table.borrow().is_due(*id));
        for id in &ids {
            self.keeper.table.borrow_mut().end(*id);
            *self.in_doubt.borrow_mut().entry(*id).or_default() += 1;
        }
        let deletions = ids.iter().map(|id| (*id, Change::Delete)).collect();
        let written = self.write(deletions).await.map(drop);
        for id in ids {
            match written {
                Ok(()) => {
                    self.keeper.table.borrow_mut().remove(id);
                    self.keeper.settled.notify();
                    self.in_doubt.borrow_mut().remove(&id);
                    self.unfinished.borrow_mut().push(id);
                }
                Err(Error::Txn(TxnRefusal::Locked(_))) => {
                    self.in_doubt.borrow_mut().entry(id).and_modify(|writes| *writes -= 1);
                    self.postpone(id);
                }
                Err(_) => {
                    self.keeper.ending.borrow_mut().push_back(id);
                    self.keeper.more_to_write.notify();
                }
            }
        }
        written
    }

    /// Returns the timestamp of the commit, or zero if there is nothing to change.
    async fn write(&self, changes: Vec<(LeaseId, Change)>) -> Result<Timestamp, Error> {
        if changes.is_empty() {
            return Ok(Timestamp::ZERO);
        }
        let of_grant = |(id, change)| Mutation::new(Key::new(&Record::Grant(id).key()), change);
        let all: Vec<Mutation> =
            changes.into_iter().map(of_grant).chain([self.fence.clone()]).collect();
        self.keeper.cluster.write_all(&all, WRITE_MAX, PATIENCE).await
    }
}

fn take<T>(queue: &RefCell<VecDeque<T>>, count: usize) -> Vec<T> {
    let mut queue = queue.borrow_mut();
    let count = count.min(queue.len());
    queue.drain(..count).collect()
}

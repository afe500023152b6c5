//! Writes and deletes the grants of leases, many at a time, on the condition of the keeper's epoch.

use super::{BUSY, WRITE_MAX};
use crate::core::leases::Keeper;
use crate::system::oracle::monotonic;
use bytes::Bytes;
use pinion_client::{Cluster, Error};
use pinion_runtime::sleep;
use pinion_txn::lease::LeaseId;
use pinion_txn::lease::record::Record;
use pinion_txn::{Change, Condition, Key, Mutation};
use pinion_types::TxnRefusal;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Duration;

/// Grants that one transaction changes at most. With the epoch they fit a one-phase commit.
pub(super) const AT_ONCE: usize = 255;
/// How long a write waits for a commit that demands one of its leases, and pauses after a failure.
const PATIENCE: Duration = Duration::from_millis(100);

/// A lease whose keys are to be deleted, and how often that has failed.
pub(super) type Cleanup = (LeaseId, u32);

pub(super) struct Writer<'a> {
    pub(super) keeper: &'a Keeper,
    /// The check of the epoch.
    pub(super) fence: Mutation,
    pub(super) ended: &'a RefCell<Vec<Cleanup>>,
}

/// Writes a new epoch, and returns its check.
pub(super) async fn take_office(cluster: &Cluster) -> Result<Mutation, Error> {
    let epoch = Bytes::copy_from_slice(&cluster.timestamp().await?.0.to_le_bytes());
    let key = Key::new(&Record::Epoch.key());
    let put = Mutation::new(key.clone(), Change::Put(epoch.clone()));
    cluster.write_all(&[put], WRITE_MAX, WRITE_MAX).await?;
    Ok(Mutation { key, change: Change::Check, condition: Some(Condition::Equals(epoch)) })
}

impl Writer<'_> {
    /// Writes until the keeper no longer knows the records: another one has written its epoch, or
    /// the outcome of a grant is unknown.
    pub(super) async fn run(self) {
        let is_deposed =
            |error: &Error| matches!(error, Error::Txn(TxnRefusal::ConditionFailed(_)));
        let (keeper, mut ends) = (self.keeper, AT_ONCE);
        loop {
            if keeper.granting.borrow().is_empty() && keeper.ending.borrow().is_empty() {
                keeper.more_to_write.wait().await;
            }
            if self.grant().await.is_err_and(|error| is_deposed(&error) || error.is_undetermined())
            {
                return;
            }
            let ids = take(&keeper.ending, ends);
            match self.end(&ids).await {
                Ok(()) => ends = AT_ONCE.min(2 * ends),
                Err(error) if is_deposed(&error) => return,
                Err(error) => {
                    log::debug!("{} leases do not end yet: {error}", ids.len());
                    // A commit that demands one of them may be stuck.
                    ends = ids.len().div_ceil(2);
                    keeper.ending.borrow_mut().extend(ids);
                    sleep(PATIENCE).await;
                }
            }
        }
    }

    async fn grant(&self) -> Result<(), Error> {
        let mut grants = take(&self.keeper.granting, AT_ONCE);
        grants.retain(|(.., caller)| !caller.is_canceled());
        let puts = grants.iter().map(|(id, grant, _)| (*id, Change::Put(grant.encode().into())));
        let written = self.write(puts.collect()).await;
        for (id, grant, caller) in grants {
            drop(caller.send(match &written {
                Ok(()) => {
                    self.keeper.table.borrow_mut().insert(id, grant, monotonic(), PATIENCE);
                    Ok(())
                }
                Err(Error::Refused(refusal)) => Err(refusal.clone()),
                Err(_) => Err(BUSY),
            }));
        }
        written
    }

    async fn end(&self, ids: &[LeaseId]) -> Result<(), Error> {
        self.write(ids.iter().map(|id| (*id, Change::Delete)).collect()).await?;
        for id in ids {
            self.keeper.table.borrow_mut().remove(*id);
            self.ended.borrow_mut().push((*id, 0));
        }
        Ok(())
    }

    async fn write(&self, changes: Vec<(LeaseId, Change)>) -> Result<(), Error> {
        if changes.is_empty() {
            return Ok(());
        }
        let of_grant = |(id, change)| Mutation::new(Key::new(&Record::Grant(id).key()), change);
        let all: Vec<Mutation> =
            changes.into_iter().map(of_grant).chain([self.fence.clone()]).collect();
        self.keeper.cluster.write_all(&all, WRITE_MAX, PATIENCE).await.map(drop)
    }
}

fn take<T>(queue: &RefCell<VecDeque<T>>, count: usize) -> Vec<T> {
    let mut queue = queue.borrow_mut();
    let count = count.min(queue.len());
    queue.drain(..count).collect()
}

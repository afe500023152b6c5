//! Leases. The lease keeper, on the store that leads the system region, grants and ends them.
//!
//! - `records`: which keys are the records of leases;
//! - `members`: the keys of a lease; `capacity`: their number; `deletion`: their end;
//! - `held`: a lease that the client keeps alive; `keep_alive`: its calls;
//! - `holder`: the task of a held lock; `leader`: its value and its fencing number;
//! - `claim`: whether a lock is still held; `release`: freeing one whose lease is shared;
//! - `lock`: locks and elections;
//! - `waiter`: how one caller takes a lock;
//! - `lock_queues`: the order of the waiters; `failover`: their way to a new keeper.

mod claim;
mod deletion;
mod failover;
mod held;
mod holder;
mod keep_alive;
mod keys;
mod leader;
mod lock;
mod lock_queues;
mod obstacles;
mod release;
mod route;
mod waiter;

pub use held::Lease;
pub(crate) use held::{Renewals, ThreadGuard};
pub use leader::Leader;
pub(crate) use leader::version;
pub use lock::Lock;
pub(crate) use lock_queues::LockQueues;
pub use waiter::{LockObstacle, LockOptions};

use crate::cluster::Cluster;
use crate::error::Error;
use crate::txn::{Caller, check_count};
use pinion_capnp::Refusal;
use pinion_capnp::txn::server_txn::Single;
use pinion_runtime::compiled_once;
use pinion_txn::lease::wait_queue::QueueCall;
use pinion_txn::lease::{
    AT_ONCE_MAX, LeaseAction, LeaseCall, LeaseError, LeaseId, LeaseInfo, LeaseState, check_ttl,
};
use std::rc::Rc;
use std::time::Duration;

/// Keys in the answer to a revocation at most. A store reserves no memory for that answer.
const REVOKED_KEYS_MAX: usize = 16;

impl Cluster {
    /// Grants a lease of a second to 30 days. It ends unless [`Self::keep_alive`] prolongs it;
    /// [`Self::hold_lease`] does that by itself.
    pub async fn grant_lease(&self, ttl: Duration) -> Result<LeaseId, Error> {
        Ok(self.one_lease(LeaseAction::Grant(check_ttl(ttl)?)).await?.id)
    }

    /// Prolongs leases, and returns their states in the same order. Each that lives has its time
    /// to live from when this call began, unless it is revoked.
    pub async fn keep_alive(
        &self,
        ids: &[LeaseId],
    ) -> Result<Vec<Result<LeaseInfo, LeaseError>>, Error> {
        let mut states = Vec::with_capacity(ids.len());
        for ids in ids.chunks(AT_ONCE_MAX) {
            states.extend(self.own_leases(LeaseAction::KeepAlive(ids.to_vec())).await?);
        }
        Ok(states)
    }

    /// Ends a lease and deletes its keys.
    ///
    /// # Errors
    /// [`Error::Lease`] if it has ended before and its keys are gone, or if it is another user's.
    /// After [`Error::Undetermined`] it may have ended with keys left. The call may be repeated.
    pub async fn revoke_lease(&self, id: LeaseId) -> Result<(), Error> {
        self.end_lease(id).await.map(drop)
    }

    /// The lease to which a key belongs, among those that the client may use. It searches them all.
    pub async fn lease_of(&self, key: &[u8]) -> Result<Option<LeaseInfo>, Error> {
        for id in keys::candidates(self, key).await? {
            match self.one_lease(LeaseAction::DescribeFrom(id, key.into())).await {
                Ok(page) if page.keys.iter().any(|it| it == key) => {
                    return match self.describe_lease(id).await {
                        Err(Error::Lease(_)) => Ok(None),
                        described => described.map(Some),
                    };
                }
                Ok(_) | Err(Error::Lease(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// A lease with its keys. Beyond 1,024 keys, they are not those of one moment.
    pub async fn describe_lease(&self, id: LeaseId) -> Result<LeaseInfo, Error> {
        let mut lease = self.one_lease(LeaseAction::DescribeFrom(id, [0].into())).await?;
        while let Some(from) = lease.resume_key.take() {
            let mut page = self.one_lease(LeaseAction::DescribeFrom(id, from.into())).await?;
            lease.keys.append(&mut page.keys);
            page.keys = lease.keys;
            lease = page;
        }
        Ok(lease)
    }

    /// The leases that the client may use, without their keys: a user's own, and all for an
    /// administrator.
    pub async fn leases(&self) -> Result<Vec<LeaseInfo>, Error> {
        let mut all = Vec::<LeaseInfo>::new();
        loop {
            let after = all.last().map_or_default(|last| last.id);
            let before = all.len();
            all.extend(self.own_leases(LeaseAction::ListAfter(after)).await?.into_iter().flatten());
            if all.len() < before + AT_ONCE_MAX {
                return Ok(all);
            }
        }
    }

    async fn one_lease(&self, action: LeaseAction) -> Result<LeaseInfo, Error> {
        Ok(self.own_leases(action).await?.remove(0)?)
    }

    async fn own_leases(&self, action: LeaseAction) -> Result<Vec<LeaseState>, Error> {
        self.lease_call(None, LeaseCall { action, user: String::new() }).await
    }

    /// Makes the keeper read the records of leases anew, after a restore has written some.
    #[doc(hidden)]
    pub async fn reload_leases(&self) -> Result<(), Error> {
        self.own_leases(LeaseAction::Reload).await.map(drop)
    }

    /// Returns a state for each waiter, or none if the keeper has too many queues to add one.
    #[doc(hidden)]
    #[compiled_once(?Send)]
    pub async fn queue_call(&self, call: QueueCall) -> Result<Vec<LeaseState>, Error> {
        let pool = if call.may_wait() { &self.known.lock_queues.pool } else { &self.pool };
        let cluster = Self { pool: pool.clone(), ..self.clone() };
        let to_single = |call| Single::LockQueue(Box::new(call));
        let ask = async |cluster: &Self| cluster.lease_states(&call, to_single).await;
        let states = failover::at_keeper(&cluster, ask).await?;
        if states.is_empty() { Ok(states) } else { check_count(states, call.waiting.len()) }
    }

    /// Does a call whose keys the client reads or deletes itself. The keeper has only the grants.
    async fn serve(
        &self,
        caller: Option<Rc<dyn Caller>>,
        call: LeaseCall,
    ) -> Result<Vec<LeaseState>, Error> {
        let (id, from) = match &call.action {
            LeaseAction::Revoke(id) | LeaseAction::Describe(id) => (id, &[][..]),
            LeaseAction::DescribeFrom(id, from) => (id, &**from),
            _ => return self.ask_keeper(&call).await,
        };
        let is_revocation = matches!(call.action, LeaseAction::Revoke(_));
        // A revocation that is sent twice would find the lease ended.
        let look = LeaseCall { action: LeaseAction::Describe(*id), user: call.user.clone() };
        let mut state = self.ask_keeper(&look).await?.remove(0);
        match &mut state {
            Ok(info) if !is_revocation => {
                (info.keys, info.resume_key) = keys::of_lease(self, *id, from).await?;
            }
            Ok(info) => {
                self.ask_keeper(&call).await.map_err(in_doubt)?;
                let keys = deletion::delete_for(self, *id, caller)
                    .await
                    .map_err(|it| keys_left(*id, &it))?;
                if let Some(keys) = keys.filter(|keys| keys.len() <= REVOKED_KEYS_MAX) {
                    (info.left, info.keys) = (Duration::ZERO, keys);
                }
            }
            // The caller may repeat a revocation that has not deleted the keys in time.
            Err(LeaseError::Ended(_)) if is_revocation => {
                deletion::wait_until_deleted(self, *id, caller)
                    .await
                    .map_err(|it| keys_left(*id, &it))?;
            }
            Err(_) => {}
        }
        Ok(vec![state])
    }
}

fn in_doubt(error: Error) -> Error {
    if let Error::TimedOut { last, .. } = error { Error::Undetermined(last) } else { error }
}

/// The keeper goes on deleting the keys.
fn keys_left(id: LeaseId, cause: &Error) -> Error {
    let text = format!("lease {id} has ended, but its keys may not be deleted yet: {cause}");
    Error::Undetermined(Refusal::invalid(text).into())
}

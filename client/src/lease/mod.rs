//! Leases, and the locks and elections that build on them. The lease keeper, on the store that
//! leads the system region, grants and ends leases. Their records belong to `txn::leases`.
//!
//! - `route`: whether a call goes to the keeper, or to a gateway; `failover`: finding a new keeper;
//! - `keys`: the keys of a lease; `deletion`: their end; `obstacles`: what delays that;
//! - `held`: a lease that the client keeps alive; `keep_alive`: its calls;
//! - `lock`: locks and elections; `leader`: a lock's value and its fencing number;
//! - `waiter`: how one caller takes a lock; `lock_queues`: the order of the waiters;
//! - `holder`: the task of a held lock; `claim`: whether a lock is still held;
//! - `release`: freeing a lock whose lease is shared.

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
pub(crate) use held::ThreadGuard;
pub use leader::Leader;
pub use lock::Lock;
pub use waiter::{LockObstacle, LockOptions};

use crate::call::Calls;
use crate::routing::Router;
use crate::txn::{Caller, TxnClient, check_count};
use crate::watch::WatchClient;
use crate::{Error, Refusal};
use held::Renewals;
use lock_queues::LockQueues;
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

/// Grants and ends leases, and has what the client's held leases and waiters share.
#[derive(Clone)]
pub(crate) struct LeaseClient {
    watches: WatchClient,
    inner: Rc<Inner>,
}

struct Inner {
    renewals: Renewals,
    lock_queues: LockQueues,
    /// The connections of the calls that wait in a queue, which would use up those of other calls.
    waiting: Calls,
}

impl LeaseClient {
    pub(crate) fn new(watches: WatchClient) -> Self {
        let waiting = watches.txns().calls().with_own_connections();
        let inner =
            Inner { renewals: Renewals::default(), lock_queues: LockQueues::default(), waiting };
        Self { watches, inner: Rc::new(inner) }
    }

    pub(crate) fn with_txns(&self, txns: TxnClient) -> Self {
        Self { watches: self.watches.with_txns(txns), inner: self.inner.clone() }
    }

    fn with_timeout(&self, call_timeout: Duration) -> Self {
        self.with_txns(self.txns().with_timeout(call_timeout))
    }

    #[inline]
    pub(crate) fn watches(&self) -> &WatchClient {
        &self.watches
    }

    fn txns(&self) -> &TxnClient {
        self.watches.txns()
    }

    fn calls(&self) -> &Calls {
        self.txns().calls()
    }

    fn router(&self) -> &Router {
        self.txns().router()
    }

    /// Grants a lease of a second to 30 days.
    pub(crate) async fn grant_lease(&self, ttl: Duration) -> Result<LeaseId, Error> {
        Ok(self.one_lease(LeaseAction::Grant(check_ttl(ttl)?)).await?.id)
    }

    /// Prolongs leases, and returns their states in the same order.
    pub(crate) async fn keep_alive(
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
    pub(crate) async fn revoke_lease(&self, id: LeaseId) -> Result<(), Error> {
        self.end_lease(id).await.map(drop)
    }

    /// The lease to which a key belongs, among those that the client may use.
    pub(crate) async fn lease_of(&self, key: &[u8]) -> Result<Option<LeaseInfo>, Error> {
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

    /// A lease with its keys.
    pub(crate) async fn describe_lease(&self, id: LeaseId) -> Result<LeaseInfo, Error> {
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
    pub(crate) async fn leases(&self) -> Result<Vec<LeaseInfo>, Error> {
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

    pub(crate) async fn own_leases(&self, action: LeaseAction) -> Result<Vec<LeaseState>, Error> {
        self.lease_call(None, LeaseCall { action, user: String::new() }).await
    }

    /// Returns a state for each waiter, or none if the keeper has too many queues to add one.
    #[compiled_once(?Send)]
    pub(crate) async fn queue_call(&self, call: QueueCall) -> Result<Vec<LeaseState>, Error> {
        let calls = if call.may_wait() { &self.inner.waiting } else { self.calls() };
        let leases = self.with_txns(self.txns().with_connections_of(calls));
        let to_single = |call| Single::LockQueue(Box::new(call));
        let ask = async |leases: &Self| leases.txns().lease_states(&call, to_single).await;
        let states = failover::at_keeper(&leases, ask).await?;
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
            _ => return self.txns().ask_keeper(&call).await,
        };
        let is_revocation = matches!(call.action, LeaseAction::Revoke(_));
        // A revocation that is sent twice would find the lease ended.
        let look = LeaseCall { action: LeaseAction::Describe(*id), user: call.user.clone() };
        let mut state = self.txns().ask_keeper(&look).await?.remove(0);
        match &mut state {
            Ok(info) if !is_revocation => {
                (info.keys, info.resume_key) = keys::of_lease(self, *id, from).await?;
            }
            Ok(info) => {
                self.txns().ask_keeper(&call).await.map_err(in_doubt)?;
                let keys = deletion::delete_for(self.txns(), *id, caller)
                    .await
                    .map_err(|it| keys_left(*id, &it))?;
                if let Some(keys) = keys.filter(|keys| keys.len() <= REVOKED_KEYS_MAX) {
                    (info.left, info.keys) = (Duration::ZERO, keys);
                }
            }
            // The caller may repeat a revocation that has not deleted the keys in time.
            Err(LeaseError::Ended(_)) if is_revocation => {
                deletion::wait_until_deleted(self.txns(), *id, caller)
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

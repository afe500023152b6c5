//! Leases. The lease keeper, on the store that leads the system region, grants and ends them.
//!
//! - `members`: the keys of a lease, and their deletion;
//! - `held`: a lease that the client keeps alive;
//! - `lock`: locks and elections;
//! - `waiter`: how one caller takes a lock;
//! - `line`: the order of the waiters.

mod held;
mod line;
mod lock;
pub(crate) mod members;
mod waiter;

pub use held::Lease;
pub(crate) use held::Renewals;
pub(crate) use line::LockLines;
pub use lock::Lock;
pub use waiter::LockOptions;

use crate::handle::handles;
use crate::{ClientError, Cluster, Error};
use pinion_capnp::txn::Leases;
use pinion_capnp::txn::hosted::{Reply, Single};
use pinion_runtime::compiled_once;
use pinion_txn::lease::{
    AT_ONCE_MAX, LeaseAction, LeaseCall, LeaseError, LeaseId, LeaseInfo, LeaseState, check_ttl,
};
use std::time::Duration;

handles! {
    /// Grants a lease that the caller keeps alive; see [`Cluster::grant_lease`].
    grant_lease(ttl: Duration => ttl, ttl) -> LeaseId;
    /// Prolongs leases; see [`Cluster::keep_alive`].
    keep_alive(ids: &[LeaseId] => ids.to_vec(), &ids) -> Vec<Result<LeaseInfo, LeaseError>>;
    /// Ends a lease and deletes its keys; see [`Cluster::revoke_lease`].
    revoke_lease(id: LeaseId => id, id) -> ();
    /// A lease with its keys.
    describe_lease(id: LeaseId => id, id) -> LeaseInfo;
    /// The leases that the client may use, without their keys.
    leases() -> Vec<LeaseInfo>;
}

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
    /// [`Error::Lease`] if it has ended before, or is another user's. After a timeout it may have
    /// ended, and the call may be repeated.
    pub async fn revoke_lease(&self, id: LeaseId) -> Result<(), Error> {
        self.one_lease(LeaseAction::Revoke(id)).await.map(drop).map_err(|error| match error {
            Error::TimedOut { last, .. } => Error::Undetermined(last),
            error => error,
        })
    }

    /// A lease with its keys.
    pub async fn describe_lease(&self, id: LeaseId) -> Result<LeaseInfo, Error> {
        self.one_lease(LeaseAction::Describe(id)).await
    }

    /// The leases that the client may use, without their keys: a user's own, and all for an
    /// administrator.
    pub async fn leases(&self) -> Result<Vec<LeaseInfo>, Error> {
        let mut all = Vec::<LeaseInfo>::new();
        loop {
            let (after, before) = (all.last().map(|last| last.id).unwrap_or_default(), all.len());
            all.extend(self.own_leases(LeaseAction::ListAfter(after)).await?.into_iter().flatten());
            if all.len() < before + AT_ONCE_MAX {
                return Ok(all);
            }
        }
    }

    /// Makes the keeper read the records of leases anew, after a restore has written some.
    #[doc(hidden)]
    pub async fn reload_leases(&self) -> Result<(), Error> {
        self.own_leases(LeaseAction::Reload).await.map(drop)
    }

    /// The same client, whose scans and watches show the records of leases.
    #[doc(hidden)]
    #[must_use]
    pub fn with_lease_records(&self) -> Self {
        Self { shows_leases: true, ..self.clone() }
    }

    /// Does a call about leases for its user.
    #[doc(hidden)]
    #[compiled_once(?Send)]
    pub async fn lease_call(&self, call: LeaseCall) -> Result<Vec<LeaseState>, Error> {
        if matches!(&call.action, LeaseAction::Line(line) if !line.wait.is_zero()) {
            let pool = self.known.lock_lines.pool.clone();
            return Self { pool, ..self.clone() }.ask_keeper(&call).await;
        }
        let (LeaseAction::Revoke(id) | LeaseAction::Describe(id), false) =
            (&call.action, self.is_confined())
        else {
            return self.ask_keeper(&call).await;
        };
        // A revocation that is sent twice would find the lease ended.
        let look = LeaseCall { action: LeaseAction::Describe(*id), user: call.user.clone() };
        let mut state = self.ask_keeper(&look).await?.remove(0);
        match &mut state {
            Ok(info) if call == look => info.keys = members::keys(self, *id).await?,
            Ok(_) => {
                self.ask_keeper(&call).await?;
                // The lease has ended, and the keeper deletes the keys that are left.
                let late = |_| Error::timed_out(self.options.call_timeout);
                self.delete_lease_keys(*id).await.map_err(late)?;
            }
            Err(_) => {}
        }
        Ok(vec![state])
    }

    async fn one_lease(&self, action: LeaseAction) -> Result<LeaseInfo, Error> {
        Ok(self.own_leases(action).await?.remove(0)?)
    }

    async fn own_leases(&self, action: LeaseAction) -> Result<Vec<LeaseState>, Error> {
        self.lease_call(LeaseCall { action, user: String::new() }).await
    }

    /// Returns a state for each lease that the call names or grants.
    #[compiled_once(?Send)]
    async fn ask_keeper(&self, call: &LeaseCall) -> Result<Vec<LeaseState>, Error> {
        let Leases(states) = match self.is_confined() {
            false => self.ask_scheduler(call).await?.map_err(Error::from_txn)?,
            true => match self.single(Single::Lease(call.clone()), &mut self.retry()).await? {
                Reply::Leases(leases) => leases,
                _ => unreachable!("an answer is read by its method"),
            },
        };
        let wanted = match &call.action {
            LeaseAction::Grant(_) => 1,
            LeaseAction::ListAfter(_) => states.len(),
            LeaseAction::Line(_) if states.is_empty() => 0,
            action => action.ids().len(),
        };
        if states.len() != wanted {
            let wrong = format!("{} results for {wanted} leases", states.len());
            return Err(Error::Failed(ClientError::Protocol(wrong)));
        }
        Ok(states)
    }
}

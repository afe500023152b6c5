//! Calls to the lease keeper, which runs on the store that leads the system region.

use crate::txn::TxnClient;
use crate::{ClientError, Error};
use pinion_capnp::txn::server_txn::Single;
use pinion_runtime::compiled_once;
use pinion_txn::lease::record::Since;
use pinion_txn::lease::{LeaseAction, LeaseCall, LeaseState};

impl TxnClient {
    /// Returns a state for each lease that the call names or grants.
    #[compiled_once(?Send)]
    pub(crate) async fn ask_keeper(&self, call: &LeaseCall) -> Result<Vec<LeaseState>, Error> {
        if call.action == Since::QUESTION {
            // No lease comes after the last id.
            return Ok(Vec::new());
        }
        let states = self.lease_states(call, Single::Lease).await?;
        let wanted = match &call.action {
            LeaseAction::Grant(_) => 1,
            LeaseAction::ListAfter(_) | LeaseAction::AllowLarge | LeaseAction::AllowLockMarks => {
                states.len()
            }
            action => action.ids().len(),
        };
        check_count(states, wanted)
    }

    /// Lets members be marked as locks from now on. Returns `false` if a store is too old.
    pub(crate) async fn ask_for_lock_marks(&self) -> Result<bool, Error> {
        let is_adopted = &self.inner.has_lock_marks;
        if !is_adopted.get() && self.adopt(LeaseAction::AllowLockMarks).await? {
            is_adopted.set(true);
        }
        Ok(is_adopted.get())
    }

    /// Asks the cluster to adopt a format of leases. Returns `false` if a store is too old for it.
    pub(super) async fn adopt(&self, action: LeaseAction) -> Result<bool, Error> {
        Ok(!self.ask_keeper(&LeaseCall { action, user: String::new() }).await?.is_empty())
    }
}

pub(crate) fn check_count(
    states: Vec<LeaseState>,
    wanted: usize,
) -> Result<Vec<LeaseState>, Error> {
    if states.len() != wanted {
        let wrong = format!("{} results for {wanted} leases", states.len());
        return Err(Error::Failed(ClientError::Protocol(wrong)));
    }
    Ok(states)
}

//! Decides for each kind of call about leases whether the client asks the keeper and reads the
//! records itself, or leaves that to a gateway. A client with prefixes sees no records.

use super::{LeaseClient, in_doubt};
use crate::{Caller, Error, Zone};
use pinion_capnp::txn::server_txn::{Reply, Single};
use pinion_capnp::{Client as Connection, ClientError};
use pinion_runtime::compiled_once;
use pinion_txn::lease::{LeaseAction, LeaseCall, LeaseId, LeaseInfo, LeaseState};
use pinion_types::{CoreId, StoreId};
use std::rc::Rc;

impl LeaseClient {
    /// Does a call about leases for its user. A store passes the `caller` that it serves.
    #[compiled_once(?Send)]
    pub(crate) async fn lease_call(
        &self,
        caller: Option<Rc<dyn Caller>>,
        call: LeaseCall,
    ) -> Result<Vec<LeaseState>, Error> {
        if self.router().is_confined() {
            self.txns().ask_keeper(&call).await
        } else {
            self.serve(caller, call).await
        }
    }

    pub(super) async fn end_lease(&self, id: LeaseId) -> Result<LeaseInfo, Error> {
        let ended = self.one_lease(LeaseAction::Revoke(id)).await;
        // A store does not say at which step its time ran out.
        if self.router().is_confined() { ended.map_err(in_doubt) } else { ended }
    }

    /// Whether the client may read the members of leases.
    pub(super) fn reads_members(&self) -> bool {
        !self.router().is_confined()
    }

    /// Whether the client must find a new keeper itself. A gateway does that for its callers.
    pub(super) fn follows_keeper(&self) -> bool {
        !self.router().is_confined()
    }

    /// The core to which calls about leases go, as far as it is known.
    pub(super) fn core_for_leases(&self) -> Option<(StoreId, CoreId)> {
        let gateway = self.calls().gateway_core().filter(|_| self.router().is_confined());
        gateway.or_else(|| Some(self.router().known_core(&[Zone::System.prefix()])?.0))
    }

    /// Sends a call over a connection to that core. Returns `None` if the store refuses it.
    pub(super) async fn ask_over(
        &self,
        connection: &Connection,
        call: LeaseCall,
    ) -> Result<Option<Vec<LeaseState>>, ClientError> {
        if !self.router().is_confined() {
            return Ok(connection.ask_txn(&call).await?.ok().map(|states| states.0));
        }
        Ok(match connection.host().await?.call(Single::Lease(call)).await? {
            Ok(Reply::Leases(states)) => Some(states.0),
            _ => None,
        })
    }
}

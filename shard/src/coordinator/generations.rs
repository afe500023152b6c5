//! Whether a new user can get a generation, which keeps the leases of a removed user from it.

use crate::coordinator::{Coordinator, SystemRegion};
use crate::records::formats::FormatSet;
use pinion_security::table::Change;
use pinion_txn::lease::{LeaseAction, LeaseCall, LeaseId};
use pinion_types::Refusal;

impl<R: SystemRegion> Coordinator<R> {
    /// Adopts generations if a change adds a user under a removed name. Returns `false` if a store
    /// is too old for that. The user then goes without one, which is refused while the name has
    /// leases.
    pub(super) async fn allows_generation(&self, change: &Change) -> Result<bool, Refusal> {
        let Change::SetUser(name, _) = change else { return Ok(true) };
        if !self.read_access().await?.1.needs_generation(name) {
            return Ok(true);
        }
        let why = match self.adopt_formats(FormatSet::USER_GENERATIONS).await {
            Err(Refusal::InvalidArgument(why)) => why,
            adopted => return adopted.map(|_| true),
        };
        let action = LeaseAction::ListAfter(LeaseId::default());
        let leases = self.answer_lease(LeaseCall { action, user: name.clone() }).await?;
        let Some(Ok(lease)) = leases.first() else { return Ok(false) };
        Err(Refusal::invalid(format!(
            "the removed user {name} still has leases, such as {}: revoke them, or choose another \
             name. To keep them from a new user, {why}",
            lease.id
        )))
    }
}

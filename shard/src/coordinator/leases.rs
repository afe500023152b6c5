//! The lease keeper's answers. `keeper` is its task, and `writer` changes the records.
//!
//! Keep-alives are only in memory. No lease ends early, because:
//! - A new keeper gives every lease its whole time to live.
//! - An answer is given only if the store still leads after the call has come. So the next keeper
//!   begins to count after the call was sent.
//! - A keeper writes its epoch before it answers, and each grant and each end checks the epoch. So
//!   a former keeper changes nothing that its successor has read.
//!
//! Nobody is told that a lease has ended before that is durable.

mod cleaner;
mod first;
mod keeper;
mod line;
mod writer;

pub(crate) use keeper::keep;

use crate::coordinator::oracle::monotonic;
use crate::core::Shard;
use crate::core::leases::Keeper;
use crate::records::metadata;
use crate::replica::Peer;
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::{now, sleep};
use pinion_txn::lease::line::LineCall;
use pinion_txn::lease::record::{Grant, Since};
use pinion_txn::lease::{LEASES_MAX, LeaseAction, LeaseCall, LeaseError, LeaseId, LeaseState};
use pinion_types::{Refusal, Term};
use std::rc::Rc;
use std::time::Duration;

/// The answer while there is no keeper, or its writes do not get through.
const BUSY: Refusal = Refusal::ServerBusy { retry_after: Duration::from_millis(10) };
/// How long the keeper tries one write.
const WRITE_MAX: Duration = Duration::from_secs(5);
/// How long a call waits for the end of a lease, and how often it looks at most. A client asks
/// other stores after a second.
const END_WAIT_MAX: Duration = Duration::from_millis(500);
const LOOK_EVERY: Duration = Duration::from_millis(1);

/// The core and the peer that lead the system region.
#[derive(Clone, Copy)]
pub(crate) struct LeaseService<'a> {
    pub(crate) shard: &'a Shard,
    pub(crate) system: &'a Rc<Peer>,
}

impl LeaseService<'_> {
    /// Serves `TxnKv.lease`.
    pub(crate) async fn answer(
        self,
        LeaseCall { action, user }: LeaseCall,
    ) -> Result<Vec<LeaseState>, Refusal> {
        if action == Since::QUESTION {
            let Since(timestamp) = first::since(self).await?;
            return Ok(vec![Err(LeaseError::Ended(timestamp.0.into()))]);
        }
        let keeper = self.shard.0.placement.leases.present.borrow().upgrade();
        let Some(keeper) = keeper.filter(|_| action != LeaseAction::Reload) else {
            return self.without_keeper(&action, user).await;
        };
        let prolong = |id: &LeaseId| keeper.table.borrow_mut().keep_alive(*id, &user, monotonic());
        match action {
            LeaseAction::KeepAlive(ref ids) => ids.iter().for_each(prolong),
            LeaseAction::Grant(ttl) => {
                let id = self.grant(&keeper, Grant { ttl, owner: user.clone() }).await?;
                prolong(&id);
                return self.states(&keeper, &[id], &user).await;
            }
            LeaseAction::Revoke(id) => {
                let before = keeper.table.borrow().state(id, &user, monotonic());
                if before.is_ok() {
                    keeper.table.borrow_mut().end(id);
                    keeper.ending.borrow_mut().push_back(id);
                    keeper.more_to_write.notify();
                }
                // The lease still lives if a lock on its grant has postponed the end.
                let lives = self.states(&keeper, &[id], &user).await?.iter().any(Result::is_ok);
                return if lives { Err(BUSY) } else { Ok(vec![before]) };
            }
            LeaseAction::ListAfter(id) => {
                self.confirm(keeper.office).await?;
                return Ok(keeper.table.borrow().list(id, &user, monotonic()));
            }
            LeaseAction::Describe(_) | LeaseAction::Reload => {}
        }
        self.states(&keeper, action.ids(), &user).await
    }

    /// Serves `TxnKv.lease` with a `line`.
    pub(crate) async fn answer_line(self, call: LineCall) -> Result<Vec<LeaseState>, Refusal> {
        let keeper = self.shard.0.placement.leases.present.borrow().upgrade();
        match keeper {
            Some(keeper) => line::answer(self, keeper, &call).await,
            None => self.without_keeper(&LeaseAction::KeepAlive(call.waiting), call.user).await,
        }
    }

    /// A cluster has no keeper until its first lease, so that it costs others nothing.
    async fn without_keeper(
        self,
        action: &LeaseAction,
        user: String,
    ) -> Result<Vec<LeaseState>, Refusal> {
        let leases = &self.shard.0.placement.leases;
        let is_first = !self.has_had_leases().await?;
        if is_first {
            if !matches!(action, LeaseAction::Grant(_) | LeaseAction::Reload) {
                return Ok(action.ids().iter().map(|id| Err(LeaseError::Ended(*id))).collect());
            }
            first::begin(self, LeaseCall { action: action.clone(), user }).await?;
        }
        leases.wanted.notify();
        if *action != LeaseAction::Reload {
            return Err(BUSY);
        }
        leases.generation.update(|generation| generation + 1);
        Ok(Vec::new())
    }

    async fn has_had_leases(self) -> Result<bool, Refusal> {
        Ok(self.shard.read_metadata(self.system, &metadata::leases_key()).await?.is_some())
    }

    async fn grant(self, keeper: &Keeper, grant: Grant) -> Result<LeaseId, Refusal> {
        let id = LeaseId::from(self.shard.issue_timestamps(self.system, 1).await?.first.0);
        if keeper.table.borrow().count() + keeper.granting.borrow().len() >= LEASES_MAX {
            let (what, limit) =
                ("the number of the cluster's leases".to_owned(), LEASES_MAX as u64);
            return Err(Refusal::TooLarge { what, limit, got: limit + 1 });
        }
        if !keeper.is_running.get() {
            return Err(BUSY);
        }
        let (caller, written) = oneshot::channel();
        keeper.granting.borrow_mut().push_back((id, grant, caller));
        keeper.more_to_write.notify();
        written.await.unwrap_or(Err(BUSY)).map(|()| id)
    }

    async fn states(
        self,
        keeper: &Keeper,
        ids: &[LeaseId],
        user: &str,
    ) -> Result<Vec<LeaseState>, Refusal> {
        self.confirm(keeper.office).await?;
        let begun = now();
        while ids.iter().any(|id| keeper.table.borrow().is_ending(*id)) {
            if begun.elapsed() > END_WAIT_MAX {
                return Err(BUSY);
            }
            sleep(LOOK_EVERY.max(begun.elapsed() / 4)).await;
        }
        if !keeper.is_running.get() {
            return Err(BUSY);
        }
        let (table, now) = (keeper.table.borrow(), monotonic());
        Ok(ids.iter().map(|id| table.state(*id, user, now)).collect())
    }

    fn office(self) -> (Term, u64) {
        (self.system.term(), self.shard.0.placement.leases.generation.get())
    }

    /// Makes sure that no later keeper had begun when this was called.
    async fn confirm(self, office: (Term, u64)) -> Result<(), Refusal> {
        self.shard.wait_until_readable(self.system).await?;
        if self.office() == office && !self.system.is_gone() { Ok(()) } else { Err(BUSY) }
    }
}

//! The lease keeper's answers. `keeper` is its task, and `writer` changes the records.
//!
//! Punctual keep-alives are only in memory. No lease ends early, because:
//! - A new keeper gives every lease its whole time to live, unless the lease has a checkpoint. A
//!   keep-alive is answered only when `checkpointer` has deleted that.
//! - An answer is given only if the store still leads after the call has come. So the next keeper
//!   begins to count after the call was sent.
//! - A keeper writes its epoch before it answers, and each grant and each end checks the epoch. So
//!   a former keeper changes nothing that its successor has read.
//!
//! Nobody is told that a lease has ended before that is durable.

mod checkpointer;
mod cleaner;
mod first;
mod keeper;
mod wait_queue;
mod writer;

pub(crate) use keeper::keep;

use crate::coordinator::{Coordinator, SystemRegion, monotonic};
use crate::records::formats::FormatSet;
use crate::records::metadata;
use pinion_client::Cluster;
use pinion_runtime::Notify;
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::time::timeout;
use pinion_txn::lease::record::{Grant, Since};
use pinion_txn::lease::table::LeaseTable;
use pinion_txn::lease::wait_queue::QueueCall;
use pinion_txn::lease::{LEASES_MAX, LeaseAction, LeaseCall, LeaseError, LeaseId, LeaseState};
use pinion_types::{Oversized, Refusal};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Weak;
use std::time::Duration;

/// The answer while there is no keeper, or its writes do not get through.
const BUSY: Refusal = Refusal::ServerBusy { retry_after: Duration::from_millis(10) };
/// How long the keeper tries one write.
const WRITE_MAX: Duration = Duration::from_secs(5);
/// How long a call waits for the keeper's writes. A client asks other stores after a second.
const SETTLE_MAX: Duration = Duration::from_millis(500);

/// A grant that is not written yet, and its caller.
type PendingGrant = (LeaseId, Grant, oneshot::Sender<Result<(), Refusal>>);

#[derive(Default)]
pub(super) struct Leases {
    /// The keeper, once it has read all leases. Its task owns it.
    keeper: RefCell<Weak<Keeper>>,
    /// Counts the requests for a new keeper.
    generation: Cell<u64>,
    /// A caller waits for a keeper.
    wanted: Notify,
    first: Cell<FirstLease>,
}

/// How far the coordinator is with a call for the cluster's first lease.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum FirstLease {
    #[default]
    Idle,
    Looking,
    /// Nobody may be told that the cluster has no leases.
    Deciding,
}

/// The lease keeper of one generation.
struct Keeper {
    generation: u64,
    /// Whether its task still runs. A call may keep the keeper for longer.
    is_running: Cell<bool>,
    cluster: Cluster,
    table: RefCell<LeaseTable>,
    /// The leases whose end is decided and not written.
    ending: RefCell<VecDeque<LeaseId>>,
    granting: RefCell<VecDeque<PendingGrant>>,
    more_to_write: Notify,
    more_to_save: Notify,
    /// An end was written or postponed, checkpoints were deleted, or the keeper has stopped.
    settled: Notify,
}

impl<R: SystemRegion> Coordinator<R> {
    /// Serves `TxnKv.lease`.
    pub(crate) async fn answer_lease(
        &self,
        LeaseCall { action, user }: LeaseCall,
    ) -> Result<Vec<LeaseState>, Refusal> {
        if action == Since::QUESTION {
            let Since(timestamp) = first::since(self).await?;
            return Ok(vec![Err(LeaseError::Ended(timestamp.0.into()))]);
        }
        if action == LeaseAction::AllowLarge {
            return self.allow(FormatSet::LARGE_LEASES).await;
        }
        if action == LeaseAction::AllowLockMarks {
            return self.allow(FormatSet::LOCK_MARKS).await;
        }
        let keeper = self.leases.keeper.borrow().upgrade();
        let Some(keeper) = keeper.filter(|_| action != LeaseAction::Reload) else {
            return self.without_keeper(&action, user).await;
        };
        let prolong = |id: &LeaseId| keeper.table.borrow_mut().keep_alive(*id, &user, monotonic());
        match action {
            LeaseAction::KeepAlive(ref ids) => {
                ids.iter().for_each(prolong);
                self.confirm_keeper(keeper.generation).await?;
                keeper.settle(ids).await?;
                // A lease that was ending has not been prolonged, and its end may now be postponed.
                ids.iter().filter(|id| keeper.table.borrow().is_due(**id)).for_each(prolong);
                keeper.settle(ids).await?;
                return Ok(present_states(&keeper, ids, &user));
            }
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
                self.confirm_keeper(keeper.generation).await?;
                return Ok(keeper.table.borrow().list(id, &user, monotonic()));
            }
            LeaseAction::Describe(_)
            | LeaseAction::DescribeFrom(..)
            | LeaseAction::Reload
            | LeaseAction::AllowLarge
            | LeaseAction::AllowLockMarks => {}
        }
        self.states(&keeper, action.ids(), &user).await
    }

    /// The number of the cluster's leases. It is 0 until the keeper has read them.
    pub(crate) fn lease_count(&self) -> usize {
        self.leases.keeper.borrow().upgrade().map_or(0, |keeper| keeper.table.borrow().count())
    }

    /// Serves `TxnKv.lease` with a `line`.
    pub(crate) async fn answer_queue(&self, call: QueueCall) -> Result<Vec<LeaseState>, Refusal> {
        let keeper = self.leases.keeper.borrow().upgrade();
        match keeper {
            Some(keeper) => wait_queue::answer(self, keeper, &call).await,
            None => self.without_keeper(&LeaseAction::KeepAlive(call.waiting), call.user).await,
        }
    }

    /// Answers with one state if the cluster has adopted the format, and else with none.
    async fn allow(&self, format: FormatSet) -> Result<Vec<LeaseState>, Refusal> {
        let is_adopted = Box::pin(self.adopt_if_known(format)).await?;
        Ok(is_adopted.then(|| Err(LeaseError::Ended(LeaseId::default()))).into_iter().collect())
    }

    /// A cluster has no keeper until its first lease, so that it costs others nothing.
    async fn without_keeper(
        &self,
        action: &LeaseAction,
        user: String,
    ) -> Result<Vec<LeaseState>, Refusal> {
        let leases = &self.leases;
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

    async fn has_had_leases(&self) -> Result<bool, Refusal> {
        Ok(self.region.read(&metadata::leases_key()).await?.is_some())
    }

    async fn grant(&self, keeper: &Keeper, grant: Grant) -> Result<LeaseId, Refusal> {
        let id = LeaseId::from(self.issue_timestamps(1).await?.first.0);
        if keeper.table.borrow().count() + keeper.granting.borrow().len() >= LEASES_MAX {
            let what = Oversized::other("the number of the cluster's leases");
            let limit = LEASES_MAX as u64;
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
        &self,
        keeper: &Keeper,
        ids: &[LeaseId],
        user: &str,
    ) -> Result<Vec<LeaseState>, Refusal> {
        self.confirm_keeper(keeper.generation).await?;
        keeper.settle(ids).await?;
        Ok(present_states(keeper, ids, user))
    }

    /// Makes sure that no later keeper had begun when this was called.
    async fn confirm_keeper(&self, generation: u64) -> Result<(), Refusal> {
        self.region.confirm().await?;
        if self.leases.generation.get() == generation { Ok(()) } else { Err(BUSY) }
    }
}

impl Keeper {
    /// Waits until each decided end is durable or postponed, and no renewed lease has a checkpoint.
    async fn settle(&self, ids: &[LeaseId]) -> Result<(), Refusal> {
        let is_settled = || ids.iter().all(|id| self.table.borrow().is_settled(*id));
        let settled = async {
            while self.is_running.get() && !is_settled() {
                self.more_to_save.notify();
                self.settled.notified().await;
            }
        };
        if timeout(SETTLE_MAX, settled).await.is_none() || !self.is_running.get() {
            return Err(BUSY);
        }
        Ok(())
    }
}

fn present_states(keeper: &Keeper, ids: &[LeaseId], user: &str) -> Vec<LeaseState> {
    let (table, now) = (keeper.table.borrow(), monotonic());
    ids.iter().map(|id| table.state(*id, user, now)).collect()
}

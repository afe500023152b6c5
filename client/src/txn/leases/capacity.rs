//! Bounds the number of a lease's keys, by the count of its members.
//!
//! A commit adds its new members to the count in a write of its own, so that it locks no key which
//! the lease's other commits need. The count is therefore too high after a failed commit, and it
//! includes stale members. *Pruning* deletes those, and counts them off. If a lease seems to be
//! full, the count is also corrected. That may miss the members of commits under way, by which the
//! lease can then exceed its limit.
//!
//! Such a *recount* of a large lease takes thousands of reads, so a client pauses between two of
//! them. Meanwhile it refuses the commits for which the last recount has found no space. Those
//! that would have fitted then wait for the next one.

use super::Source;
use crate::Error;
use crate::txn::{At, Snapshot, Transaction, TxnClient, TxnOptions, WaitPolicy};
use futures_channel::oneshot;
use futures_util::FutureExt as _;
use futures_util::future::Shared;
use pinion_runtime::{Instant, compiled_once, now, random_u64, sleep, spawn};
use pinion_txn::compute::{Edit, Operation};
use pinion_txn::lease::record::{LOCK_MARK, Record};
use pinion_txn::lease::{KEYS_AT_ONCE_MAX, KEYS_MAX, LeaseAction, LeaseError, LeaseId, fence};
use pinion_txn::{Change, Condition, Key, Mutation};
use pinion_types::{Oversized, Refusal, Timestamp, TxnRefusal};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

/// Members from which on a lease is pruned in the background. Lower: more lookups. Higher: more
/// leases fill up with stale members, and their commits wait for a pruning.
const PRUNE_FROM: usize = KEYS_AT_ONCE_MAX / 4;
/// Prunings under way beyond which a client starts none in the background.
const PRUNINGS_MAX: usize = 4;
/// Records that one commit deletes. With the count they fit a one-phase commit.
const DELETES_MAX: usize = 255;

/// How long an addition to the count waits for a lock. Its commit has locks meanwhile, for which
/// the owner may wait, and no deadlock detector sees that.
const COUNT_WAIT_MAX: Duration = Duration::from_millis(200);

/// The time from the end of a large lease's recount to the start of the next. Shorter: a full
/// lease keeps the stores busy. Longer: it takes keys later after others were deleted.
const RECOUNT_PAUSE: Duration = Duration::from_secs(2);

/// The end of a pruning.
type Pruning = Shared<oneshot::Receiver<Result<(), Error>>>;

/// Why a lease is pruned.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reason {
    Routine,
    Full,
}

/// What a client knows and does about the capacity of leases.
#[derive(Default)]
pub(crate) struct Capacity {
    /// Whether the cluster is known to have adopted large leases.
    allows_large: Cell<bool>,
    prunings: RefCell<BTreeMap<LeaseId, Pruning>>,
    /// Each new one removes those whose pause is over.
    recounts: RefCell<BTreeMap<LeaseId, Recount>>,
}

/// The last recount of a large lease.
#[derive(Clone, Copy)]
struct Recount {
    members: usize,
    pause_ends: Instant,
}

/// How many members a commit adds to a lease.
#[derive(Clone, Copy)]
pub(crate) struct Growth {
    pub(crate) id: LeaseId,
    /// The count before; `None` if the lease has never had a key.
    pub(crate) counted: Option<usize>,
    pub(crate) new: usize,
}

impl Capacity {
    fn keys_max(&self) -> usize {
        if self.allows_large.get() { KEYS_MAX } else { KEYS_AT_ONCE_MAX }
    }

    /// The lease's last recount, unless the pause after it is over.
    fn recent_recount(&self, id: LeaseId) -> Option<Recount> {
        self.recounts.borrow().get(&id).copied().filter(|recount| now() < recount.pause_ends)
    }

    fn note_recount(&self, id: LeaseId, members: usize) {
        let mut recounts = self.recounts.borrow_mut();
        recounts.retain(|_, recount| now() < recount.pause_ends);
        recounts.insert(id, Recount { members, pause_ends: now() + RECOUNT_PAUSE });
    }
}

impl Growth {
    /// Finds out which of these records of members are new, and makes sure that they fit. It also
    /// returns those that are marked as locks.
    #[compiled_once(?Send)]
    pub(in crate::txn) async fn plan(
        txns: &TxnClient,
        present: &Snapshot,
        id: LeaseId,
        members: &[Key],
    ) -> Result<(Self, Vec<Key>), Error> {
        let (mut growth, marked) = Self::read(present, id, members).await?;
        // Stale members alone must not make the cluster adopt a format.
        if !growth.fits(txns) && growth.new.max(growth.before()) > KEYS_AT_ONCE_MAX {
            txns.ask_for_large_leases().await?;
        }
        let mut is_pruned = growth.counted.is_none() || growth.new > KEYS_MAX;
        while !growth.fits(txns) && !is_pruned && !growth.was_just_too_large(txns) {
            let pruning;
            // A pruning that was under way has not seen the caller's latest deletes.
            (pruning, is_pruned) = start_pruning(txns, id, Reason::Full);
            pruning.await.map_err(|_| Error::Ended)??;
            let present = txns.snapshot(At::Now).await?.for_begun_work();
            growth = Self::read(&present, id, members).await?.0;
        }
        if !growth.fits(txns) {
            txns.ask_for_large_leases().await?;
        }
        if !growth.fits(txns) {
            return Err(growth.too_large(txns).into());
        }
        if !is_pruned && growth.is_pruning_due(txns) {
            drop(start_pruning(txns, id, Reason::Routine));
        }
        Ok((growth, marked))
    }

    /// The change of the count. It fails if other commits have filled the lease meanwhile.
    pub(in crate::txn) fn edit(self, txns: &TxnClient) -> Edit {
        let bounds = i64::MIN..=number(txns.inner.lease_capacity.keys_max());
        let addition = Operation::add_within(number(self.new), bounds);
        // Nobody would delete a count that comes back after the end of its lease.
        let condition = self.counted.map(|_| Condition::Exists);
        Edit::Computed(Key::new(&Record::Count(self.id).key()), addition, condition)
    }

    /// Commits that change by itself. Such additions overlap, and share their syncs.
    #[compiled_once(?Send)]
    pub(crate) async fn count(self, txns: &TxnClient, timeout: Duration) -> Result<(), Error> {
        let add = async |transaction: &Transaction| {
            // The commit that waits for it may have the window's last slot.
            transaction.mark_admitted();
            transaction.edit(self.edit(txns))
        };
        let options = TxnOptions { timeout, ..TxnOptions::default() };
        let records = txns.with_lease_records();
        let wait_policy = WaitPolicy::until(now() + COUNT_WAIT_MAX, None);
        records.run_until_committed(options, wait_policy, add).await.map(drop)
    }

    async fn read(
        snapshot: &Snapshot,
        id: LeaseId,
        members: &[Key],
    ) -> Result<(Self, Vec<Key>), Error> {
        let keys = [members, &[Key::new(&Record::Count(id).key())]].concat();
        let mut found = snapshot.versions(&keys).await?;
        let counted = found.pop().and_then(|count| count.value.as_deref().map(parse_count));
        let new = found.iter().filter(|it| it.value.is_none()).count();
        let marked =
            found.iter().zip(members).filter(|it| it.0.value.as_deref() == Some(LOCK_MARK));
        Ok((Self { id, counted, new }, marked.map(|(_, member)| member.clone()).collect()))
    }

    fn before(self) -> usize {
        self.counted.unwrap_or(0)
    }

    fn after(self) -> usize {
        self.before().saturating_add(self.new)
    }

    fn fits(self, txns: &TxnClient) -> bool {
        self.new == 0 || self.after() <= txns.inner.lease_capacity.keys_max()
    }

    /// Whether a recent recount has found no space for the new members.
    fn was_just_too_large(self, txns: &TxnClient) -> bool {
        let recount = txns.inner.lease_capacity.recent_recount(self.id);
        recount.is_some_and(|recount| recount.members.saturating_add(self.new) > KEYS_MAX)
    }

    /// It is a matter of chance, so that clients need not agree on who prunes, and when. A lease
    /// grows by about half between two prunings, so each new member pays for two lookups.
    fn is_pruning_due(self, txns: &TxnClient) -> bool {
        self.before() >= PRUNE_FROM
            && txns.inner.lease_capacity.prunings.borrow().len() < PRUNINGS_MAX
            && random_u64() % (self.before() as u64) < 2 * self.new as u64
    }

    fn too_large(self, txns: &TxnClient) -> Refusal {
        let limit = txns.inner.lease_capacity.keys_max();
        let until = if limit < KEYS_MAX { ", until all stores are upgraded," } else { "" };
        let what = Oversized::other(format!("the number of lease {}'s keys{until}", self.id));
        Refusal::TooLarge { what, limit: limit as u64, got: self.after() as u64 }
    }
}

impl TxnClient {
    /// Lets leases have more than 1,024 keys from now on. Returns `false` if a store is too old.
    pub(crate) async fn ask_for_large_leases(&self) -> Result<bool, Error> {
        let allows_large = &self.inner.lease_capacity.allows_large;
        if !allows_large.get() && self.adopt(LeaseAction::AllowLarge).await? {
            allows_large.set(true);
        }
        Ok(allows_large.get())
    }
}

/// The value of a count. Concurrent prunings and commits can make it negative.
pub(crate) fn parse_count(text: &[u8]) -> usize {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).unwrap_or(0)
}

fn number(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

/// Joins the client's pruning of a lease, or else starts one and says so. It runs in a task,
/// because it is of use even if the caller gives up.
fn start_pruning(txns: &TxnClient, id: LeaseId, reason: Reason) -> (Pruning, bool) {
    let mut prunings = txns.inner.lease_capacity.prunings.borrow_mut();
    if let Some(pruning) = prunings.get(&id) {
        return (pruning.clone(), false);
    }
    let (sender, receiver) = oneshot::channel();
    let records = txns.with_lease_records();
    drop(spawn(async move {
        let outcome = prune_when_due(&records, id, reason).await.map_err(|error| match error {
            Error::Txn(TxnRefusal::ConditionFailed(_)) => LeaseError::Ended(id).into(),
            // The transactions of those who wait are not in doubt.
            _ => Error::timed_out(records.calls.timeout()),
        });
        records.inner.lease_capacity.prunings.borrow_mut().remove(&id);
        drop(sender.send(outcome));
    }));
    (prunings.entry(id).or_insert(receiver.shared()).clone(), true)
}

/// Prunes a lease. A recount of a large one first waits for the pause after the last.
async fn prune_when_due(records: &TxnClient, id: LeaseId, reason: Reason) -> Result<(), Error> {
    let capacity = &records.inner.lease_capacity;
    let is_large_recount = reason == Reason::Full && capacity.allows_large.get();
    if is_large_recount && let Some(last) = capacity.recent_recount(id) {
        sleep(last.pause_ends.since(now())).await;
    }
    let members = prune(records, id, reason).await?;
    if is_large_recount {
        capacity.note_recount(id, members);
    }
    Ok(())
}

/// Returns how many of the members that it has found are left.
#[compiled_once(?Send)]
async fn prune(records: &TxnClient, id: LeaseId, reason: Reason) -> Result<usize, Error> {
    let snapshot = records.snapshot(At::Now).await?.for_begun_work();
    let source = Source::Past(&snapshot);
    let before = Growth::read(&snapshot, id, &[]).await?.0.before();
    let mut found = 0;
    let mut deleted = 0;
    let mut next = Some(Vec::new());
    while let Some(from) = next {
        let page = source.page(id, &from).await?;
        let mut stale = source.look_up(&page).await?;
        found += stale.len();
        stale.retain(|member| member.key.is_none());
        // A fence record is found only through its member, so it goes first.
        let mut garbage = source.fences(&stale).await?;
        garbage.extend(stale.into_iter().map(|member| (member.record, member.commit_ts)));
        for part in garbage.chunks(DELETES_MAX) {
            deleted += delete_unchanged(records, id, part).await?;
        }
        next = page.next;
    }
    if reason == Reason::Routine || found == before {
        return Ok(found - deleted);
    }
    let present = records.snapshot(At::Now).await?.for_begun_work();
    let after = Growth::read(&present, id, &[]).await?.0.before();
    let added = (after + deleted).saturating_sub(before);
    // With a subtraction, two clients would make the same correction twice.
    let put = Mutation {
        key: Key::new(&Record::Count(id).key()),
        change: Change::Put((found - deleted + added).to_string().into()),
        condition: Some(Condition::Exists),
    };
    let timeout = records.calls.timeout();
    records.write_all(&[put], timeout, timeout).await?;
    Ok(found - deleted)
}

/// Deletes the records that still have these versions. Returns how many members it has counted off.
async fn delete_unchanged(
    records: &TxnClient,
    id: LeaseId,
    versions: &[(Vec<u8>, Timestamp)],
) -> Result<usize, Error> {
    let timeout = records.calls.timeout();
    let deadline = now() + timeout;
    let mut left = versions.to_vec();
    while !left.is_empty() {
        let members = left.iter().filter(|(key, _)| fence::lock_of(key).is_none()).count();
        let count = Key::new(&Record::Count(id).key());
        let subtraction = Operation::add(-number(members));
        let mut edits = vec![Edit::Computed(count, subtraction, Some(Condition::Exists))];
        edits.extend(left.iter().map(|(key, version)| {
            let condition = Some(Condition::UnchangedSince(*version));
            Edit::Given(Mutation { key: Key::new(key), change: Change::Delete, condition })
        }));
        let Err(error) = records.edit_all(&edits, deadline.since(now()), timeout).await else {
            return Ok(members);
        };
        // The key may be in use again, or another client has pruned the lease.
        let Error::Txn(TxnRefusal::ConditionFailed(changed)) = &error else { return Err(error) };
        let Some(index) = left.iter().position(|(key, _)| key == changed) else {
            return Err(error);
        };
        left.remove(index);
    }
    Ok(0)
}

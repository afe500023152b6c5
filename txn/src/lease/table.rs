//! When each lease is due to end. `now` is a time of the keeper's monotonic clock.
//!
//! The table counts only the time in which it gets its ticks. So a keeper that was paused or cut
//! off does not end the leases whose keep-alives it could not answer.

use super::checkpoints::{Changes, Checkpoint, Checkpoints, Clock};
use super::record::Grant;
use super::wait_queue::{QueueCall, WAIT_MAX, WaitQueues};
use super::{AT_ONCE_MAX, LeaseError, LeaseId, LeaseInfo, LeaseState};
use pinion_types::{Owner, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::task::Waker;
use std::time::Duration;

/// How much of the time after a tick counts at most.
const TICK_MAX: Duration = Duration::from_millis(500);
/// What a new keeper adds to each lease, for holders that have yet to find a living store.
const TAKEOVER_GRACE: Duration = Duration::from_secs(3);
/// How long the waiters of a former keeper have to ask again. Shorter: more of them are passed.
/// Longer: free locks wait longer after each change of the keeper.
const REJOIN_MAX: Duration = WAIT_MAX.saturating_mul(2);

/// The leases that live, and those whose end is being written.
#[derive(Default)]
pub struct LeaseTable {
    leases: BTreeMap<LeaseId, LeaseEntry>,
    by_end: BTreeSet<(Duration, LeaseId)>,
    /// The time that this keeper and former ones have counted up to the last tick, and when that
    /// was.
    counted: Duration,
    ticked: Duration,
    checkpoints: Checkpoints,
    queues: WaitQueues,
    /// The youngest lease of former keepers, and until when their waiters are expected.
    expected: Option<(LeaseId, Duration)>,
}

struct LeaseEntry {
    grant: Grant,
    /// The `commit_ts` of the grant.
    granted: Timestamp,
    /// When its time to live and the drift are over, in counted time.
    expiry: Duration,
    /// The same with a new keeper's grace. `None` once its end is decided.
    end: Option<Duration>,
}

impl LeaseTable {
    /// An empty table that goes on counting where the former keeper's clock has stopped.
    pub fn resume(clock: Clock, now: Duration) -> Self {
        let checkpoints = Checkpoints::resume(clock);
        Self { counted: clock.time, ticked: now, checkpoints, ..Self::default() }
    }

    /// How many leases there are.
    pub fn count(&self) -> usize {
        self.leases.len()
    }

    /// Adds a lease whose grant has just been committed at `granted`.
    pub fn insert(&mut self, id: LeaseId, grant: Grant, granted: Timestamp, now: Duration) {
        self.leases.insert(id, LeaseEntry { grant, granted, expiry: Duration::ZERO, end: None });
        self.renew(id, now);
    }

    /// Adds a former keeper's lease. It has the time that its checkpoint leaves it, or else its
    /// whole time to live.
    pub fn inherit(
        &mut self,
        id: LeaseId,
        grant: Grant,
        granted: Timestamp,
        saved: Option<Checkpoint>,
        now: Duration,
    ) {
        let time = self.time(now);
        let mut expiry = time + with_drift(grant.ttl);
        if let Some(saved) = saved {
            expiry = expiry.min(saved.expiry);
            self.checkpoints.inherit_saved(id);
        } else {
            self.checkpoints.inherit(id, Checkpoint { granted, expiry }, grant.ttl, time);
        }
        self.leases.insert(id, LeaseEntry { grant, granted, expiry, end: None });
        // The grace is no part of a checkpoint, so the graces of many keepers do not add up.
        self.set_end(id, Some(if expiry > time { expiry + TAKEOVER_GRACE } else { expiry }));
    }

    /// Prolongs a lease of this user, unless its end is decided.
    pub fn keep_alive(&mut self, id: LeaseId, user: &str, now: Duration) {
        if let Some(LeaseEntry { grant, end: Some(_), .. }) = self.leases.get(&id)
            && grant.check_user(id, user).is_ok()
        {
            self.renew(id, now);
        }
    }

    /// Decides the end of a lease. It stays until it is [removed](Self::remove).
    pub fn end(&mut self, id: LeaseId) {
        self.set_end(id, None);
    }

    /// Takes back the decision of an end that is certainly not written. The lease has no time left
    /// and can be kept alive, but no tick ends it until then.
    pub fn postpone(&mut self, id: LeaseId) {
        if let Some(entry) = self.leases.get_mut(&id) {
            entry.end.get_or_insert(Duration::ZERO);
        }
    }

    /// Whether the end of a lease is decided and not durable, or is [postponed](Self::postpone).
    pub fn is_due(&self, id: LeaseId) -> bool {
        self.leases.get(&id).is_some_and(|entry| entry.end.is_none_or(|end| end.is_zero()))
    }

    /// Whether a lease has no durable end yet.
    pub fn contains(&self, id: LeaseId) -> bool {
        self.leases.contains_key(&id)
    }

    /// Forgets a lease whose end is durable.
    pub fn remove(&mut self, id: LeaseId) {
        self.end(id);
        self.leases.remove(&id);
        self.checkpoints.remove(id);
        self.queues.leave(id);
    }

    /// Whether a new keeper would find what [`Self::state`] says of a lease, or give it more time.
    pub fn is_settled(&self, id: LeaseId) -> bool {
        let entry = self.leases.get(&id);
        entry.is_none_or(|entry| entry.end.is_some() && !self.checkpoints.is_outdated(id))
    }

    /// Has a stored checkpoint deleted that holds for no lease of the table.
    pub fn discard_checkpoint(&mut self, id: LeaseId) {
        self.checkpoints.discard(id);
    }

    /// Whether it is time to write checkpoints. Without `may_save`, only their deletions count.
    pub fn has_changes(&self, now: Duration, may_save: bool) -> bool {
        self.checkpoints.has_changes(self.time(now), may_save)
    }

    /// The next write of checkpoints. It must be finished before another one begins.
    pub fn begin_changes(&mut self, now: Duration, may_save: bool) -> Changes {
        self.checkpoints.begin(self.time(now), may_save)
    }

    /// Notes that a write of checkpoints is durable.
    pub fn finish_changes(&mut self, changes: &Changes) {
        self.checkpoints.finish(changes);
    }

    /// What a user is told of a lease that [is settled](Self::is_settled).
    pub fn state(&self, id: LeaseId, user: &str, now: Duration) -> LeaseState {
        let entry = self.leases.get(&id).filter(|entry| entry.end.is_some());
        self.describe(id, entry.ok_or(LeaseError::Ended(id))?, user, now)
    }

    fn describe(&self, id: LeaseId, entry: &LeaseEntry, user: &str, now: Duration) -> LeaseState {
        let (grant, end) = (&entry.grant, entry.end.unwrap_or_default().min(entry.expiry));
        grant.check_user(id, user)?;
        let left = end.saturating_sub(self.time(now) + drift(grant.ttl)).min(grant.ttl);
        let owner = Owner::parse(&grant.owner).name.to_owned();
        Ok(LeaseInfo { id, ttl: grant.ttl, left, owner, ..LeaseInfo::default() })
    }

    /// A user's next leases after an id. Those that are ending have no time left.
    pub fn list(&self, after: LeaseId, user: &str, now: Duration) -> Vec<LeaseState> {
        let later = self.leases.range((Bound::Excluded(after), Bound::Unbounded));
        let states = later.map(|(id, entry)| self.describe(*id, entry, user, now));
        states.flatten().take(AT_ONCE_MAX).map(Ok).collect()
    }

    /// Counts the time up to `now`, and decides the end of up to `count` leases that are due.
    pub fn tick(&mut self, now: Duration, count: usize) -> Vec<LeaseId> {
        (self.counted, self.ticked) = (self.time(now), now);
        let due = self.by_end.iter().take_while(|(end, _)| *end <= self.counted);
        let due: Vec<LeaseId> = due.map(|(_, id)| *id).take(count).collect();
        for id in &due {
            self.end(*id);
        }
        due
    }

    /// Lets a user's leases leave and enter a queue. Returns `false` if there are too many queues.
    pub fn enqueue(&mut self, call: &QueueCall, now: Duration) -> bool {
        let (time, user) = (self.time(now), call.user.as_str());
        let is_own = |id: &LeaseId| {
            self.leases.get(id).is_some_and(|entry| entry.grant.check_user(*id, user).is_ok())
        };
        call.leaving.iter().copied().filter(is_own).for_each(|id| self.queues.leave(id));
        if !self.queues.has_capacity_for(&call.key) {
            return false;
        }
        for id in call.waiting.iter().copied().filter(is_own) {
            self.queues.enter(id, &call.key, time);
        }
        self.queues.pass_silent(&call.key, time);
        true
    }

    /// The earliest waiter for a call's lock. A try passes the waiters that have not asked lately.
    pub fn first_in_queue(&self, call: &QueueCall, now: Duration) -> Option<LeaseId> {
        self.queues.first_for(call, self.time(now))
    }

    /// Wakes a call when one of these waiters is first, leaves, ends, or is named again.
    pub fn wake_on_change(&mut self, ids: &[LeaseId], waker: &Waker) {
        for id in ids {
            self.queues.wake_on_change(*id, waker);
        }
    }

    /// Notes that the present leases may have stood in the queues of a former keeper.
    pub fn expect_waiters(&mut self, now: Duration) {
        self.expected = self.leases.keys().next_back().map(|id| (*id, self.time(now) + REJOIN_MAX));
    }

    /// Whether an earlier waiter than this one may not have found the new keeper yet.
    pub fn expects_waiter_before(&self, id: LeaseId, now: Duration) -> bool {
        let Some((youngest, until)) = self.expected else { return false };
        let oldest = self.leases.range(..id).next();
        self.time(now) < until && oldest.is_some_and(|(oldest, _)| *oldest <= youngest)
    }

    fn time(&self, now: Duration) -> Duration {
        self.counted + now.saturating_sub(self.ticked).min(TICK_MAX)
    }

    fn renew(&mut self, id: LeaseId, now: Duration) {
        let time = self.time(now);
        let Some(entry) = self.leases.get_mut(&id) else { return };
        let (granted, expiry) = (entry.granted, time + with_drift(entry.grant.ttl));
        entry.expiry = expiry;
        self.checkpoints.renew(id, Checkpoint { granted, expiry }, entry.grant.ttl, time);
        self.set_end(id, Some(expiry));
    }

    fn set_end(&mut self, id: LeaseId, end: Option<Duration>) {
        let Some(entry) = self.leases.get_mut(&id) else { return };
        if let Some(before) = std::mem::replace(&mut entry.end, end) {
            self.by_end.remove(&(before, id));
        }
        self.by_end.extend(end.map(|end| (end, id)));
    }
}

/// A holder's clock may be a tenth slower than the keeper's, as the leases of leaders assume.
fn drift(ttl: Duration) -> Duration {
    ttl / 9
}

fn with_drift(ttl: Duration) -> Duration {
    ttl + drift(ttl)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: LeaseId = LeaseId(7);

    fn table() -> LeaseTable {
        let mut table = LeaseTable::default();
        let grant = Grant { ttl: Duration::from_secs(9), owner: "ann".into() };
        table.insert(ID, grant, Timestamp(8), Duration::ZERO);
        table
    }

    fn end_within(table: &mut LeaseTable, ms: std::ops::Range<u64>) -> Option<u64> {
        ms.step_by(100).find(|ms| table.tick(Duration::from_millis(*ms), 1) == [ID])
    }

    #[test]
    fn a_lease_outlasts_its_owners_last_keep_alive_by_the_drift() {
        let mut table = table();
        assert_eq!(end_within(&mut table, 0..5000), None);
        table.keep_alive(ID, "ann", Duration::from_secs(5));
        assert_eq!(end_within(&mut table, 5000..8000), None);
        table.keep_alive(ID, "ben", Duration::from_secs(8));
        assert_eq!(end_within(&mut table, 8000..30_000), Some(15_000));
        table.keep_alive(ID, "ann", Duration::from_secs(15));
        assert!(table.is_due(ID) && !table.is_settled(ID));
    }

    #[test]
    fn a_waiter_whose_end_is_postponed_keeps_its_position_until_it_is_silent() {
        let (mut table, key) = (table(), b"a");
        let mut call = QueueCall { key: key.to_vec(), waiting: vec![ID], ..QueueCall::default() };
        assert!(table.enqueue(&call, Duration::ZERO));
        table.end(ID);
        table.postpone(ID);
        assert_eq!(table.queues.first(key), Some(ID));
        assert_eq!(end_within(&mut table, 0..11_000), None);
        call.waiting.clear();
        assert!(table.enqueue(&call, Duration::from_secs(11)));
        assert_eq!(table.queues.first(key), None);
    }

    #[test]
    fn a_try_passes_no_waiter_because_the_keeper_was_paused() {
        let (mut table, late) = (table(), Duration::from_mins(1));
        let call = |id| QueueCall { key: b"a".to_vec(), waiting: vec![id], ..QueueCall::default() };
        assert!(table.enqueue(&call(ID), Duration::ZERO));
        let (grant, later) = (Grant { ttl: late, owner: String::new() }, LeaseId(8));
        table.insert(later, grant, Timestamp(9), late);
        assert!(table.enqueue(&call(later), late));
        assert_eq!(table.first_in_queue(&call(later), late), Some(ID));
    }

    #[test]
    fn a_lease_is_listed_until_its_end_is_durable() {
        let mut table = table();
        let listed = |table: &LeaseTable| table.list(LeaseId(0), "ann", Duration::ZERO).len();
        table.end(ID);
        assert_eq!(listed(&table), 1);
        table.remove(ID);
        assert_eq!(listed(&table), 0);
    }

    #[test]
    fn a_pause_of_the_keeper_does_not_count() {
        assert_eq!(end_within(&mut table(), 60_000..90_000), Some(69_500));
    }
}

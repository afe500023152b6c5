//! Leases: how long a leader may answer reads without asking its followers. They rely on clocks,
//! not on ticks.
//!
//! Each heartbeat carries a stamp: the leader's clock when it was sent. The answer returns the
//! stamp. A follower that answers makes a promise: for [`LeaseConfig::promise`], measured by its
//! own clock, it gives no vote and does not campaign. When a quorum has answered stamps of `s` or
//! later, no other leader can be elected before `s` plus the promise, less the possible difference
//! between two clocks. The lease ends at that time. It counts from the sending of the heartbeat,
//! however late the answers came.
//!
//! - Promises are kept in memory only. After a restart a node does not know what it promised, so it
//!   gives no vote for as long as the longest promise lasts. The exception is a node that never had
//!   anybody to promise anything to: see [`History`].
//! - A leadership transfer is an election that may come earlier, because the leader asks for it.
//!   The leader gives up all promises up to a stamp. The stamp travels with the request to campaign
//!   and with the vote requests. A voter that has answered a later heartbeat keeps its promise: the
//!   transfer was called off in the meantime.
//! - The quorum is that of the configuration in force at the leader. The lease is computed again
//!   when the configuration changes. At most one change can be committed and not yet applied at the
//!   leader, so every quorum elsewhere still shares a member with this one.
//!
//! Source: Ongaro's thesis §6.4.1. The rules above cover what the thesis leaves to the clocks.

use std::rc::Rc;
use std::time::Duration;

use pinion_types::Term;

use crate::RaftError;

/// Returns the time since some fixed moment. It never goes back, and it goes on while the process
/// is paused or the machine is asleep.
pub type Clock = Rc<dyn Fn() -> Duration>;

/// What a member may have promised before it started. The driver has to know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum History {
    /// The member has never run before, on any machine. It has promised nothing and votes at once.
    New,
    /// The member has run, but in everything that it has applied the group never had another
    /// member, neither voter nor learner. So it promised nothing, and votes at once if its log does
    /// not change this either.
    ///
    /// The driver must persist whether the group ever had other members, together with the applied
    /// state. In this store the region's epoch shows it. It is not enough to be the only voter now:
    /// a leader that was removed, and does not know it yet, may still rely on a promise of this
    /// member.
    Alone,
    /// The member continues from an earlier node in the same process. Every promise of that node is
    /// over at this time of the clock: see [`crate::RawNode::promised_until`]. Its lease, if it
    /// led, must not be used any more.
    Promised(Duration),
    /// The member has run in a group. It gives no vote, not even to itself, until every promise
    /// that it may have made is over. This choice is always safe.
    Member,
}

/// The settings of leases, which rest on the clocks of the nodes. All members must have the same
/// `promise`.
#[derive(Clone)]
pub struct LeaseConfig {
    /// How long a member that has answered a heartbeat gives no vote: the least election timeout,
    /// as a duration. Too small: heartbeats are too rare to keep a lease, and reads ask a quorum.
    /// Too large: a dead leader is replaced late, and a member that has just started votes late.
    /// TiKV: `raftstore.raft-store-max-leader-lease`, which is the lease itself.
    pub promise: Duration,
    /// How far the clocks of two members may differ after `promise`. Leases are shorter by this.
    /// Too small for the clocks in use: stale reads. Too large: short leases. A hundredth of
    /// `promise` or more is safe for the monotonic clocks of machines, which are kept within 500
    /// parts in a million.
    pub drift_max: Duration,
    /// What this member may have promised before.
    pub history: History,
    /// The clock.
    pub clock: Clock,
}

impl LeaseConfig {
    pub(crate) fn validate(&self) -> Result<(), RaftError> {
        if self.drift_max >= self.promise {
            return Err(RaftError::Config("the lease's drift_max must be less than its promise"));
        }
        if self.promise.is_zero() || self.promise > Duration::from_hours(1) {
            return Err(RaftError::Config(
                "the lease's promise must be greater than 0 and at most an hour",
            ));
        }
        Ok(())
    }
}

/// A time on one node's clock, in nanoseconds. 0 means that there is none, and is before every
/// time.
pub(crate) type Stamp = u64;

/// A stamp that no clock reaches.
pub(crate) const NEVER: Stamp = u64::MAX;

fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(NEVER)
}

/// What a node promised as a voter, and what it was promised as the leader of this term.
pub(crate) struct Lease {
    config: LeaseConfig,
    /// Until this time the node gives no vote, because it has restarted.
    silent_until: Stamp,
    promised_until: Stamp,
    /// The latest stamp of the term's leader that this node has answered.
    answered: (Term, Stamp),
    /// The latest stamp that was sent.
    sent: Stamp,
    /// The leader has given up the promises for stamps up to this one.
    given_up: Stamp,
    /// The lease's end.
    until: Stamp,
}

/// The times of a [`Lease`], without its clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaseStamps {
    silent_until: Stamp,
    promised_until: Stamp,
    answered: (Term, Stamp),
    sent: Stamp,
    given_up: Stamp,
    until: Stamp,
}

impl Lease {
    /// A node starts. `decides_alone`: its log shows no other member that could vote.
    pub(crate) fn new(config: LeaseConfig, decides_alone: bool) -> Self {
        let mut lease = Self {
            config,
            silent_until: 0,
            promised_until: 0,
            answered: (Term(0), 0),
            sent: 0,
            given_up: 0,
            until: 0,
        };
        lease.silent_until = match lease.config.history {
            History::New => 0,
            History::Alone if decides_alone => 0,
            History::Promised(until) => nanoseconds(until),
            History::Alone | History::Member => lease.after_promise(),
        };
        lease
    }

    pub(crate) fn stamps(&self) -> LeaseStamps {
        let Self { config: _, silent_until, promised_until, answered, sent, given_up, until } =
            *self;
        LeaseStamps { silent_until, promised_until, answered, sent, given_up, until }
    }

    pub(crate) fn set_stamps(&mut self, stamps: LeaseStamps) {
        let LeaseStamps { silent_until, promised_until, answered, sent, given_up, until } = stamps;
        let config = self.config.clone();
        *self = Self { config, silent_until, promised_until, answered, sent, given_up, until };
    }

    fn now(&self) -> Stamp {
        // 0 means that there is no stamp.
        nanoseconds((self.config.clock)()).max(1)
    }

    fn after_promise(&self) -> Stamp {
        self.now().saturating_add(nanoseconds(self.config.promise))
    }

    // As a voter.

    /// The node is about to answer a heartbeat of this term's leader.
    pub(crate) fn promise(&mut self, term: Term, stamp: Stamp) {
        self.promised_until = self.promised_until.max(self.after_promise());
        self.answered = self.answered.max((term, stamp));
    }

    /// Whether the node may vote, for itself or for another node, in an election that no leader
    /// asked for.
    pub(crate) fn may_vote(&self) -> bool {
        let now = self.now();
        now >= self.silent_until && now >= self.promised_until
    }

    /// The time of the clock from which on the node may vote.
    pub(crate) fn promised_until(&self) -> Duration {
        Duration::from_nanos(self.silent_until.max(self.promised_until))
    }

    /// Whether the node may vote in an election that the leader of `term` asked for. That leader
    /// has given up all promises up to `stamp`.
    pub(crate) fn may_vote_for_transfer(&self, term: Term, stamp: Stamp) -> bool {
        let released =
            self.answered.0 < term || (self.answered.0 == term && self.answered.1 <= stamp);
        self.may_vote() || (self.now() >= self.silent_until && released)
    }

    // As the leader.

    /// A term begins, or ends.
    pub(crate) fn reset(&mut self) {
        (self.sent, self.given_up, self.until) = (0, 0, 0);
    }

    /// The stamp for heartbeats that are sent now.
    pub(crate) fn stamp(&mut self) -> Stamp {
        self.sent = self.now();
        self.sent
    }

    /// Whether a heartbeat with this stamp was sent in this term.
    pub(crate) fn was_sent(&self, stamp: Stamp) -> bool {
        stamp <= self.sent
    }

    /// Gives up all promises made until now. The stamp says how far.
    pub(crate) fn give_up(&mut self) -> Stamp {
        self.given_up = self.stamp();
        self.until = 0;
        self.given_up
    }

    /// How far an answered stamp extends the lease: not at all if its promise was given up.
    pub(crate) fn counted(&self, stamp: Stamp) -> Stamp {
        if stamp > self.given_up { stamp } else { 0 }
    }

    /// A quorum has answered stamps of at least `stamp`. [`NEVER`]: this node alone is the quorum.
    pub(crate) fn extend(&mut self, stamp: Stamp) {
        let lasts = nanoseconds(self.config.promise.saturating_sub(self.config.drift_max));
        self.until = if stamp == 0 { 0 } else { stamp.saturating_add(lasts) };
    }

    /// Whether the lease is in force: nobody else can have been elected yet.
    pub(crate) fn in_force(&self) -> bool {
        self.now() < self.until
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    fn lease(history: History) -> (Rc<Cell<u64>>, Lease) {
        let time = Rc::new(Cell::new(1000));
        let clock = Rc::clone(&time);
        let config = LeaseConfig {
            promise: Duration::from_nanos(100),
            drift_max: Duration::from_nanos(10),
            history,
            clock: Rc::new(move || Duration::from_nanos(clock.get())),
        };
        config.validate().unwrap();
        (time, Lease::new(config, false))
    }

    #[test]
    fn a_lease_is_counted_from_the_sending_and_ends_before_the_promise() {
        let (time, mut lease) = lease(History::New);
        let stamp = lease.stamp();
        time.set(1080);
        lease.extend(lease.counted(stamp));
        assert!(lease.in_force());
        time.set(1089);
        assert!(lease.in_force());
        time.set(1090);
        assert!(!lease.in_force());
    }

    #[test]
    fn a_promise_is_counted_from_the_answer() {
        let (time, mut lease) = lease(History::New);
        assert!(lease.may_vote());
        time.set(1050);
        lease.promise(Term(1), 7);
        time.set(1149);
        assert!(!lease.may_vote());
        time.set(1150);
        assert!(lease.may_vote());
    }

    #[test]
    fn who_restarts_votes_for_nobody_as_long_as_it_may_have_promised() {
        let (time, lease) = lease(History::Member);
        time.set(1099);
        assert!(!lease.may_vote());
        assert!(!lease.may_vote_for_transfer(Term(1), NEVER));
        time.set(1100);
        assert!(lease.may_vote());
    }

    #[test]
    fn who_goes_on_from_another_node_keeps_its_promises_and_no_longer() {
        let (time, mut before) = lease(History::New);
        before.promise(Term(1), 7);
        let history = History::Promised(before.promised_until());
        time.set(1050);
        let after = Lease::new(LeaseConfig { history, ..before.config }, false);
        time.set(1099);
        assert!(!after.may_vote());
        assert!(!after.may_vote_for_transfer(Term(1), NEVER));
        time.set(1100);
        assert!(after.may_vote());
    }

    #[test]
    fn who_was_always_alone_votes_at_once_if_its_log_agrees() {
        let (_, member) = lease(History::Member);
        let config = LeaseConfig { history: History::Alone, ..member.config };
        assert!(Lease::new(config.clone(), true).may_vote());
        assert!(!Lease::new(config.clone(), false).may_vote());
        assert!(!Lease::new(LeaseConfig { history: History::Member, ..config }, true).may_vote());
    }

    #[test]
    fn a_transfer_ends_earlier_promises_and_no_later_ones() {
        let (time, mut leader) = lease(History::New);
        let (_, mut voter) = lease(History::New);
        let first = leader.stamp();
        voter.promise(Term(3), first);
        time.set(1001);
        let given_up = leader.give_up();
        leader.extend(leader.counted(first));
        assert!(!leader.in_force());
        assert!(voter.may_vote_for_transfer(Term(3), given_up));
        assert!(
            !voter.may_vote_for_transfer(Term(2), given_up),
            "it is an earlier leader's transfer"
        );
        time.set(1002);
        let second = leader.stamp();
        voter.promise(Term(3), second);
        leader.extend(leader.counted(second));
        assert!(leader.in_force());
        assert!(!voter.may_vote_for_transfer(Term(3), given_up));
    }
}

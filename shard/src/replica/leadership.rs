//! What a leader keeps for transactions. It belongs to one term and one range of the region: after
//! an election or a split the peer begins anew.
//!
//! Latches of an earlier leadership release nothing in a later one, since each guard refers to its
//! own.

use super::Peer;
use pinion_txn::grace::GracePeriods;
use pinion_txn::latches::Latches;
use pinion_txn::lock_queue::LockQueues;
use pinion_txn::recent_commits::{RegionCommits, Scope};
use pinion_txn::{Clock, LockTable};
use pinion_types::{Issued, Term, Timestamp};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// The timestamps that the leader respects, and the keys about which it decides.
pub(crate) struct Leadership {
    term: Term,
    /// The version of the region's epoch: it changes with the range.
    version: u64,
    pub(crate) clock: RefCell<Clock>,
    /// A cluster's id, and the timestamp up to which a quorum has confirmed all reads.
    pub(crate) confirmed: Cell<(u64, Timestamp)>,
    pub(crate) latches: Latches,
    pub(crate) lock_queues: LockQueues,
    pub(crate) grace_periods: RefCell<GracePeriods>,
}

impl Leadership {
    /// Takes over a timestamp that was issued after this leadership began.
    pub(crate) fn hear(&self, issued: Issued) {
        let mut clock = self.clock.borrow_mut();
        match clock.is_started() {
            true => clock.learn_issued(issued.first),
            false => clock.start(issued.first, issued.txn_safe_point),
        }
        clock.raise_safe_points(issued.txn_safe_point, issued.gc_safe_point);
    }

    pub(super) fn is_of(&self, term: Term, version: u64) -> bool {
        (self.term, self.version) == (term, version)
    }
}

impl Peer {
    /// The present leadership. Its clock must hear from the oracle before it is used: only then
    /// does it know which versions may be removed.
    pub(crate) fn leadership(&self) -> Rc<Leadership> {
        let (term, version) = (self.term(), self.region().epoch.version);
        let mut present = self.leadership.borrow_mut();
        if let Some(there) = present.as_ref().filter(|there| there.is_of(term, version)) {
            return there.clone();
        }
        let clock = RefCell::new(Clock::new(Timestamp::ZERO));
        let (latches, lock_queues) = (Latches::default(), self.roster.new_lock_queues());
        let grace_periods = RefCell::default();
        let new = Rc::new(Leadership {
            term,
            version,
            clock,
            confirmed: Cell::default(),
            latches,
            lock_queues,
            grace_periods,
        });
        *present = Some(new.clone());
        new
    }

    /// What the core knows of the commits on this leader's busy keys. A peer that does not serve
    /// may be changing its tree, so it neither uses nor feeds that cache.
    pub(crate) fn recent_commits(&self) -> Option<RegionCommits<'_>> {
        let scope = Scope {
            region: self.id,
            term: self.term(),
            version: self.region().epoch.version,
            lost_at: self.with_locks(LockTable::lost_at),
        };
        self.serves().then(|| self.roster.recent_commits.of(scope))
    }

    /// Ends the pessimistic locks that have expired, also those of a past leadership.
    pub(crate) fn sweep_lock_queues(&self, now_ms: u64) {
        if let Some(leadership) = &*self.leadership.borrow() {
            leadership.lock_queues.sweep(now_ms);
        }
    }

    /// Whether the peer still leads, with the term and the range of this leadership.
    pub(crate) fn is_led_by(&self, leadership: &Leadership) -> bool {
        self.serves() && leadership.is_of(self.term(), self.region().epoch.version)
    }
}

//! Which transactions are still served, and which versions of keys may be removed.
//!
//! Both safe points rise in turn:
//! 1. The txn safe point rises to the present time less the retention, but not past a barrier.
//! 2. Regions refuse transactions that began before it, and remove what such transactions have
//!    locked. Then they are *clean* up to there.
//! 3. When all regions are clean, the GC safe point follows, and compaction removes versions that
//!    ended before it.

use crate::holds::{self, HOLDS_MAX, USER_HOLDS_MAX};
use pinion_types::{Timestamp, Uptime};
use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

/// The longest name of a barrier's owner, in bytes.
pub(crate) const OWNER_BYTES_MAX: usize = 256;

/// Keeps the versions that are visible at a timestamp, for as long as its owner renews it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Barrier {
    /// Reads at this timestamp and later ones stay possible.
    pub ts: Timestamp,
    /// When it ends by itself.
    pub until: Uptime,
}

/// Both safe points, and what holds them back.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SafePoints {
    txn: Timestamp,
    /// The txn safe point that is being made durable: no barrier may be set below it any more.
    wanted: Timestamp,
    gc: Timestamp,
    barriers: BTreeMap<String, Barrier>,
}

/// Why a barrier was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BarrierError {
    /// Versions that the barrier is to keep may have been removed already.
    #[error("versions from before {0} may be removed already; choose a later timestamp")]
    TooOld(Timestamp),
    /// The owner's name is empty or too long.
    #[error("the owner of a barrier has a name of 1 to {OWNER_BYTES_MAX} bytes, not {0}")]
    Owner(usize),
    /// The cluster has this many barriers, and takes no more.
    #[error("a cluster has {0} barriers at most")]
    Barriers(usize),
    /// The cluster takes no more holds.
    #[error("a cluster holds {HOLDS_MAX} snapshots at most: release some")]
    Holds,
    /// This user gets no more holds.
    #[error("the user {0} may hold {USER_HOLDS_MAX} snapshots at most: release some")]
    UserHolds(String),
}

impl SafePoints {
    /// The safe points and barriers that were made durable last.
    pub fn new(
        txn: Timestamp,
        gc: Timestamp,
        barriers: impl IntoIterator<Item = (String, Barrier)>,
    ) -> Self {
        let txn = txn.max(gc);
        Self { txn, wanted: txn, gc, barriers: barriers.into_iter().collect() }
    }

    /// Transactions that began before it are refused.
    pub fn txn(&self) -> Timestamp {
        self.txn
    }

    /// Versions that ended at or before it may be removed. It is never above the txn safe point.
    pub fn gc(&self) -> Timestamp {
        self.gc
    }

    /// The barriers of administrators by the names of their owners, also those that have ended and
    /// are not removed yet.
    pub fn barriers(&self) -> impl Iterator<Item = (&str, Barrier)> {
        self.starting_with("").take_while(|(owner, _)| holds::user_of(owner).is_none())
    }

    /// The barrier or hold of this name.
    pub fn barrier(&self, owner: &str) -> Option<Barrier> {
        self.barriers.get(owner).copied()
    }

    /// The users with holds that have not ended, each with their number and its oldest snapshot.
    /// The oldest snapshots come first.
    pub fn holders(&self, now: Uptime) -> Vec<(&str, u32, Timestamp)> {
        holds::by_user(self.starting_with(holds::PREFIX).filter(|it| it.1.until > now))
    }

    fn starting_with(&self, prefix: &str) -> impl Iterator<Item = (&str, Barrier)> {
        let rest = self.barriers.range::<str, _>((Included(prefix), Unbounded));
        let rest = rest.map(|(owner, barrier)| (owner.as_str(), *barrier));
        rest.take_while(move |(owner, _)| owner.starts_with(prefix))
    }

    /// Checks that a barrier or hold of this name exists, or is within the bounds. Those that have
    /// ended count until they are removed.
    pub fn check_room(&self, owner: &str, barriers_max: usize) -> Result<(), BarrierError> {
        if self.barriers.contains_key(owner) {
            return Ok(());
        }
        let barriers = self.barriers().count();
        let holds_of = |user| self.starting_with(&holds::user_prefix(user)).count();
        match holds::user_of(owner) {
            None if barriers >= barriers_max => Err(BarrierError::Barriers(barriers_max)),
            // In a cluster without users, all programs are administrators.
            Some(user) if !user.is_empty() && holds_of(user) >= USER_HOLDS_MAX => {
                Err(BarrierError::UserHolds(pinion_types::Owner::parse(user).name.to_owned()))
            }
            Some(_) if self.barriers.len() - barriers >= HOLDS_MAX => Err(BarrierError::Holds),
            _ => Ok(()),
        }
    }

    /// The timestamp to which the txn safe point may rise: the start of the retention, not past a
    /// barrier, and not past `last`, the last timestamp that was issued. So it stands still in an
    /// idle cluster. `None` if that is no progress. The driver makes it durable before anybody
    /// hears of it, and then calls [`Self::set_txn`].
    ///
    /// `retained_from_ms` is in the oracle's time.
    pub fn wanted_txn(
        &mut self,
        retained_from_ms: u64,
        now: Uptime,
        last: Timestamp,
    ) -> Option<Timestamp> {
        // A commit is at most one above what was issued: so all commits are below this.
        let next_ms = last.physical_ms() + 1;
        let oldest_kept = Timestamp::from_ms(retained_from_ms.min(next_ms));
        let living = self.barriers.values().filter(|barrier| barrier.until > now);
        let wanted = living.map(|barrier| barrier.ts).fold(oldest_kept, Timestamp::min);
        if wanted <= self.txn {
            return None;
        }
        self.wanted = self.wanted.max(wanted);
        Some(wanted)
    }

    /// Raises the txn safe point; it never goes back.
    pub fn set_txn(&mut self, ts: Timestamp) {
        self.txn = self.txn.max(ts);
    }

    /// What the GC safe point may rise to, when all regions are clean up to `clean`. `None` if that
    /// is no progress. It is made durable like the txn safe point.
    pub fn wanted_gc(&self, clean: Timestamp) -> Option<Timestamp> {
        let wanted = clean.min(self.txn);
        (wanted > self.gc).then_some(wanted)
    }

    /// Raises the GC safe point; it never goes back.
    ///
    /// # Panics
    /// If it would pass the txn safe point.
    pub fn set_gc(&mut self, ts: Timestamp) {
        assert!(ts <= self.txn, "versions would go that transactions still read");
        self.gc = self.gc.max(ts);
    }

    /// Sets or renews the barrier of an owner.
    ///
    /// # Errors
    /// If what it would keep may be removed already, or if the owner's name is unfit.
    pub fn set_barrier(&mut self, owner: &str, barrier: Barrier) -> Result<(), BarrierError> {
        if owner.is_empty() || owner.len() > OWNER_BYTES_MAX {
            return Err(BarrierError::Owner(owner.len()));
        }
        if barrier.ts < self.wanted {
            return Err(BarrierError::TooOld(self.wanted));
        }
        self.barriers.insert(owner.to_owned(), barrier);
        Ok(())
    }

    /// Removes the barrier of an owner. Returns whether there was one.
    pub fn remove_barrier(&mut self, owner: &str) -> bool {
        self.barriers.remove(owner).is_some()
    }

    /// The owners whose barriers have ended.
    pub fn ended_barriers(&self, now: Uptime) -> Vec<String> {
        let ended = self.barriers.iter().filter(|(_, barrier)| barrier.until <= now);
        ended.map(|(owner, _)| owner.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE_MS: u64 = 60_000;
    const RETENTION_MINUTES: u64 = 10;
    /// Later than anything that a test asks for.
    const LAST: Timestamp = Timestamp::from_ms(1000 * MINUTE_MS);

    fn at(minutes: u64) -> Timestamp {
        Timestamp::from_ms(minutes * MINUTE_MS)
    }

    fn wanted_at(points: &mut SafePoints, minutes: u64, last: Timestamp) -> Option<Timestamp> {
        points.wanted_txn(
            (minutes - RETENTION_MINUTES) * MINUTE_MS,
            Uptime::from_ms(minutes * MINUTE_MS),
            last,
        )
    }

    #[test]
    fn the_gc_safe_point_follows_when_all_regions_are_clean() {
        let mut points = SafePoints::default();
        assert_eq!(wanted_at(&mut points, 10, LAST), None);
        let wanted = wanted_at(&mut points, 15, LAST).unwrap();
        assert_eq!(wanted, at(5));
        points.set_txn(wanted);
        assert_eq!(points.wanted_gc(Timestamp::ZERO), None, "no region has said that it is clean");
        assert_eq!(points.wanted_gc(at(4)), Some(at(4)));
        points.set_gc(at(4));
        assert_eq!(points.wanted_gc(at(9)), Some(at(5)), "not past the txn safe point");
        assert_eq!((points.txn(), points.gc()), (at(5), at(4)));
    }

    #[test]
    fn an_idle_cluster_keeps_its_safe_point_once_all_is_collected() {
        let mut points = SafePoints::default();
        let last = Timestamp(at(5).0 + 7);
        let wanted = wanted_at(&mut points, 60, last).unwrap();
        assert_eq!(wanted, Timestamp::from_ms(5 * MINUTE_MS + 1), "past every commit");
        points.set_txn(wanted);
        assert_eq!(wanted_at(&mut points, 90, last), None);
    }

    #[test]
    fn a_barrier_holds_until_its_owner_is_silent() {
        let mut points = SafePoints::default();
        let barrier = Barrier { ts: at(7), until: Uptime::from_ms(30 * MINUTE_MS) };
        points.set_barrier("backup", barrier).unwrap();
        assert_eq!(wanted_at(&mut points, 29, LAST), Some(at(7)));
        points.set_txn(at(7));
        assert_eq!(wanted_at(&mut points, 29, LAST), None);
        assert_eq!(wanted_at(&mut points, 30, LAST), Some(at(20)), "it has ended");
        assert_eq!(points.ended_barriers(Uptime::from_ms(30 * MINUTE_MS)), ["backup"]);
        // The safe point of 20 may be durable already.
        let late = Barrier { ts: at(19), until: Uptime::from_ms(60 * MINUTE_MS) };
        assert_eq!(points.set_barrier("late", late), Err(BarrierError::TooOld(at(20))));
        assert_eq!(points.set_barrier("", barrier), Err(BarrierError::Owner(0)));
        assert!(points.remove_barrier("backup") && !points.remove_barrier("backup"));
    }
}

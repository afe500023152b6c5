//! The leases whose grants or keys the lease keeper has yet to delete, and when it tries which.
//!
//! A lease that meets an obstacle joins that obstacle's *group*, where it holds no slot. After each
//! pause one lease of the group is tried, and each that gets past the obstacle lets two more
//! follow. So the work depends on the number of obstacles, and not on the leases behind them.
//!
//! Times are those of the keeper's monotonic clock.
//!
//! With a pause for each lease, 20,000 leases would either keep a core busy or stay for minutes.

use super::LeaseId;
use pinion_types::{RegionId, Timestamp};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// Tries under way in each class at most.
const SLOTS_MAX: usize = 64;
/// The same for [`AttemptClass::Large`]. More would take a small core's memory for locks.
const LARGE_SLOTS_MAX: usize = 2;
/// A group's first pause, and its longest one while there are few groups.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// What each group adds to the longest pause, so that lasting obstacles cost 100 tries a second.
const PAUSE_PER_GROUP: Duration = Duration::from_millis(10);

/// Why a try has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Obstacle {
    /// This transaction has locked a key, or the grant.
    #[error("transaction {0} has a lock")]
    Lock(Timestamp),
    /// The same, and the question for its outcome gets no answer.
    #[error("transaction {0} has a lock, and its outcome is not known")]
    Outcome(Timestamp),
    /// The region of a key does not answer.
    #[error("region {0} does not answer")]
    Region(RegionId),
    /// Another transaction has just changed or checked a key of this lease.
    #[error("other transactions use them")]
    Conflict(LeaseId),
    /// Anything else, which may concern only this lease.
    #[error("a read or the commit has failed")]
    Other(LeaseId),
}

/// Each class has its own slots, so tries that wait delay none that do not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptClass {
    /// The first try of a lease.
    First,
    /// It has met another transaction.
    Again,
    /// It has met one transaction after another, and now waits in a key's queue.
    Queued,
    /// It has got no answer, and now waits longer for one.
    Slow,
    /// Its last try has deleted a part of its members. Such leases take turns.
    Large,
}

/// What a try has achieved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// Members are left for another try.
    Partial,
    /// Nothing is left to do.
    Complete,
}

/// Where the next try for a lease begins. The default is for the first one.
#[derive(Clone, Debug, Default)]
pub struct Cursor {
    /// The key of its first member.
    pub from: Vec<u8>,
    /// Whether earlier tries have deleted all keys that are no locks.
    pub are_locks_due: bool,
}

/// A try to finish a lease.
#[derive(Clone, Copy, Debug)]
pub struct Attempt {
    /// The lease.
    pub id: LeaseId,
    /// How it is tried.
    pub class: AttemptClass,
    /// What its last try has met.
    pub behind: Option<Obstacle>,
    /// How many of its tries have failed.
    pub failures: u32,
}

/// The leases that are not finished, each once.
#[derive(Default)]
pub struct Backlog {
    leases: BTreeSet<LeaseId>,
    classes: [Slots; 5],
    groups: BTreeMap<Obstacle, Group>,
    pauses: BTreeSet<(Duration, Obstacle)>,
}

#[derive(Default)]
struct Slots {
    ready: VecDeque<Attempt>,
    taken: usize,
    is_newest_next: bool,
}

#[derive(Default)]
struct Group {
    parked: VecDeque<Attempt>,
    /// Its leases that are in a class. The group pauses while there is none.
    released: usize,
    /// Its last pause; zero once a lease has got past the obstacle.
    pause: Duration,
}

impl Backlog {
    /// Adds a lease, unless it is there.
    pub fn add(&mut self, id: LeaseId) {
        if self.leases.insert(id) {
            self.enqueue(id, AttemptClass::First);
        }
    }

    /// Whether the last try that was behind this obstacle has met it.
    pub fn is_in_the_way(&self, obstacle: Obstacle) -> bool {
        self.groups.get(&obstacle).is_some_and(|group| !group.pause.is_zero())
    }

    /// The next try that is due and has a slot. It must be [finished](Self::finish).
    pub fn start(&mut self, now: Duration) -> Option<Attempt> {
        while let Some(&(_, obstacle)) = self.pauses.first().filter(|(end, _)| *end <= now) {
            self.pauses.pop_first();
            self.release(obstacle, 1);
        }
        let [others @ .., large] = &mut self.classes;
        let is_ready = |class: &Slots, slots| class.taken < slots && !class.ready.is_empty();
        let Some(class) = others.iter_mut().find(|class| is_ready(class, SLOTS_MAX)) else {
            is_ready(large, LARGE_SLOTS_MAX).then(|| large.taken += 1)?;
            return large.ready.pop_front();
        };
        class.taken += 1;
        // Both ends take turns, so a lease that ends after thousands does not wait for them.
        class.is_newest_next = !class.is_newest_next;
        if class.is_newest_next { class.ready.pop_back() } else { class.ready.pop_front() }
    }

    /// Frees the slot of a try. Its lease leaves the backlog if it is complete.
    pub fn finish(&mut self, attempt: Attempt, outcome: Result<Progress, Obstacle>, now: Duration) {
        self.classes[attempt.class as usize].taken -= 1;
        match outcome {
            Err(obstacle) => self.park(attempt, obstacle, now),
            Ok(Progress::Partial) => self.enqueue(attempt.id, AttemptClass::Large),
            Ok(Progress::Complete) => drop(self.leases.remove(&attempt.id)),
        }
        let Some(behind) = attempt.behind else { return };
        if outcome != Err(behind) {
            self.group(behind).pause = Duration::ZERO;
            self.release(behind, 2);
        }
        let group = self.group(behind);
        group.released -= 1;
        match (group.released, group.parked.len()) {
            (0, 0) => drop(self.groups.remove(&behind)),
            (0, _) => self.pause(behind, now),
            _ => {}
        }
    }

    fn enqueue(&mut self, id: LeaseId, class: AttemptClass) {
        let attempt = Attempt { id, class, behind: None, failures: 0 };
        self.classes[class as usize].ready.push_back(attempt);
    }

    fn park(&mut self, attempt: Attempt, obstacle: Obstacle, now: Duration) {
        let is_new = !self.groups.contains_key(&obstacle);
        let class = match obstacle {
            Obstacle::Outcome(_) | Obstacle::Region(_) | Obstacle::Other(_) => AttemptClass::Slow,
            // A key that passes from owner to owner is never free for a try that does not wait.
            Obstacle::Lock(_) if attempt.behind.is_some() && is_new => AttemptClass::Queued,
            Obstacle::Conflict(_) if attempt.behind.is_some() => AttemptClass::Queued,
            Obstacle::Lock(_) | Obstacle::Conflict(_) => AttemptClass::Again,
        };
        let (behind, failures) = (Some(obstacle), attempt.failures.saturating_add(1));
        self.group(obstacle).parked.push_back(Attempt { id: attempt.id, class, behind, failures });
        if is_new {
            self.pause(obstacle, now);
        }
    }

    fn pause(&mut self, obstacle: Obstacle, now: Duration) {
        let groups = u32::try_from(self.groups.len()).unwrap_or(u32::MAX);
        let group = self.group(obstacle);
        group.pause = (2 * group.pause).clamp(PAUSE_MIN, PAUSE_MAX.max(PAUSE_PER_GROUP * groups));
        let end = now + group.pause;
        self.pauses.insert((end, obstacle));
    }

    fn release(&mut self, obstacle: Obstacle, count: usize) {
        for _ in 0..count {
            let group = self.group(obstacle);
            // The group must not fill a class's queue: its obstacle may come back.
            if group.released <= SLOTS_MAX
                && let Some(attempt) = group.parked.pop_front()
            {
                group.released += 1;
                self.classes[attempt.class as usize].ready.push_back(attempt);
            }
        }
    }

    fn group(&mut self, obstacle: Obstacle) -> &mut Group {
        self.groups.entry(obstacle).or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ops::Range;

    fn backlog_of(count: u64) -> Backlog {
        let mut backlog = Backlog::default();
        (0..count).for_each(|id| backlog.add(LeaseId(id)));
        backlog
    }

    /// Counts the tries of some seconds.
    fn tries(
        backlog: &mut Backlog,
        seconds: Range<u64>,
        met: fn(LeaseId) -> Option<Obstacle>,
    ) -> usize {
        let mut count = 0;
        for now in seconds.map(Duration::from_secs) {
            while let Some(attempt) = backlog.start(now) {
                backlog.finish(attempt, met(attempt.id).map_or(Ok(Progress::Complete), Err), now);
                count += 1;
            }
        }
        count
    }

    #[test]
    fn the_leases_behind_one_obstacle_cost_one_try_a_second_and_all_follow_its_end() {
        let mut backlog = backlog_of(20_000);
        assert_eq!(tries(&mut backlog, 0..61, |_| Some(Obstacle::Lock(Timestamp(1)))), 20_060);
        assert_eq!(tries(&mut backlog, 61..62, |_| None), 20_000);
        assert!(
            backlog.leases.is_empty() && backlog.groups.is_empty() && backlog.pauses.is_empty()
        );
    }

    #[test]
    fn large_leases_take_turns_in_few_slots_and_hold_up_no_other_lease() {
        let mut backlog = backlog_of(3);
        let start_all = |backlog: &mut Backlog| -> Vec<Attempt> {
            std::iter::from_fn(|| backlog.start(Duration::ZERO)).collect()
        };
        let ids = |tries: &[Attempt]| tries.iter().map(|it| it.id.0).collect::<Vec<_>>();
        for attempt in start_all(&mut backlog) {
            backlog.finish(attempt, Ok(Progress::Partial), Duration::ZERO);
        }
        let large = start_all(&mut backlog);
        assert_eq!(ids(&large), [2, 0]);
        backlog.add(LeaseId(7));
        backlog.finish(large[0], Ok(Progress::Partial), Duration::ZERO);
        assert_eq!(ids(&start_all(&mut backlog)), [7, 1]);
    }

    #[test]
    fn many_lasting_obstacles_share_a_rate_of_tries() {
        let (mut backlog, own) = (backlog_of(1000), |id| Some(Obstacle::Other(id)));
        tries(&mut backlog, 0..30, own);
        assert_eq!(tries(&mut backlog, 30..50, own), 2000);
    }

    #[test]
    fn a_new_lease_waits_neither_for_slow_tries_nor_for_earlier_leases() {
        let mut backlog = backlog_of(100);
        tries(&mut backlog, 0..1, |id| Some(Obstacle::Other(id)));
        assert_eq!(std::iter::from_fn(|| backlog.start(PAUSE_MAX)).count(), SLOTS_MAX);
        (0..=999).for_each(|id| backlog.add(LeaseId(id)));
        let next = [(); 2].map(|()| backlog.start(PAUSE_MAX).map(|attempt| attempt.id.0));
        assert_eq!(next, [Some(999), Some(100)]);
    }
}

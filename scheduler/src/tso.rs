//! The timestamp oracle: it issues timestamps, each larger than all before, whatever clocks do and
//! whichever store it runs on.
//!
//! It stays below an upper bound that its driver has made durable in the cluster metadata. The next
//! oracle, on another store or after a restart, begins at that bound. So no timestamp is issued
//! twice, even while an earlier oracle does not know yet that it was replaced.

use crate::spans::{self, Span};
use crate::steady_clock::SteadyClock;
use pinion_types::{Timestamp, WallTime};
use std::time::Duration;

/// How far ahead of the present time the upper bound is set, in milliseconds. After a fail-over,
/// timestamps are ahead of real time by as much at most.
pub(crate) const BOUND_AHEAD_MS: u64 = 1000;

/// The bound is set anew when less than this is left, in milliseconds: so it is written at most
/// four times a second.
const BOUND_LEFT_MS: u64 = 750;

/// For how long a span has a name after the clock was set, in milliseconds. Each quick restart can
/// have put a lost history a second further ahead of the wall clocks.
const NAMED_MS: u64 = 5000;

/// The most timestamps of one call.
pub(crate) const COUNT_MAX: u32 = 1 << 16;

/// Issues timestamps.
#[derive(Clone, Debug)]
pub struct TimestampOracle {
    /// The last one that was issued.
    last: Timestamp,
    /// No timestamp of this millisecond or a later one is issued.
    bound_ms: u64,
    clock: SteadyClock,
    /// Whether the clock was set by the stores' wall clocks. Before, it may jump forward once.
    is_set: bool,
    /// How many timestamps it has issued.
    issued: u64,
    /// Its time when the clock was set.
    set_ms: u64,
    /// The name of its first timestamps, or 0, and the end of the span that has it.
    name: u16,
    named_until_ms: u64,
}

impl TimestampOracle {
    /// An oracle that issues nothing before its first own bound is durable.
    ///
    /// `bound_ms` is the last durable upper bound of any oracle, 0 if there was none, in
    /// milliseconds since the Unix epoch. The oracle's time goes on from there.
    pub fn new(bound_ms: u64, now: Duration) -> Self {
        let last = Timestamp(Timestamp::from_ms(bound_ms).0.saturating_sub(1));
        let clock = SteadyClock::new(bound_ms, now);
        Self {
            last,
            bound_ms,
            clock,
            is_set: false,
            issued: 0,
            set_ms: 0,
            name: 0,
            named_until_ms: 0,
        }
    }

    /// Says that this oracle may be the first one of a cluster that has gone back to a copy.
    pub fn take_name(&mut self, clock: WallTime) {
        self.name = spans::name_at(clock.ms());
    }

    /// The span that a new upper bound adds. It must be durable together with that bound.
    pub fn span_to(&self, bound_ms: u64) -> Span {
        let goes_on = self.name == 0 && self.bound_ms > 0;
        let from_ms = if goes_on { self.bound_ms } else { self.bound_ms.max(self.set_ms) };
        let is_named = !self.is_set || from_ms < self.set_ms.saturating_add(NAMED_MS);
        Span::new(from_ms..bound_ms, if is_named { self.name } else { 0 })
    }

    /// Uses a span that is durable by now.
    pub fn enter(&mut self, span: Span) {
        self.set_bound_ms(span.to_ms);
        if span.name != 0 {
            self.named_until_ms = span.to_ms;
        }
    }

    /// Reserves `count` consecutive timestamps and returns the first of them. `None` if they would
    /// reach the upper bound: the caller waits until the driver has raised it.
    ///
    /// The driver checks afterwards, without waiting in between, that it still has the lease of the
    /// system region. Only then the timestamps follow those that others have issued.
    ///
    /// # Panics
    /// If `count` is 0 or over `COUNT_MAX`.
    pub fn allocate(&mut self, count: u32, now: Duration) -> Option<Timestamp> {
        assert!((1..=COUNT_MAX).contains(&count), "{count} timestamps in one call");
        let of_clock = Timestamp::from_ms(self.clock.ms(now));
        let mut first = of_clock.max(self.last.next());
        if first.logical() + u64::from(count) > 1 << Timestamp::LOGICAL_BITS {
            first = Timestamp::from_ms(first.physical_ms() + 1);
        }
        if first.physical_ms() < self.named_until_ms {
            first = spans::named(self.name, first, count);
        }
        let last = Timestamp(first.0 + u64::from(count) - 1);
        if last.physical_ms() >= self.bound_ms {
            return None;
        }
        self.last = last;
        self.issued += u64::from(count);
        Some(first)
    }

    /// The upper bound that should be made durable now, in milliseconds since the Unix epoch. Ask
    /// when somebody wants a timestamp: an idle cluster writes nothing.
    pub fn wanted_bound_ms(&self, now: Duration) -> Option<u64> {
        let present_ms = self.clock.ms(now).max(self.last.next().physical_ms());
        let is_near = self.bound_ms < present_ms + BOUND_LEFT_MS;
        is_near.then_some(present_ms + BOUND_AHEAD_MS)
    }

    /// Uses an upper bound that is durable by now.
    pub fn set_bound_ms(&mut self, bound_ms: u64) {
        self.bound_ms = self.bound_ms.max(bound_ms);
    }

    /// The upper bound in use, in milliseconds since the Unix epoch.
    pub fn bound_ms(&self) -> u64 {
        self.bound_ms
    }

    /// The oracle's time, in milliseconds since the Unix epoch.
    pub fn now_ms(&self, now: Duration) -> u64 {
        self.clock.ms(now)
    }

    /// The last timestamp that was issued.
    pub fn last(&self) -> Timestamp {
        self.last
    }

    /// Whether the time comes from the stores' wall clocks. Before, it may be far behind.
    pub fn is_set(&self) -> bool {
        self.is_set
    }

    /// How many timestamps this oracle has issued.
    pub fn issued(&self) -> u64 {
        self.issued
    }

    /// Draws the oracle's time towards the one that most stores agree about. The first time it
    /// jumps forward to it: the cluster may have stood still for long.
    pub(crate) fn approach(&mut self, wall_ms: u64, now: Duration) {
        if !self.is_set {
            if wall_ms > self.clock.ms(now) {
                self.clock = SteadyClock::new(wall_ms, now);
            }
            self.set_ms = self.clock.ms(now);
        }
        self.is_set = true;
        self.clock.approach(wall_ms, now);
    }

    /// Sets the oracle's time forward at once. It never goes back.
    pub(crate) fn jump_to(&mut self, wall_ms: u64, now: Duration) {
        self.is_set = false;
        self.approach(wall_ms, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const WALL_MS: u64 = 1_700_000_000_000;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn started() -> TimestampOracle {
        let mut oracle = TimestampOracle::new(0, ms(0));
        oracle.approach(WALL_MS, ms(0));
        assert_eq!(oracle.allocate(1, ms(0)), None, "nothing is durable yet");
        let bound = oracle.wanted_bound_ms(ms(0)).unwrap();
        oracle.set_bound_ms(bound);
        oracle
    }

    #[test]
    fn timestamps_follow_the_time() {
        let mut oracle = started();
        assert_eq!(oracle.allocate(1, ms(0)), Some(Timestamp::from_ms(WALL_MS)));
        let next = oracle.allocate(10, ms(0)).unwrap();
        assert_eq!((next.physical_ms(), next.logical()), (WALL_MS, 1));
        assert_eq!(oracle.allocate(1, ms(0)).unwrap().logical(), 11);
        assert_eq!(oracle.allocate(1, ms(7)), Some(Timestamp::from_ms(WALL_MS + 7)));
    }

    #[test]
    fn what_has_no_space_in_a_millisecond_begins_the_next() {
        let mut oracle = started();
        let firsts = (0..5).map(|_| oracle.allocate(COUNT_MAX, ms(0)).unwrap());
        let firsts: Vec<_> = firsts.map(|ts| (ts.physical_ms() - WALL_MS, ts.logical())).collect();
        let count = u64::from(COUNT_MAX);
        assert_eq!(firsts, [(0, 0), (0, count), (0, 2 * count), (0, 3 * count), (1, 0)]);
    }

    #[test]
    fn the_bound_is_written_four_times_a_second_at_most() {
        let mut oracle = started();
        let mut writes = 0;
        for now in 0..10_000 {
            if let Some(bound) = oracle.wanted_bound_ms(ms(now)) {
                oracle.set_bound_ms(bound);
                writes += 1;
            }
            assert!(oracle.allocate(1, ms(now)).is_some(), "at {now} ms");
        }
        assert!((36..=41).contains(&writes), "{writes} in ten seconds");
    }

    #[test]
    fn only_a_new_oracle_jumps_and_only_forward() {
        let mut oracle = TimestampOracle::new(WALL_MS, ms(0));
        assert_eq!(oracle.now_ms(ms(10)), WALL_MS + 10, "it goes on from the bound");
        oracle.approach(WALL_MS + 3_600_000, ms(10));
        assert_eq!(oracle.now_ms(ms(10)), WALL_MS + 3_600_000);
        oracle.approach(WALL_MS + 7_200_000, ms(10));
        assert_eq!(oracle.now_ms(ms(20)), WALL_MS + 3_600_000 + 11);
        let mut behind = TimestampOracle::new(WALL_MS, ms(0));
        behind.approach(0, ms(0));
        assert_eq!(behind.now_ms(ms(0)), WALL_MS);
    }

    #[test]
    fn without_a_new_bound_the_oracle_stops() {
        let mut oracle = started();
        assert!(oracle.allocate(1, ms(BOUND_AHEAD_MS - 1)).is_some());
        assert_eq!(oracle.allocate(1, ms(BOUND_AHEAD_MS)), None);
        let refused = oracle.clone();
        assert_eq!(oracle.allocate(1, ms(BOUND_AHEAD_MS - 1)), refused.last().next().into());
    }

    proptest! {
        /// Several oracles, the earlier ones not knowing that they were replaced, with clocks that
        /// differ by hours: no timestamp is issued twice, and each new oracle begins above all.
        #[test]
        fn no_timestamp_is_issued_twice(
            steps in proptest::collection::vec((0..4usize, 0..3000u64, 1..70u32, 0..5u8), 1..200),
        ) {
            let mut durable_ms = 0;
            let mut oracles: Vec<TimestampOracle> = Vec::new();
            let mut issued = Vec::new();
            let mut now = 0;
            for (which, wait, count, what) in steps {
                now += wait;
                if what == 0 || oracles.is_empty() {
                    // Hours before or behind.
                    let wall_ms = WALL_MS + now + which as u64 * 3_600_000;
                    let mut oracle = TimestampOracle::new(durable_ms, ms(now));
                    if count % 2 == 0 {
                        oracle.approach(wall_ms, ms(now));
                    }
                    durable_ms = oracle.wanted_bound_ms(ms(now)).unwrap();
                    oracle.set_bound_ms(durable_ms);
                    let first = oracle.allocate(1, ms(now)).unwrap();
                    prop_assert!(issued.iter().all(|(_, last)| *last < first));
                    issued.push((first, first));
                    oracles.push(oracle);
                    continue;
                }
                // Only the newest oracle can still write.
                let newest = oracles.len() - 1;
                if let Some(bound) = oracles[newest].wanted_bound_ms(ms(now)) {
                    durable_ms = bound;
                    oracles[newest].set_bound_ms(bound);
                }
                let at = newest.saturating_sub(which);
                if let Some(first) = oracles[at].allocate(count, ms(now)) {
                    issued.push((first, Timestamp(first.0 + u64::from(count) - 1)));
                }
            }
            issued.sort_unstable();
            for pair in issued.windows(2) {
                prop_assert!(pair[0].1 < pair[1].0, "{pair:?}");
            }
        }
    }
}

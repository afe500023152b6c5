//! Oracles that restart while their wall clocks are set, judged by the true time.

use super::*;
use crate::timeline::POINTS_MAX;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

const DAY_MS: i64 = 86_400_000;
const STEP: Duration = Duration::from_millis(250);

struct World {
    now: Duration,
    /// How far the wall clock is ahead of the true time.
    error_ms: i64,
    oracle: TimestampOracle,
    keeper: Timekeeper,
    /// The true time and the oracle's time at each step.
    history: Vec<(Duration, u64)>,
}

impl World {
    fn new() -> Self {
        let now = Duration::from_secs(1_700_000_001);
        let oracle = TimestampOracle::new(0, now);
        let keeper = Timekeeper::new(TimeRecord::of_bound(0), &oracle, now);
        let mut world = Self { now, error_ms: 0, oracle, keeper, history: Vec::new() };
        world.run(100);
        world
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..4 * seconds {
            self.now += STEP;
            let wall_ms = ms(self.now).saturating_add_signed(self.error_ms);
            self.keeper.read_clocks(&mut self.oracle, ClusterTime::from_ms(wall_ms), self.now);
            self.history.push((self.now, self.oracle.now_ms(self.now)));
        }
    }

    fn restart(&mut self, down_seconds: u64) {
        let bound_ms = self.oracle.now_ms(self.now) + BOUND_AHEAD_MS;
        self.now += Duration::from_secs(down_seconds);
        self.oracle = TimestampOracle::new(bound_ms, self.now);
        self.keeper = Timekeeper::new(self.keeper.record(), &self.oracle, self.now);
    }

    fn ahead_seconds(&self) -> i64 {
        self.oracle.now_ms(self.now).wrapping_sub(ms(self.now)).cast_signed() / 1000
    }

    /// Whether an age has a timestamp. If so, it must part the history at that age.
    fn serves_age(&self, seconds: u64) -> bool {
        let age = Duration::from_secs(seconds);
        let Ok(then_ms) = self.keeper.ms_ago(age) else { return false };
        for &(at, oracle_ms) in &self.history {
            let is_near = (at + age).abs_diff(self.now) <= STEP;
            assert!(is_near || (at + age < self.now) == (oracle_ms <= then_ms), "age {age:?}");
        }
        true
    }

    /// The retention must keep as many steps as it lasts.
    fn check_retention(&self, steps: u32, error_steps: usize) {
        let from_ms = self.keeper.retained_from_ms(STEP * steps);
        let kept = self.history.iter().filter(|(_, oracle_ms)| *oracle_ms >= from_ms).count();
        assert!(kept.abs_diff(steps as usize) <= error_steps, "{kept} of {steps}");
    }
}

#[test]
fn a_clock_that_is_wrong_for_less_than_a_minute_does_not_move_the_oracle() {
    let mut world = World::new();
    world.restart(2);
    world.error_ms = DAY_MS;
    world.run(50);
    assert!(world.serves_age(49) && !world.serves_age(55));
    world.error_ms = 0;
    world.run(100);
    assert_eq!(world.ahead_seconds(), 0);
    let jumps = world.keeper.jumps().iter().map(|jump| (jump.by_ms, jump.is_at_start));
    assert_eq!(jumps.collect::<Vec<_>>(), [(DAY_MS + 2000, true), (-DAY_MS, false)]);
}

#[test]
fn after_a_long_downtime_the_oracle_follows_and_the_retention_does_not() {
    let mut world = World::new();
    world.restart(100_000);
    world.run(62);
    assert_eq!(world.ahead_seconds(), 0);
    let events = world.keeper.take_events();
    assert!(matches!(events[..], [ClockEvent::Jumped(_), ClockEvent::Followed(_)]), "{events:?}");
    world.check_retention(400, 1);
    assert!(world.serves_age(30));
}

#[test]
fn ages_are_right_over_short_restarts_of_an_oracle_that_is_far_ahead() {
    let mut world = World::new();
    world.restart(0);
    world.error_ms = DAY_MS;
    world.run(70);
    world.error_ms = 0;
    world.run(100);
    for down_seconds in [0, 20, 0, 3] {
        world.restart(down_seconds);
        assert_eq!(world.keeper.ms_ago(STEP), Err(AgeError::NotYet));
        world.run(20);
    }
    assert!(world.ahead_seconds() > 86_000);
    assert!((0..270).all(|age| world.serves_age(age)));
}

#[test]
fn a_running_oracle_never_jumps() {
    let mut world = World::new();
    world.error_ms = DAY_MS;
    world.run(205);
    assert_eq!(world.ahead_seconds(), 20);
    assert!((0..300).all(|age| world.serves_age(age)));
    world.check_retention(1000, 1);
}

#[test]
fn a_downtime_adds_nothing_to_the_age_of_a_timestamp() {
    let mut world = World::new();
    let before_ms = world.oracle.now_ms(world.now) - 20_000;
    world.restart(100_000);
    world.run(100);
    assert_eq!(world.ahead_seconds(), 0);
    assert_eq!(world.keeper.timeline().uptime_since(before_ms).as_secs(), 120);
}

#[test]
fn the_jump_of_an_oracle_without_a_timeline_is_no_uptime() {
    let mut world = World::new();
    world.restart(100_000);
    world.run(5);
    let mut record = world.keeper.record();
    record.extend(100_009_000);
    assert_eq!(record.timeline.uptime().since(world.keeper.uptime()), Duration::from_secs(10));
}

#[test]
fn a_small_correction_puts_the_last_pause_in_doubt() {
    let mut world = World::new();
    world.restart(1);
    world.error_ms = 20_000;
    world.run(5);
    world.error_ms = 0;
    world.run(5);
    assert!(world.serves_age(9) && (11..100).all(|age| !world.serves_age(age)));
}

#[test]
fn many_restarts_keep_the_timeline_short_and_its_jumps_in_it() {
    let mut world = World::new();
    world.run(10_000);
    assert_eq!(world.keeper.record().timeline.points().len(), 2);
    world.restart(100_000);
    world.run(70);
    for _ in 0..200 {
        world.restart(2);
        world.run(5);
    }
    assert!(world.keeper.record().timeline.points().len() <= POINTS_MAX);
    (0..5000).step_by(100).for_each(|steps| world.check_retention(steps, 8));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn ages_are_right_or_refused_and_the_retention_is_whole(
        phases in proptest::collection::vec(
            (proptest::option::of(0..50_u64), -1..3_i64, 1..90_u64),
            1..8,
        ),
    ) {
        let mut world = World::new();
        for (down_seconds, days, seconds) in phases {
            if let Some(down_seconds) = down_seconds {
                world.restart(down_seconds);
            }
            world.error_ms = days * DAY_MS;
            world.run(seconds);
            prop_assert!(world.serves_age(seconds - 1));
            for age in (0..300).step_by(17) {
                world.serves_age(age);
            }
            world.check_retention(380, 1);
        }
        prop_assert!(world.history.is_sorted_by_key(|(_, oracle_ms)| *oracle_ms));
    }
}

//! The cluster's time under wrong, silent and stepping clocks.

use super::*;

const DAY: i64 = 86_400_000;
const BEGINNING_MS: u64 = 1_800_000_000_000;

/// Store 1 of a cluster. All times are given as their errors in milliseconds.
struct Store {
    vote: ClockVote,
    stores: Vec<StoreId>,
    now: Duration,
}

impl Store {
    fn of(stores: u64) -> Self {
        let stores = (1..=stores).map(StoreId).collect();
        Self { vote: ClockVote::default(), stores, now: Duration::ZERO }
    }

    fn ms(&self, error: i64) -> u64 {
        (BEGINNING_MS + 1000 * self.now.as_secs()).saturating_add_signed(error)
    }

    /// Stops the store for some seconds.
    fn restart(&mut self, seconds: u64) {
        let memory = self.vote.memory(self.now);
        self.now += Duration::from_secs(seconds);
        self.vote = ClockVote::new(memory, self.now);
    }

    fn update(&mut self) -> Option<TimeEstimate> {
        self.vote.update(StoreId(1), &self.stores, self.now)
    }

    /// Reads the clocks of the first stores once a second; the others tell the time `told`. Returns
    /// the errors of the earliest and the latest time, in whole seconds.
    fn read(&mut self, seconds: u32, clocks: &[i64], told: Option<i64>) -> (Option<i64>, i64) {
        let mut estimate = None;
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            for (store, error) in (1..).zip(clocks) {
                let told = told.map(|error| ClusterTime::from_ms(self.ms(error)));
                let reading = Reading::new(WallTime::from_ms(self.ms(*error)), self.now, self.now);
                match store {
                    1 => self.vote.hear_own(StoreId(1), reading),
                    _ => self.vote.hear(StoreId(store), reading.with_settled(told)),
                };
            }
            estimate = self.update();
        }
        let error = |time: Offset| (time.0 - BEGINNING_MS.cast_signed() + 500).div_euclid(1000);
        let estimate = estimate.unwrap();
        (estimate.earliest.map(error), error(estimate.latest))
    }

    fn far_off(&self) -> Vec<u64> {
        self.vote.far_off().keys().map(|store| store.0).collect()
    }
}

const RIGHT: (Option<i64>, i64) = (Some(0), 0);

#[test]
fn a_minority_of_wrong_clocks_moves_nothing_and_is_found() {
    for wrong in [DAY, -DAY, i64::MAX, i64::MIN] {
        let (mut three, mut five) = (Store::of(3), Store::of(5));
        assert_eq!(three.read(1, &[wrong, 0, 0], None), RIGHT);
        assert_eq!(three.far_off(), [1]);
        assert_eq!(five.read(1, &[0, wrong, 0, wrong, 0], None), RIGHT);
        assert_eq!(five.far_off(), [2, 4]);
    }
}

#[test]
fn the_time_is_carried_on_while_stores_are_down() {
    for wrong in [DAY, -DAY] {
        let mut store = Store::of(3);
        store.read(1, &[0, 0, 0], None);
        assert_eq!(store.read(600, &[wrong, 0], None), RIGHT);
        assert_eq!(store.read(600, &[wrong], None), RIGHT);
        assert_eq!(store.far_off(), [1]);
    }
}

#[test]
fn a_start_is_in_doubt_until_clocks_agree_or_a_store_tells_the_time() {
    let mut store = Store::of(3);
    assert_eq!(store.read(10, &[DAY], None), (None, DAY / 1000));
    assert_eq!(store.read(10, &[DAY, 0], None), (Some(0), DAY / 1000));
    assert!(store.far_off().is_empty(), "either clock may be the wrong one");
    assert_eq!(store.read(1, &[DAY, 0], Some(0)), RIGHT);
    assert_eq!(Store::of(3).read(1, &[-DAY, 0], None), (Some(-DAY / 1000), 0));
    assert_eq!(Store::of(3).read(1, &[0, 0], None), RIGHT);
}

#[test]
fn a_step_of_most_clocks_is_followed_when_it_has_lasted() {
    let mut store = Store::of(3);
    store.read(1, &[0, 0, 0], None);
    assert_eq!(store.read(4, &[0, DAY, DAY], Some(0)), (Some(0), DAY / 1000));
    assert_eq!(store.read(1, &[0, DAY, DAY], Some(0)), (Some(DAY / 1000), DAY / 1000));
    assert_eq!(store.read(4, &[0, 0, 0], Some(DAY)), (Some(0), DAY / 1000));
    assert_eq!(store.read(1, &[0, 0, 0], Some(0)), RIGHT);
}

#[test]
fn the_last_reading_of_a_silent_store_makes_no_majority() {
    let mut store = Store::of(3);
    store.read(1, &[0, 0, DAY], None);
    for _ in 0..10 {
        assert_eq!(store.read(1, &[DAY, 0], Some(0)).0, Some(0));
    }
}

#[test]
fn a_machine_that_was_paused_takes_the_time_of_another() {
    let mut store = Store::of(3);
    store.read(1, &[-DAY, -DAY, -DAY], None);
    assert_eq!(store.read(1, &[-DAY, 0], Some(0)).1, 0);
    // The last reading of the silent store ends, and then the step must last.
    assert_eq!(store.read(6, &[-DAY, 0], Some(0)), RIGHT);
    assert_eq!(store.far_off(), [1]);
}

#[test]
fn a_clock_at_the_limit_does_not_flap() {
    let mut store = Store::of(3);
    for (error, is_far_off) in [(29_000, false), (31_000, true), (29_000, true), (24_000, false)] {
        store.read(1, &[0, 0, error], None);
        assert_eq!(!store.far_off().is_empty(), is_far_off, "{error} ms");
    }
}

#[test]
fn a_wrong_clock_stays_wrong_when_the_other_stores_are_removed() {
    for wrong in [DAY, -DAY] {
        let mut store = Store::of(3);
        store.read(1, &[wrong, 0, 0], None);
        store.stores.pop();
        assert_eq!(store.read(10, &[wrong, 0], None), RIGHT);
        store.restart(3 * 86_400);
        assert_eq!(store.read(1, &[wrong, 0], None), RIGHT);
        store.stores.pop();
        assert_eq!(store.read(10, &[wrong], None), RIGHT);
        store.restart(60);
        let (earliest, latest) = store.read(10, &[wrong], None);
        assert!(earliest == Some(-60) && latest >= 0, "{earliest:?} to {latest}");
        assert_eq!(store.far_off(), [1]);

        let right = Reading::new(WallTime::from_ms(store.ms(0)), store.now, store.now);
        store.vote.hear_own(StoreId(1), right);
        assert_eq!(store.update(), None);
    }
}

#[test]
fn after_a_pause_of_all_machines_a_time_to_live_begins_at_the_new_time() {
    let mut store = Store::of(3);
    store.read(1, &[-DAY, -DAY, -DAY], Some(-DAY));
    assert_eq!(store.read(1, &[0], None), (Some(-DAY / 1000), 0));
    assert!(store.update().unwrap().unsure_until > store.now, "it waits for the other clocks");
    assert_eq!(store.read(1, &[0, 0], Some(-DAY)), (Some(-DAY / 1000), 0));
    assert_eq!(store.read(4, &[0, 0], Some(-DAY)), RIGHT);
}

#[test]
fn a_clock_that_is_set_back_just_after_a_pause_shortens_no_time_to_live() {
    let mut store = Store::of(3);
    store.read(1, &[-DAY, -DAY, -DAY], Some(-DAY));
    store.read(2, &[0, 0], Some(-DAY));
    assert_eq!(store.read(10, &[0, -DAY], Some(-DAY)), (Some(-DAY / 1000), 0));
    assert_eq!(store.read(5, &[0, -DAY, 0], Some(-DAY)), RIGHT);
}

#[test]
fn a_clock_that_is_behind_by_the_length_of_a_pause_does_not_confirm_the_old_time() {
    let mut store = Store::of(3);
    store.read(1, &[-20_000, -40_000, -20_000], Some(-20_000));
    assert_eq!(store.read(10, &[0, -20_000], Some(-20_000)), (Some(-20), 0));
    assert_eq!(store.read(5, &[0, -20_000, 0], Some(-20_000)), RIGHT);
}

#[test]
fn a_clock_that_steps_is_not_called_wrong_before_the_others_are_read() {
    let mut store = Store::of(3);
    store.read(1, &[DAY, DAY, DAY], Some(DAY));
    store.read(1, &[0], None);
    assert_eq!(store.far_off(), [] as [u64; 0]);
    assert_eq!(store.read(5, &[0, 0, 0], None), RIGHT);
    assert_eq!(store.far_off(), [] as [u64; 0]);
}

#[test]
fn a_paused_store_takes_the_time_of_a_running_one_at_once() {
    let mut store = Store::of(3);
    store.read(1, &[-DAY, -DAY, -DAY], Some(-DAY));
    assert_eq!(store.read(1, &[0, 0], Some(0)), RIGHT);
}

#[test]
fn after_a_stop_the_time_does_not_go_back_to_a_clock_that_is_behind() {
    let started_with = |clocks: &[i64], seconds| {
        let mut store = Store::of(3);
        store.read(1, &[0, 0, 0], None);
        store.restart(seconds);
        let bounds = store.read(1, clocks, None);
        (bounds, store.update().unwrap().unsure_until.saturating_sub(store.now).as_secs())
    };
    assert_eq!(started_with(&[-DAY, 0], 60), (RIGHT, 0));
    assert_eq!(started_with(&[-DAY], 60), ((Some(-60), -60), 0));
    // The store may have run on for ten seconds after its last save.
    assert_eq!(started_with(&[-20_000, 0], 15), ((Some(-15), 0), 10));
}

#[test]
fn a_paused_store_learns_how_far_the_others_had_come_before_their_stop() {
    let mut store = Store::of(3);
    store.read(1, &[-DAY, -DAY, -DAY], Some(-DAY));
    store.read(1, &[0], None);
    let time = |error| Some(ClusterTime::from_ms(store.ms(error)));
    let progress = Progress { floor: time(-60_000), reached_before_stop: time(-49_000) };
    assert!(store.vote.hear_progress(progress, store.now));
    assert_eq!(store.read(1, &[0, 0], None), (Some(-60), 0));
    assert_eq!(store.update().unwrap().unsure_until, store.now + Duration::from_secs(10));
    assert_eq!(store.read(4, &[0, 0], None), RIGHT);
    assert_eq!(store.update().unwrap().unsure_until, Duration::ZERO);
}

#[test]
fn the_floor_of_a_store_that_was_ahead_moves_no_time_that_a_clock_confirms() {
    let mut store = Store::of(3);
    store.read(1, &[0, 0, 0], None);
    store.read(5, &[0], None);
    let floor = Some(ClusterTime::from_ms(store.ms(DAY)));
    store.vote.hear_progress(Progress { floor, reached_before_stop: floor }, store.now);
    assert_eq!(store.read(5, &[0, DAY], None), RIGHT);
    assert_eq!(store.update().unwrap().unsure_until, Duration::ZERO);
}

#[test]
fn one_of_two_stores_goes_by_its_own_clock_when_the_other_is_silent() {
    let mut store = Store::of(2);
    assert_eq!(store.read(1, &[0], None), (None, 0));
    store.vote.note_asked();
    assert_eq!(store.read(1, &[0], None), RIGHT);
    assert_eq!(store.read(1, &[0, 0], None), RIGHT);
    assert_eq!(store.read(60, &[DAY, 0], None), RIGHT);
}

//! The cluster's time under wrong, silent and stepping clocks.

use super::*;

const DAY: i64 = 86_400_000;
const BEGINNING_MS: u64 = 1_800_000_000_000;

/// Store 1 of a cluster. All times are given as their errors in milliseconds.
struct Store {
    time: ClusterTime,
    stores: Vec<StoreId>,
    now: Duration,
}

impl Store {
    fn of(stores: u64) -> Self {
        let stores = (1..=stores).map(StoreId).collect();
        Self { time: ClusterTime::default(), stores, now: Duration::ZERO }
    }

    fn ms(&self, error: i64) -> u64 {
        (BEGINNING_MS + whole_ms(self.now)).saturating_add_signed(error)
    }

    /// Reads the clocks of the first stores once a second; the others tell the time `told`. Returns
    /// the errors of the earliest and the latest time, in whole seconds.
    fn read(&mut self, seconds: u32, clocks: &[i64], told: Option<i64>) -> (Option<i64>, i64) {
        let mut estimate = None;
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            for (store, error) in (1..).zip(clocks) {
                let told = told.filter(|_| store > 1).map(|error| self.ms(error));
                let reading = Reading::new(self.ms(*error), self.now, self.now);
                self.time.hear(StoreId(store), reading.with_settled(told));
            }
            estimate = self.time.update(StoreId(1), &self.stores, self.now);
        }
        let error = |time: Offset| (time.0 - BEGINNING_MS.cast_signed() + 500).div_euclid(1000);
        let estimate = estimate.unwrap();
        (estimate.earliest.map(error), error(estimate.latest))
    }

    fn far_off(&self) -> Vec<u64> {
        self.time.far_off().keys().map(|store| store.0).collect()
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
fn two_stores_have_no_time_of_the_cluster() {
    let mut store = Store::of(3);
    store.read(1, &[DAY, 0, 0], None);
    assert_eq!(store.time.update(StoreId(1), &store.stores[..2], store.now), None);
    assert_eq!(store.far_off(), [] as [u64; 0]);
}

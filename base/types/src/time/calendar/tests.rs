//! The calendar of an oracle that lags, leads, stops and doubts.

use super::*;

const START_MS: u64 = 1_800_000_000_000;
const HOUR_MS: u64 = 3_600_000;

fn time(ms: u64) -> ClusterTime {
    ClusterTime::from_ms(START_MS + ms)
}

fn ts(ms: u64) -> Timestamp {
    Timestamp::from_ms(START_MS + ms)
}

/// Each row has a timestamp, and its earliest and latest time.
fn calendar(rows: &[(u64, u64, u64)]) -> Calendar {
    let mut calendar = Calendar::default();
    for &(at, earliest, latest) in rows {
        calendar.note(ts(at), TimeBounds { earliest: time(earliest), latest: time(latest) });
    }
    calendar
}

fn sure_cut(calendar: &Calendar, ms: u64) -> Option<Timestamp> {
    let cut = calendar.cut(time(ms));
    (cut.unsure_through <= cut.before).then_some(cut.before)
}

#[test]
fn a_cut_divides_the_timestamps_by_their_true_times() {
    for seed in 0..200 {
        let mut random = fastrand::Rng::with_seed(seed);
        let (mut calendar, mut issued) = (Calendar::default(), Vec::new());
        let (mut oracle_tenths, mut now_ms) = (0, 0);
        for _ in 0..8 {
            let speed = SPEEDS[random.usize(..3)];
            // A stop or a pause, and a jump of the oracle.
            now_ms += [0, 0, 1500, 40_000, HOUR_MS][random.usize(..5)];
            oracle_tenths += [0, 0, 0, 10_000, 400_000][random.usize(..5)];
            for _ in 0..random.u32(1..300) {
                let passed_ms = random.u64(2..200);
                now_ms += passed_ms;
                oracle_tenths += passed_ms * speed;
                issued.push((ts(oracle_tenths / 10), now_ms));
                calendar.note(ts(oracle_tenths / 10), TimeBounds::exactly(time(now_ms)));
            }
        }
        assert!(calendar.dates().len() <= 32, "seed {seed}: {}", calendar.dates().len());
        for _ in 0..50 {
            let wanted_ms = random.u64(issued[0].1 + 1000..=now_ms.max(issued[0].1 + 1000));
            let cut = sure_cut(&calendar, wanted_ms).unwrap();
            for &(ts, ms) in &issued {
                let is_close = ms.abs_diff(wanted_ms) <= 3 * ERROR_MS_MAX;
                assert!(is_close || (ts <= cut) == (ms <= wanted_ms), "seed {seed}: {ts} at {ms}");
            }
        }
    }
}

#[test]
fn a_steady_oracle_needs_two_dates_and_its_timestamps_are_their_times() {
    let rows: Vec<_> = (0..10_000).map(|ms| (7 * ms, 7 * ms, 7 * ms)).collect();
    let calendar = calendar(&rows);
    assert_eq!(calendar.dates().len(), 2);
    assert_eq!(sure_cut(&calendar, 12_345), Some(ts(12_345)));
    assert_eq!(calendar.time_of(ts(12_345)), Some(TimeBounds::exactly(time(12_345))));
    assert_eq!(calendar.time_of(ts(70_000)), None);
}

#[test]
fn a_later_date_ends_a_doubt_for_either_clock() {
    let doubt =
        [(0, 0, 0), (5000, 5000, 5000), (5001, 5001, HOUR_MS), (9001, 9001, HOUR_MS + 4000)];
    assert_eq!(sure_cut(&calendar(&doubt), 8000), None);
    let paused = calendar(&[&doubt[..], &[(9101, HOUR_MS + 4100, HOUR_MS + 4100)]].concat());
    assert!(sure_cut(&paused, 8000).unwrap() < ts(5001));
    let wrong_clock = calendar(&[&doubt[..], &[(9101, 9101, 9101)]].concat());
    assert_eq!(sure_cut(&wrong_clock, 8000), Some(ts(8000)));
}

#[test]
fn an_oracle_that_jumps_to_the_clocks_does_not_date_a_pause_by_the_old_time() {
    let paused = [(0, 0, 0), (5000, 5000, 5000), (5001, 5001, 25_000), (7001, 7001, 27_000)];
    let taken_over = calendar(&[&paused[..], &[(30_000, 30_000, 30_000)]].concat());
    assert!(taken_over.cut(time(20_000)).before < ts(5001));
}

#[test]
fn a_time_that_the_clocks_have_shown_twice_is_unsure() {
    let calendar =
        calendar(&[(0, 0, 0), (9000, 9000, 9000), (9001, 2000, 2000), (19_001, 12_000, 12_000)]);
    assert_eq!(calendar.cut(time(5000)), Cut { before: ts(5000), unsure_through: ts(11_001) });
    assert_eq!(sure_cut(&calendar, 11_000), Some(ts(18_001)));
}

#[test]
fn the_timestamps_in_a_gap_and_outside_of_the_dates_are_unsure() {
    let mut kept = calendar(&[(0, 0, 0), (9000, 9000, 9000)]);
    kept.extend(&calendar(&[(5000, 5000, 5000), (20_000, 20_000, 20_000)]));
    assert_eq!(sure_cut(&kept, 15_000), Some(ts(15_000)));
    kept.extend(&calendar(&[(40_000, 40_000, 40_000), (50_000, 50_000, 50_000)]));
    assert_eq!((sure_cut(&kept, 30_000), kept.time_of(ts(30_000))), (None, None));
    assert_eq!(sure_cut(&kept, 45_000), Some(ts(45_000)));
    assert_eq!(sure_cut(&kept, 60_000), None);
    kept.forget_before(ts(45_000));
    assert_eq!(kept.cut(time(15_000)).before, Timestamp::ZERO);
    assert_eq!(sure_cut(&Calendar::default(), 0), None);
}

#[test]
fn the_last_second_of_an_oracle_is_dated_before_its_stop() {
    let mut calendar = calendar(&[(0, 0, 0), (9000, 9000, 9000)]);
    calendar.take_over(ts(10_000), time(HOUR_MS));
    assert!(calendar.note(ts(10_000), TimeBounds::exactly(time(HOUR_MS))));
    let cut = sure_cut(&calendar, HOUR_MS / 2).unwrap();
    assert!((ts(9990)..ts(10_000)).contains(&cut), "{cut}");
}

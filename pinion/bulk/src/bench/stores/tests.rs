//! Made-up statistics, from their text to the causes in a report.

use super::reading::Reading;
use super::*;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Write as _;

type Rises<'a> = &'a [(&'static str, u64)];

/// How the counters of a leader without a fault rise in a second.
const CALM: [(&str, u64); 9] = [
    ("clock_us", 1_000_000),
    ("process_us", 100_000),
    ("running_us", 50_000),
    ("calls", 1000),
    ("sync", 500),
    ("sync_us", 100_000),
    ("syncing_us", 100_000),
    ("replicate", 50),
    ("replicate_us", 10_000),
];
const LONG_SYNC: [(&str, u64); 2] = [("sync_us", 900_000), ("syncing_us", 900_000)];

/// A store that has `fault` from second 4 to 5. Its clock is days ahead of the client's.
fn track(seconds: u32, always: Rises<'_>, fault: Rises<'_>) -> Track {
    let mut counters = BTreeMap::from([("life", 1), ("clock_us", 1 << 40)]);
    let mut track = Track::default();
    for second in 0..=seconds {
        let rises = CALM.iter().chain(always).chain(if second == 5 { fault } else { &[] });
        for (name, rise) in rises.copied().collect::<BTreeMap<_, _>>() {
            *counters.entry(name).or_default() += rise;
        }
        let mut line = format!("resumed_us={}", counters["clock_us"]);
        for (name, count) in &counters {
            write!(line, " {name}={count}").unwrap();
        }
        let at = TimeRange { from: second.into(), to: second.into() };
        track.note(Reading::parse(&format!("counters.0 {line}\nhost {line}")), at);
    }
    track
}

fn observed(stores: impl IntoIterator<Item = Track>) -> Observed {
    Observed { stores: (1..).zip(stores).collect(), ..Observed::default() }
}

/// The report of ten seconds, in the fifth of which a few calls took 800 ms.
fn report(observed: &Observed) -> Value {
    let (starts, usual): (Vec<_>, _) = ((0..10).collect(), [1000; 10]);
    let mut max = usual;
    max[4] = 800_000;
    let all = json!({ "p50": usual, "p99": usual, "max": max });
    let timeline =
        json!({ "start_seconds": starts, "seconds": vec![1; 10], "kinds": { "all": all } });
    let side = observed.json(&timeline);
    assert_eq!(side["slow_spans"].as_array().unwrap().len(), 1);
    side
}

#[test]
fn each_fault_has_its_own_cause() {
    let with_sync = |rise| vec![LONG_SYNC[0], LONG_SYNC[1], rise];
    for (fault, cause) in [
        (vec![], "none"),
        // One stalled write among 500 quick ones, and one that has not ended.
        (LONG_SYNC.to_vec(), "disk"),
        (vec![("sync", 0), ("sync_us", 0), ("syncing_us", 1_000_000)], "disk"),
        (with_sync(("paused_us", 800_000)), "paused"),
        (with_sync(("stolen_us", 800_000)), "stolen"),
        (with_sync(("runnable_us", 800_000)), "processor"),
        (with_sync(("throttled_us", 800_000)), "throttled"),
        (vec![("throttled_us", 800_000), ("runnable_us", 800_000)], "throttled"),
        (vec![("throttled_us", 800_000), ("paused_us", 700_000)], "throttled"),
        (with_sync(("running_us", 990_000)), "busy"),
        (vec![("disk_read", 16), ("disk_read_us", 900_000)], "disk-reads"),
        (vec![("slowed_us", 800_000)], "slowed"),
        (vec![("elections", 1)], "election"),
        (vec![("elections", 1), ("splits", 1)], "split"),
        (vec![("replicate_us", 20_000_000)], "replication"),
        (vec![("life", 1)], "gone"),
    ] {
        let side = report(&observed([track(10, &[], &fault)]));
        assert_eq!(side["slow_spans"][0]["cause"], cause, "{fault:?}");
        assert_eq!(side.to_string().contains("was slow"), cause == "disk", "{side}");
    }
}

#[test]
fn a_busy_client_that_reaches_its_limit_is_blamed_before_the_store_that_it_crowds() {
    let store = [("runnable_us", 300_000), ("splits", 1), ("elections", 2)];
    let mut observed = observed([track(10, &[], &store)]);
    observed.client = track(10, &[("running_us", 800_000)], &[("running_us", 990_000)]);
    let span = &report(&observed)["slow_spans"][0];
    assert_eq!(span["cause"], "client");
    assert!(!span.to_string().contains("elected"), "{span}");
}

#[test]
fn a_fault_that_lasts_for_the_whole_run_is_named() {
    let starved = report(&observed([track(10, &[("runnable_us", 800_000)], &[])]));
    assert_eq!(starved["slow_spans"][0]["cause"], "processor");
    let slow = report(&observed([track(10, &[("sync", 5)], &[])]));
    assert_eq!(lines(&slow)[0], "throughout the run: a sync of the log took 20 ms on store 1");
}

#[test]
fn stolen_time_is_named_once_it_can_decide_a_p99() {
    let robbed = observed([track(10, &[("stolen_us", 20_000)], &[])]);
    assert!((robbed.stolen(Duration::ZERO, Duration::from_secs(10)) - 0.02).abs() < 1e-6);
    let side = report(&robbed);
    assert!(lines(&side)[0].starts_with("throughout the run: the host stole 200 ms"), "{side}");
    assert_eq!(side["marks"][0]["kind"], "stolen");
    let quiet = report(&observed([track(10, &[], &[("stolen_us", 20_000)])]));
    assert!(!quiet.to_string().contains("the host stole"), "{quiet}");
}

#[test]
fn a_time_without_answers_is_slow_only_if_calls_have_waited() {
    let starts = |after: u64| {
        let kinds = json!({ "all": { "max": [900, null, after] } });
        let timeline = json!({ "start_seconds": [0, 1, 3], "seconds": [1, 2, 1], "kinds": kinds });
        spans::find(&spans::columns(&timeline)).iter().map(|it| it.window.from).collect::<Value>()
    };
    assert_eq!([starts(900), starts(2_100_000)], [json!([]), json!([1.0])]);
}

#[test]
fn a_follower_is_blamed_only_if_the_leader_has_waited_for_it() {
    let blamed = |fault: Rises<'_>| {
        let stores = [track(10, &[], fault), track(10, &[("calls", 0)], &LONG_SYNC)];
        report(&observed(stores))["slow_spans"][0]["store"].clone()
    };
    assert_eq!(blamed(&[("replicate_us", 20_000_000)]), 2);
    assert_eq!(blamed(&[("slowed_us", 300_000)]), 1);
}

#[test]
fn a_store_that_was_never_there_explains_nothing() {
    let mut absent = Track::default();
    absent.unanswered = Some(-0.1);
    let side = report(&observed([track(10, &[], &[]), absent]));
    assert_eq!(side["slow_spans"][0]["cause"], "none");
    assert_eq!(side["marks"][0]["text"], "store 2 was gone");
}

#[test]
fn a_restart_leaves_a_gap_and_no_spike() {
    let mut restarted = track(4, &[], &[]);
    for second in 1..=6 {
        let text =
            format!("host life=2 clock_us={second}000000\ncounters.0 running_us={second}000");
        let at = f64::from(second + 4);
        restarted.note(Reading::parse(&text), TimeRange { from: at, to: at });
    }
    let side = report(&observed([restarted]));
    let busy = side["stores"][0]["series"]["core_busy"].as_array().unwrap();
    assert_eq!(json!(busy[3..6]), json!([0.05, null, 0.001]));
}

#[test]
fn a_shared_process_counts_once_and_a_store_that_refuses_makes_the_usage_unknown() {
    let mut all = observed([1, 1, 2].map(|process| track(10, &[("process", process)], &[])));
    let usage = |all: &Observed| all.usage(Duration::from_millis(500), Duration::from_millis(5500));
    assert!((usage(&all).unwrap().processor.as_secs_f64() - 1.0).abs() < 1e-6);
    all.stores.entry(4).or_default().refusal = Some("access denied".to_owned());
    assert!(usage(&all).is_none());
    assert_eq!(lines(&report(&all))[0], "the report lacks the side of store 4: access denied");
}

#[test]
fn hours_and_many_stores_stay_within_bounds() {
    let long = track(7200, &[], &[]);
    assert!(long.slices.len() <= track::SLICES_MAX);
    let calls = long.sum(TimeRange { from: 0.0, to: 7200.0 }).unwrap()[Metric::Calls];
    assert!((calls - 7_200_000.0).abs() < 1.0, "{calls}");

    let calm = std::iter::repeat_n(track(10, &[], &[]), 99);
    let side = report(&observed(calm.chain([track(10, &[], &LONG_SYNC)])));
    let stores = side["stores"].as_array().unwrap();
    assert_eq!(stores.iter().filter(|it| it["series"].is_object()).count(), summary::SERIES_MAX);
    assert!(stores[99]["series"].is_object());
}

#[test]
fn any_statistics_give_a_report_without_negative_figures() {
    let names: Vec<_> = CALM.iter().map(|it| it.0).chain(["paused_us", "stolen_us", "é"]).collect();
    for seed in 0..100 {
        let (mut random, mut track) = (fastrand::Rng::with_seed(seed), Track::default());
        for second in (0..10).map(f64::from) {
            let mut text = String::new();
            for line in ["\nhost", "\ncounters.0", "\ncounters.x", "\nsetup"] {
                text += line;
                for name in &names {
                    let sign = random.choice(["=", "=", "=", "=-", "==", "", "=9"]).unwrap();
                    write!(text, " {name}{sign}{}", random.u64(..) >> random.u32(..64)).unwrap();
                }
            }
            track
                .note(Reading::parse(&text), TimeRange { from: second, to: second + random.f64() });
        }
        let side = report(&observed([track])).to_string();
        assert!([":-", ",-", "[-"].iter().all(|it| !side.contains(it)), "seed {seed}: {side}");
    }
}

#[test]
fn stores_that_differ_are_counted_by_value() {
    assert_eq!(setup::combine([json!(2), json!(2)].iter()), 2);
    let kinds = ["xfs", "tmpfs", "xfs"].map(Value::from);
    assert_eq!(setup::combine(kinds.iter()), "tmpfs on 1, xfs on 2");
}

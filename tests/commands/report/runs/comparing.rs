//! Rounds, comparisons in turn, and benchmarks that run at once.

use super::{ReportBed, first_line, interrupt, wait};
use crate::process::{PINION, assert_refused, text};
use rustix::process::Signal;
use serde_json::Value;
use std::process::Child;

const SMALL: &str = "--records 50 --connections 2";

/// Starts a long run, and waits until it measures.
fn start(bed: &ReportBed, name: &str, words: &str) -> Child {
    let words = format!("bench {words} {SMALL} --rate 200 --duration 3m --name {name}");
    let bench = bed.command(&words).spawn().unwrap();
    bed.wait_for_log(name, "Tag=");
    bench
}

fn announcements(bed: &ReportBed) -> usize {
    text(&bed.server.raw(&["scan", "--cf", "lock", "--keys-only"]).stdout).lines().count()
}

fn inserts(printed: &Value) -> usize {
    printed["latency_us"]["insert"]["calls"].as_u64().unwrap().try_into().unwrap()
}

#[test]
fn rounds_give_intervals_and_a_folder_like_any_run() {
    let bed = ReportBed::new();
    let options = "--workload d --rounds 3 --rate 300,600 --duration 600ms --threads 2 --name it";
    let printed = bed.json(&format!("bench raw {SMALL} {options}"));
    let side = &printed["rounds"][1]["sides"][0];
    assert_eq!((&side["count"], &printed["not_found"]), (&3.into(), &0.into()));
    assert!(
        ["low", "value", "high"].map(|it| side["figures"]["p50"][it].as_f64().unwrap()).is_sorted()
    );
    assert_eq!(bed.json("report it")["steps"][1]["operations"], side["latency_us"]["calls"]);
    let step = &printed["steps"][1];
    assert_eq!(step["latency_us"]["calls"], side["latency_us"]["calls"]);
    assert!(step["calls_per_second"].as_f64() > Some(0.0) && step["errors"] == 0, "{step}");
    assert_eq!((bed.pairs("raw").len(), announcements(&bed)), (0, 0));
}

#[test]
fn each_verdict_has_its_status() {
    let (bed, other) = (ReportBed::new(), ReportBed::new());
    let compare = |more: &str, status, verdict: &str| {
        let words = format!("bench raw {SMALL} --workload c --duration 400ms {more}");
        let done = bed.command(&words).output().unwrap();
        assert_eq!(done.status.code(), Some(status), "{more}: {}", text(&done.stderr));
        assert_eq!(first_line(&done)["verdict"], verdict);
    };
    let against = format!("--against {} --rounds 8", other.server.address);
    compare(&format!("{against} --margin 1e30% --name it"), 0, "not slower");
    assert_eq!(bed.json("report it/baseline it/candidate")["run"], "it/baseline");
    let sum = bed.command("report --sum it/baseline it/candidate").output().unwrap();
    assert_refused(&sum, 3, &["not rounds"]);
    compare(&format!("--against-program {PINION} --rounds 2"), 4, "too noisy to tell");
    // The candidate lacks the records (redis/memtier_benchmark#71).
    other.json(&format!("bench raw {SMALL} --workload load"));
    compare(&format!("{against} --no-load --name absent"), 3, "not comparable");
    let done = bed.command("report absent/baseline absent/candidate").output().unwrap();
    assert!(text(&done.stderr).contains("found nothing, but 0.00% in the baseline"));
}

#[test]
fn wrong_comparisons_are_refused() {
    let bed = ReportBed::new();
    for (options, status, message) in [
        ("--rounds 1", 2, "--rounds"),
        ("--rounds 2000 --duration 1s", 2, "10 ms"),
        ("--rounds 2 --workload load", 2, "rounds"),
        ("--margin 5%", 2, "--against"),
        ("--against-program ./absent --margin 0.1", 2, "10%"),
        ("--against-program ./absent", 3, "the baseline"),
    ] {
        let done = bed.command(&format!("bench raw {options}")).output().unwrap();
        assert_refused(&done, status, &[message]);
    }
}

#[test]
fn the_last_of_two_runs_removes_the_records_and_their_reports_add_up() {
    let bed = ReportBed::new();
    for interface in ["raw", "txn"] {
        let words = format!("{interface} --workload d");
        let [first, second] = [1, 2].map(|it| start(&bed, &format!("{interface}{it}"), &words));
        let first = first_line(&interrupt(first, Signal::INT));
        assert!(bed.pairs(interface).len() > 50 + inserts(&first));
        let second = first_line(&interrupt(second, Signal::INT));
        assert!(second["not_found"] == 0 && second["neighbours"] == 1, "{second}");
        assert!(second["warnings"][0].as_str().unwrap().contains("Other benchmarks"));
        assert_eq!((bed.pairs(interface).len(), announcements(&bed)), (0, 0));
    }
    bed.json("report --sum raw1 raw2 --name both");
    assert_eq!(bed.json("report both/sum")["rate"], 400);
    assert_refused(&bed.command("report --sum raw1 ./raw1").output().unwrap(), 3, &["twice"]);
    let apart = bed.command("report --sum raw1 txn2").output().unwrap();
    assert_refused(&apart, 3, &["no time in common"]);
}

/// As in brianfrankcooper/YCSB#985.
#[test]
fn the_inserts_of_two_runs_do_not_collide() {
    let bed = ReportBed::new();
    let runs = ["one", "two"].map(|name| start(&bed, name, "raw --workload d --keep"));
    let [one, two] = runs.map(|run| inserts(&first_line(&interrupt(run, Signal::INT))));
    assert_eq!(bed.pairs("raw").len(), 50 + one + two);
}

#[test]
fn records_that_are_loaded_beside_a_run_stay_and_so_do_a_users_keys() {
    let bed = ReportBed::new();
    for key in ["user~bench/run/mine", "user~bench/left/mine"] {
        assert!(bed.server.raw(&["put", "--cf", "lock", key, "{}"]).status.success());
    }
    let run = start(&bed, "it", "raw");
    bed.json("bench raw --workload load --records 20");
    interrupt(run, Signal::INT);
    assert_eq!((bed.pairs("raw").len(), announcements(&bed)), (20, 2));
}

#[test]
fn a_run_waits_for_a_load_but_not_for_ever_for_a_killed_one() {
    let bed = ReportBed::new();
    let mut loading = bed.command("bench raw --records 100000000").spawn().unwrap();
    wait(|| announcements(&bed) == 1);
    loading.kill().unwrap();
    loading.wait().unwrap();
    let done = bed.command(&format!("bench raw {SMALL} --duration 50ms")).output().unwrap();
    assert!(done.status.success() && text(&done.stderr).contains("waiting for another benchmark"));
    assert_eq!(announcements(&bed), 0);
}

//! Open loops: the figures of each rate, the calls in flight, and the search.

use super::{ReportBed, first_line, interrupt};
use crate::process::{assert_refused, text};
use rustix::process::Signal;

const READS: &str = "bench raw --workload c --records 10 --connections 2";

#[test]
fn each_rate_has_its_figures_and_the_warm_up_has_none() {
    let bed = ReportBed::new();
    let words = format!("{READS} --no-load --rate 311,733 --duration 400ms --warmup 200ms");
    let printed = bed.json(&words);
    assert_eq!(printed["not_found"], printed["operations"]);
    assert!(printed["warnings"][0].as_str().unwrap().contains("reads found nothing"));
    assert_eq!(printed["reads"], printed["operations"]);
    assert_eq!(printed["lateness_us"]["calls"], printed["operations"]);
    assert_eq!([0, 1].map(|step| printed["steps"][step]["rate"].clone()), [311, 733]);
    assert!(printed["steps"][1]["processor"]["client_busy"].as_f64() > Some(0.0));
    let plain = text(&bed.command(&format!("{words} --output plain")).output().unwrap().stdout);
    let rows = plain.lines().skip_while(|line| !line.starts_with("rate "));
    let rates = rows.filter_map(|line| line.split_whitespace().next()?.parse().ok());
    assert_eq!(rates.collect::<Vec<u64>>(), [311, 733], "{plain}");
}

#[test]
fn calls_in_flight_grow_within_bounds_unless_a_depth_is_given() {
    let bed = ReportBed::new();
    let in_flight = |more: &str| {
        let printed = bed.json(&format!("{READS} --rate 100000000 --timeout 60s {more}"));
        printed["calls_in_flight_max"].as_u64().unwrap()
    };
    assert_eq!(in_flight("--operations 100 --depth 1"), 2);
    assert!((3..=4098).contains(&in_flight("--operations 6000")));
    assert!((3..=34).contains(&in_flight("--operations 500 --value-size 1M --no-load")));
}

#[test]
fn calls_with_a_deadline_are_sent_while_the_store_stands_still() {
    let bed = ReportBed::new();
    // Without a deadline, the size of the values would allow 34 calls in flight.
    let words = "--workload get --value-size 1M --no-load --connections 2 --rate 500 \
                 --deadline 300ms --duration 10m";
    let runs = ["raw", "txn"].map(|name| {
        (name, bed.command(&format!("bench {name} {words} --name {name}")).spawn().unwrap())
    });
    for (name, _) in &runs {
        bed.wait_for_log(name, "");
    }
    bed.server.signal(Signal::STOP);
    for (name, _) in &runs {
        bed.wait_for_log(name, "failed");
    }
    bed.server.signal(Signal::CONT);
    for (_, bench) in runs {
        let printed = first_line(&interrupt(bench, Signal::INT));
        assert!(printed["calls_in_flight_max"].as_u64() > Some(34), "{printed}");
        assert!(printed["outcomes"]["timed_out"].as_u64() > Some(0), "{printed}");
    }
}

#[test]
fn a_deadline_needs_a_rate_and_gives_each_operation_an_outcome() {
    let bed = ReportBed::new();
    let refused = bed.command(&format!("{READS} --deadline 1s")).output().unwrap();
    assert_refused(&refused, 2, &["needs --rate"]);
    let words = format!("{READS} --rate 100000000 --operations 500");
    assert!(bed.json(&words)["outcomes"].is_null());
    assert_eq!(bed.json(&format!("{words} --deadline 60s"))["outcomes"]["succeeded"], 500);
}

#[test]
fn a_search_reports_its_probes_and_the_rate_that_it_confirmed() {
    let bed = ReportBed::new();
    let search = |limit: &str| {
        let words = format!("{READS} --depth 1 --duration 60ms --find-rate {limit}");
        bed.command(&words).output().unwrap()
    };
    let done = search("p50<1s --name found");
    let printed = first_line(&done);
    let steps = printed["steps"].as_array().unwrap();
    let kept = steps.iter().filter(|step| step["keeps_limit"] == true);
    let kept =
        kept.filter(|step| step["confirmation"] == true && step["seconds"].as_f64() > Some(0.59));
    let best = kept.filter_map(|step| step["rate"].as_u64()).max();
    assert_eq!((printed["search"]["rate"].as_u64(), done.status.success()), (best, best.is_some()));
    let reported = bed.json("report found");
    for (index, step) in steps.iter().enumerate() {
        assert_eq!(reported["steps"][index]["operations"], step["latency_us"]["calls"]);
        let [ours, theirs] = [step, &reported["steps"][index]]
            .map(|it| it["operations_per_second"].as_f64().unwrap());
        assert!((ours - theirs).abs() < 0.001, "{ours} {theirs}");
    }
    assert_eq!(reported["search"]["rate"].as_u64(), best);
    let both = bed.command("report found found --output plain").output().unwrap();
    assert_eq!(text(&both.stdout).matches("p50<1s").count(), 2);
    assert!(!text(&both.stderr).contains("missed its rate"));
    assert_refused(&bed.command("report --sum found").output().unwrap(), 3, &["searches"]);
    assert_refused(&search("p50<1ns"), 1, &["no rate that was tried keeps p50<1ns"]);
    assert_refused(&search("scan.p50<1s"), 2, &["no calls of the kind"]);
}

#[test]
fn transactions_count_their_retries() {
    let bed = ReportBed::new();
    let retries = |more: &str| {
        let words = format!("bench txn --workload rmw --records 1 --operations 40 {more}");
        bed.json(&words)["retries"].as_u64().unwrap()
    };
    assert_eq!(retries("--connections 1"), 0);
    assert!(retries("--connections 8") > 0 && retries("--connections 8 --through-store") > 0);
}

#[test]
fn clusters_of_runs_start_at_once_with_their_cores() {
    let bed = ReportBed::new();
    let runs = ["a", "b"].map(|name| {
        let words = format!("{READS} --operations 9 --cores 1 --memory 256M --name {name}");
        (name, bed.command(&words).env_remove("PINION_CONNECT").spawn().unwrap())
    });
    for (name, run) in runs {
        assert_refused(&run.wait_with_output().unwrap(), 0, &[]);
        let summary = std::fs::read(bed.directory.path().join(name).join("summary.json"));
        let summary: serde_json::Value = serde_json::from_slice(&summary.unwrap()).unwrap();
        assert_eq!(summary["stores"][0]["cores"], 1);
    }
}

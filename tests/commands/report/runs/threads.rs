//! Benchmarks with several threads.

use super::{ReportBed, first_line, interrupt, wait};
use crate::process::assert_refused;
use rustix::process::Signal;
use serde_json::Value;
use std::collections::BTreeSet;

/// The threads get unequal numbers of connections.
const THREADS: &str = "--threads 3 --connections 4";

fn calls(printed: &Value) -> u64 {
    let kinds = printed["latency_us"].as_object().unwrap();
    kinds.values().map(|kind| kind["calls"].as_u64().unwrap()).sum()
}

#[test]
fn every_workload_finds_its_records_and_removes_them() {
    let bed = ReportBed::new();
    let raw = "a,b,c --batch 5,d,e,f,scan,rmw,put --no-load,get --through-store";
    let txn = "d,transfer,transfer --through-store,transfer --independent,timestamp,\
               add --one-call,get --snapshot";
    for (interface, workloads) in [("raw", raw), ("txn", txn)] {
        for workload in workloads.split(',') {
            let words = format!("bench {interface} {THREADS} --workload {workload}");
            let printed = bed.json(&format!("{words} --records 100 --duration 50ms"));
            assert_eq!(printed["not_found"], 0, "{words}");
            let batch = printed["batch"].as_u64().unwrap();
            assert_eq!(printed["operations"], calls(&printed) * batch, "{words}");
        }
        assert_eq!(bed.pairs(interface).len(), 0);
    }
}

#[test]
fn each_record_is_loaded_once_and_existing_ones_stay() {
    let bed = ReportBed::new();
    let bench = |more: &str| bed.json(&format!("bench raw {THREADS} --duration 100ms {more}"));
    // There are fewer records than threads, and then records that leave a remainder.
    for records in [2, 100] {
        let printed =
            bed.json(&format!("bench raw {THREADS} --workload load --batch 7 --records {records}"));
        assert_eq!(printed["operations"], records);
        assert_eq!(bed.pairs("raw").len(), records);
    }
    let before = bed.pairs("raw");
    for more in ["--workload c --records 200", "--workload d --records 10"] {
        assert_eq!(bench(more)["not_found"], 0, "{more}");
        assert!(bed.pairs("raw") == before, "{more}");
    }
}

#[test]
fn the_threads_share_each_rate_and_one_log() {
    let bed = ReportBed::new();
    let options = "--workload c --records 10 --rate 100,2 --duration 2s --name paced";
    let printed = bed.json(&format!("bench raw {THREADS} {options}"));
    assert_eq!(printed["threads"], 3);
    assert_eq!(calls(&printed) + printed["missed"].as_u64().unwrap(), 102);
    let reported = bed.json("report paced");
    assert_eq!(reported["latency_us"]["read"]["calls"], printed["operations"]);
    let log = std::fs::read_to_string(bed.directory.path().join("paced/latency.hlog")).unwrap();
    let lines = log.lines().filter_map(|line| line.strip_prefix("Tag=read,"));
    let starts: Vec<_> = lines.map(|line| line.split(',').next()).collect();
    assert_eq!(starts.iter().collect::<BTreeSet<_>>().len(), starts.len(), "{log}");
}

#[test]
fn a_signal_stops_all_threads_and_their_records_are_removed() {
    let bed = ReportBed::new();
    let start = |more: &str| {
        bed.command(&format!("bench raw {THREADS} --duration 3m {more}")).spawn().unwrap()
    };
    let loading = start("--records 100000000");
    wait(|| !bed.pairs("raw").is_empty());
    interrupt(loading, Signal::INT);
    assert_eq!(bed.pairs("raw").len(), 0);

    let measuring = start("--workload d --records 100 --rate 1000 --name cut");
    bed.wait_for_log("cut", "Tag=");
    let printed = first_line(&interrupt(measuring, Signal::TERM));
    assert!(printed["interrupted"] == true && printed["operations"] != 0, "{printed}");
    assert_eq!(printed["operations"], calls(&printed));
    assert_eq!(bed.pairs("raw").len(), 0);
}

#[test]
fn wrong_options_are_refused_and_no_thread_stays_behind() {
    let bed = ReportBed::new();
    let bench = |options| bed.command(&format!("bench raw {options}")).output().unwrap();
    for (options, status, message) in [
        ("--threads 0", 2, "--threads is from 1 to 256"),
        ("--threads 257 --connections 300", 2, "--threads is from 1 to 256"),
        ("--threads 3 --connections 2", 2, "each thread needs a connection"),
        ("--threads 2 --cpu 100000", 3, "there is no processor 100000"),
        ("--threads many", 2, "--threads"),
        ("--threads 2 --print-operations 1", 2, "--threads"),
        ("--threads 2 --cluster-id 0123456789abcdef", 3, "belongs to cluster"),
    ] {
        assert_refused(&bench(options), status, &[message]);
    }
}

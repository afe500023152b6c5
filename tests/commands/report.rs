//! Benchmarks and their reports: what is written, and what is left of a run.

mod runs;

use super::process::{Server, assert_refused, run, scratch, text};
use std::path::Path;

const SHORT: [&str; 6] = ["--records", "300", "--duration", "300ms", "--connections", "2"];

fn bench(arguments: &[&str], reports: &Path) -> std::process::Output {
    let reports = ["--reports", reports.to_str().unwrap()];
    run(&[&["bench"], arguments, &SHORT, &reports].concat())
}

#[test]
fn a_run_without_an_address_has_stores_of_its_own() {
    let directory = scratch();
    let done = bench(&["txn", "--workload", "f", "--name", "own"], directory.path());
    assert!(done.status.success(), "{}", text(&done.stderr));
    let folder = directory.path().join("own");
    for file in ["index.html", "latency.hlog", "read.hgrm", "summary.json"] {
        assert!(folder.join(file).is_file(), "{file}");
    }
    let summary = std::fs::read_to_string(folder.join("summary.json")).unwrap();
    let summary: serde_json::Value = serde_json::from_str(&summary).unwrap();
    assert_eq!(summary["stores"].as_array().unwrap().len(), 1);
    assert_eq!(summary["stores"][0]["version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(summary["errors"], 0);

    // A report is never written over another one.
    let again = bench(&["txn", "--name", "own"], directory.path());
    assert_refused(&again, 3, &["own", "File exists"]);
    let both = [folder.to_str().unwrap(), folder.to_str().unwrap(), "--reports", "none"];
    let compared = run(&[&["report"], &both[..]].concat());
    assert!(text(&compared.stdout).contains("merged"), "{}", text(&compared.stderr));
    assert_refused(&run(&["report", "/"]), 3, &["no folder of a run"]);
}

#[test]
fn a_run_removes_the_keys_that_it_wrote() {
    let directory = scratch();
    let server = Server::start(&directory.path().join("data"), &[]);
    let keys = |interface: &str| {
        let scan = [interface, "--connect", &server.address, "scan", "--limit", "1000"];
        text(&run(&scan).stdout).lines().count()
    };
    for interface in ["raw", "txn"] {
        let bench = |more: &[&str]| {
            let connect = [interface, "--connect", &server.address];
            let done = bench(&[&connect, more].concat(), Path::new("none"));
            assert!(done.status.success(), "{}", text(&done.stderr));
        };
        // It inserts records, too.
        bench(&["--workload", "d"]);
        assert_eq!(keys(interface), 0);
        let load = ["--workload", "load", "--records", "300", "--reports", "none"];
        let loaded =
            run(&[&["bench", interface, "--connect", &server.address], &load[..]].concat());
        assert_refused(&loaded, 0, &[]);
        assert_eq!(keys(interface), 300);
        bench(&["--workload", "d", "--no-load"]);
        assert_eq!(keys(interface), 300);
    }
}

#[test]
fn more_timestamps_than_one_call_gets_are_wrong_usage() {
    let done = bench(&["txn", "--workload", "timestamp", "--batch", "65537"], Path::new("none"));
    assert_refused(&done, 2, &["65536 timestamps at most"]);
}

#[test]
fn a_counter_ends_with_the_number_of_its_additions() {
    let directory = scratch();
    let server = Server::start(&directory.path().join("data"), &[]);
    let values = || text(&run(&["txn", "--connect", &server.address, "scan"]).stdout);
    let add = |more: &[&str]| {
        let line = "bench txn --workload add --records 1 --duration 200ms --connections 4 \
            --output json --reports none --connect";
        let words: Vec<_> = line.split(' ').collect();
        let done = run(&[&words[..], &[&server.address], more].concat());
        assert!(done.status.success(), "{}", text(&done.stderr));
        let summary: serde_json::Value = serde_json::from_slice(&done.stdout).unwrap();
        summary["operations"].as_u64().unwrap()
    };
    add(&[]);
    assert_eq!(values(), "");
    let mut sum = 0;
    for way in [&["--serializable"][..], &["--one-call"], &["--through-store"]] {
        sum += add(&[way, &["--keep"]].concat());
        assert_eq!(values().split_whitespace().nth(1), Some(sum.to_string().as_str()), "{way:?}");
    }
    let raw = bench(&["raw", "--workload", "add"], Path::new("none"));
    assert_refused(&raw, 2, &["pinion bench txn"]);
}

#[test]
fn operations_are_printed_without_a_cluster() {
    let print = |seed: &str| {
        let line = ["txn", "--workload", "transfer", "--print-operations", "50", "--seed", seed];
        text(&run(&[&["bench"], &line[..]].concat()).stdout)
    };
    assert_eq!(print("1").lines().filter(|line| line.starts_with("transfer ")).count(), 50);
    assert_eq!(print("1"), print("1"));
    assert_ne!(print("1"), print("2"));
}

//! Benchmarks that meet existing records, signals, overload and large values.

mod comparing;
mod files;
mod flattery;
mod rates;
mod saved_files;
mod threads;
mod transactions;

use crate::process::{PINION, Server, assert_refused, run, scratch, text};
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::Value;
use std::io::{BufRead as _, BufReader};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

/// A store, and a folder for reports.
struct ReportBed {
    server: Server,
    directory: tempfile::TempDir,
}

impl ReportBed {
    fn new() -> Self {
        let directory = scratch();
        Self { server: Server::start(&directory.path().join("data"), &[]), directory }
    }

    fn command(&self, words: &str) -> Command {
        let mut command = Command::new(PINION);
        command.args(words.split(' ')).current_dir(self.directory.path()).process_group(0);
        command.env("PINION_CONNECT", &self.server.address).env("PINION_REPORTS", ".");
        command.env("PINION_OUTPUT", "json").stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Runs a command that must succeed, and returns its first line.
    fn json(&self, words: &str) -> Value {
        let done = self.command(words).output().unwrap();
        assert!(done.status.success(), "{words}: {}", text(&done.stderr));
        first_line(&done)
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.directory.path().join(name), text).unwrap();
    }

    fn pairs(&self, interface: &str) -> Vec<String> {
        let done = run(&[interface, "--connect", &self.server.address, "scan", "--limit", "5000"]);
        assert!(done.status.success(), "{}", text(&done.stderr));
        text(&done.stdout).lines().map(str::to_owned).collect()
    }

    fn wait_for_log(&self, name: &str, part: &str) {
        let log = self.directory.path().join(name).join("latency.hlog");
        wait(|| std::fs::read_to_string(&log).is_ok_and(|log| log.contains(part)));
    }
}

fn first_line(done: &Output) -> Value {
    serde_json::from_str(text(&done.stdout).lines().next().unwrap()).unwrap()
}

fn wait(mut is_so: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !is_so() {
        assert!(begun.elapsed() < Duration::from_mins(1), "waited in vain");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Signals the whole process group, as a terminal does.
fn interrupt(mut bench: Child, signal: Signal) -> Output {
    kill_process_group(Pid::from_child(&bench), signal).unwrap();
    wait(|| bench.try_wait().unwrap().is_some());
    let done = bench.wait_with_output().unwrap();
    assert_eq!(done.status.signal(), Some(signal.as_raw()), "{}", text(&done.stderr));
    done
}

#[test]
fn records_that_existed_before_a_run_stay() {
    let bed = ReportBed::new();
    for interface in ["raw", "txn"] {
        let bench = |more: &str| {
            bed.json(&format!("bench {interface} --duration 100ms --connections 4 {more}"))
        };
        bed.json(&format!("bench {interface} --workload load --records 1100 --batch 100"));
        let before = bed.pairs(interface);
        for more in ["--workload c --records 1500", "--workload d --records 10"] {
            assert_eq!(bench(more)["not_found"], 0, "{interface} {more}");
            assert!(bed.pairs(interface) == before, "{interface} {more}");
        }
        bench("--workload put --records 3000 --no-load");
        assert_eq!(bed.pairs(interface).len(), 1100);
    }
}

#[test]
fn an_interrupted_run_reports_and_removes_its_records() {
    let bed = ReportBed::new();
    for (interface, signal) in [("raw", Signal::INT), ("txn", Signal::TERM)] {
        // Most workers wait for a time that is minutes away.
        let options = "--records 300 --duration 3m --rate 5,9 --depth 20";
        let bench = bed.command(&format!("bench {interface} {options} --name {interface}")).spawn();
        bed.wait_for_log(interface, "Tag=");
        let printed = first_line(&interrupt(bench.unwrap(), signal));
        assert!(printed["interrupted"] == true && printed["operations"] != 0, "{printed}");
        let reported = bed.json(&format!("report {interface}"));
        assert_eq!(reported["steps"][0]["operations"], printed["operations"]);
        assert_eq!(bed.pairs(interface).len(), 0);
    }
}

#[test]
fn a_run_that_is_interrupted_before_it_measures_leaves_nothing() {
    let bed = ReportBed::new();
    for (interface, is_loading) in [("raw", true), ("txn", true), ("raw", false)] {
        let records = if is_loading { 100_000_000 } else { 100 };
        let words = format!("bench {interface} --records {records} --warmup 3m --name cut");
        let mut bench = bed.command(&words).args(["--timeout", "1m"]).spawn().unwrap();
        // The load goes on during a scan, and the run must then remove all of it.
        let mut scan = bed.command(&format!("{interface} scan --limit 1 --output plain"));
        match is_loading {
            true => wait(|| !scan.output().unwrap().stdout.is_empty()),
            false => bed.wait_for_log("cut", "StartTimestamp"),
        }
        // Ctrl-C also ends the reader of a pipe.
        drop(bench.stderr.take());
        interrupt(bench, Signal::INT);
        assert_eq!(bed.pairs(interface).len(), 0);
        assert!(!bed.directory.path().join("cut").exists());
    }
}

#[test]
fn the_stores_of_a_run_outlive_its_ctrl_c() {
    let bed = ReportBed::new();
    let mut command = bed.command("bench raw --records 100 --duration 3m --name own");
    let bench = command.env_remove("PINION_CONNECT").spawn().unwrap();
    bed.wait_for_log("own", "Tag=");
    assert_eq!(first_line(&interrupt(bench, Signal::INT))["errors"], 0);
}

#[test]
fn a_second_signal_does_not_wait_for_the_cluster() {
    let bed = ReportBed::new();
    let mut bench =
        bed.command("bench raw --records 9 --duration 3m --timeout 3m").spawn().unwrap();
    let mut said = BufReader::new(bench.stderr.take().unwrap()).lines().map(Result::unwrap);
    // Without io_uring, a warning comes first.
    assert!(said.any(|line| line.starts_with("loaded")));
    drop(bed.server);
    wait(|| {
        kill_process_group(Pid::from_child(&bench), Signal::INT).unwrap();
        bench.try_wait().unwrap().is_some()
    });
    assert_eq!(bench.wait().unwrap().signal(), Some(Signal::INT.as_raw()));
    assert!(said.any(|line| line.contains("records of this run may stay")));
}

#[test]
fn an_overloaded_open_loop_ends_and_counts_every_operation() {
    let bed = ReportBed::new();
    let words = "bench raw --records 100 --rate 100000000,100 --duration 2s --name over";
    let done = bed.command(words).output().unwrap();
    assert!(done.status.success(), "{}", text(&done.stderr));
    assert!(text(&done.stderr).contains("missed the rate of 100000000 "));
    let row = bed.json("report over");
    let count = |name: &str| row[name].as_u64().unwrap();
    assert_eq!(count("operations") + count("missed"), 100_000_100);
    assert_eq!(row["steps"][1]["rate"], 100);
    let checked = bed.command("report over --fail-if p99>100s").output().unwrap();
    assert_eq!(checked.status.code(), Some(1), "{}", text(&checked.stderr));
}

#[test]
fn values_of_a_mebibyte_are_loaded() {
    let bed = ReportBed::new();
    let bench = "bench raw --records 33 --value-size 1M --connections 2 --timeout 60s";
    assert_eq!(bed.json(&format!("{bench} --workload c --duration 50ms"))["not_found"], 0);
    assert_eq!(bed.json(&format!("{bench} --workload load --batch 2"))["operations"], 33);
}

#[test]
fn a_name_that_is_taken_is_refused_before_a_record_is_written() {
    let bed = ReportBed::new();
    let done = bed.command("bench raw --records 100 --keep --name data").output().unwrap();
    assert_refused(&done, 3, &["data is taken"]);
    assert_eq!(bed.pairs("raw").len(), 0);
}

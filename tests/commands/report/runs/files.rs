//! Benchmarks whose workload is a file or a trace.

use super::{ReportBed, first_line};
use crate::process::{Server, assert_refused, text};
use std::io::Write as _;
use std::process::Stdio;

#[test]
#[ignore = "needs workloads"]
fn the_files_of_ycsb_run_as_they_are() {
    let folder = std::env::var("PINION_YCSB_WORKLOADS").expect("PINION_YCSB_WORKLOADS is set");
    let bed = ReportBed::new();
    for name in ["a", "b", "c", "d", "e", "f", "_template"] {
        let is_template = name == "_template";
        let mut bench = bed.command("bench raw --threads 3 --records 50 --workload-file");
        bench.arg(format!("{folder}/workload{name}"));
        let done = bench.args(is_template.then_some("--operations=1000")).output().unwrap();
        assert_refused(&done, 0, &["50 records of 1000 B"]);
        let printed = first_line(&done);
        assert!(printed["operations"] == 1000 && printed["not_found"] == 0, "{printed}");
        assert_eq!(text(&done.stderr).matches("measurementtype").count(), usize::from(is_template));
    }
    assert_eq!(bed.pairs("raw").len(), 0);
}

#[test]
fn deletes_and_times_to_live_leave_other_keys_alone() {
    let bed = ReportBed::new();
    let mix = "records = 20\nmix = { read = 30, update = 30, delete = 20, scan = 10, insert = 10 }";
    bed.write("raw.toml", &format!("name = '../<b>'\nttl = '1h'\n{mix}"));
    bed.write("txn.toml", mix);
    bed.write("trace", "0.0 delete mine\n0.0 put mine 5 1\n0.0 put other 5\n");
    for interface in ["raw", "txn"] {
        bed.json(&format!("bench {interface} --workload load --records 20"));
        assert_refused(&bed.command(&format!("{interface} put mine 1")).output().unwrap(), 0, &[]);
        let before = bed.pairs(interface);
        for route in ["", " --through-store"] {
            let bench = |more: &str| bed.json(&format!("bench {interface}{route} {more}"));
            let mixed = bench(&format!("--operations 200 --workload-file {interface}.toml"));
            assert!(mixed["latency_us"]["delete"]["calls"].as_u64() > Some(0));
            assert_eq!(bench("--trace trace")["operations"], 3);
            assert_eq!(bed.pairs(interface), before);
        }
    }
}

#[test]
fn a_user_of_one_prefix_runs_each_kind_of_workload_within_it() {
    let bed = ReportBed::new();
    let folder = bed.directory.path();
    let pinion = |line: &str| {
        let done = bed.command(line).output().unwrap();
        assert!(done.status.success(), "{line}: {}", text(&done.stderr));
    };
    pinion("init --secure --data-dir secure --certs admin");
    let secure = Server::start(&folder.join("secure"), &[]);
    let admin = format!("--connect {} --certs admin", secure.address);
    pinion(&format!("user add app --write app/ {admin}"));
    pinion("cert client app --out app --certs admin");
    let app = format!("--connect {} --certs app", secure.address);
    let scan = |kind: &str| bed.command(&format!("{kind} scan --prefix app/ {app}")).output();
    super::wait(|| scan("raw").unwrap().status.success());
    bed.write("w.toml", "key_size = 30\nmix = { read = 40, delete = 20, scan = 20, insert = 20 }");
    bed.write("ycsb", "readproportion=0.5\ninsertproportion=0.5\nupdateproportion=0");
    bed.write(
        "own.toml",
        "sets.a.records = 5\n\
         [transactions.t]\n\
         steps = [{ lock = 'a' }, { scan = 'a' }, { insert = 'a.new' }, { add = 'a' }]",
    );
    bed.write("trace", "0.0 put mine 5\n0.0 scan a 5\n0.0 delete mine\n");
    let bench = |kind: &str, more: &str, route: &str| {
        let words = format!("bench {kind} {app} --key-prefix app/ --connections 2 {more}");
        let printed = bed.json(&words);
        // It is null if the store has refused the key by which runs see each other.
        assert!(printed["errors"] == 0 && printed["neighbours"] == 0, "{words}: {printed}");
        assert_eq!(printed["route"], route, "{words}");
        assert_eq!(text(&scan(kind).unwrap().stdout).lines().count(), 5, "{words}");
    };
    for (kind, own, route) in [("raw", "f", "direct"), ("txn", "add", "prefix-user")] {
        bench(kind, "--workload load --records 5", route);
        for workload in [" d", " e", &format!(" {own}"), "-file w.toml"] {
            bench(kind, &format!("--workload{workload} --records 20 --operations 50"), route);
        }
        bench(kind, "--trace trace", route);
        let thin = "--through-store --workload-file ycsb --records 20 --operations 20";
        bench(kind, thin, "through-store");
    }
    for (flag, route) in [("", "prefix-user"), (" --through-store", "through-store")] {
        for workload in ["-file own.toml", " timestamp", " get --snapshot --records 5"] {
            bench("txn", &format!("--workload{workload} --operations 10{flag}"), route);
        }
    }
}

#[test]
fn the_keys_of_a_workload_expire() {
    let bed = ReportBed::new();
    bed.write("w.toml", "records = 5\nttl = '50ms'\nmix.update = 1");
    assert_eq!(bed.json("bench raw --workload-file w.toml --operations 3 --keep")["errors"], 0);
    super::wait(|| bed.pairs("raw").is_empty());
}

#[test]
fn a_trace_keeps_the_order_of_each_key_and_finds_what_it_found() {
    let bed = ReportBed::new();
    let round = |number: u32| {
        let key = number % 3;
        ["set", "get", "delete", "get"].map(|it| format!("7,k{key},20,9,1,{it},0\n")).concat()
    };
    let rounds: String = (0..30).map(round).collect();
    bed.write("trace", &format!("{rounds}9,hit,3,9,1,get,0\n9,miss,4,0,1,get,0\n"));
    for (speed, seconds_min) in [("10", 0.25), ("max --threads 2", 0.0)] {
        let printed = bed.json(&format!("bench raw --trace trace --speed {speed}"));
        assert!(printed["reads"] == 62 && printed["not_found"] == 31, "{printed}");
        assert!(printed["seconds"].as_f64() >= Some(seconds_min));
    }
}

#[test]
fn a_pipe_is_replayed_until_its_wrong_line() {
    let bed = ReportBed::new();
    let mut bench = bed.command("bench raw --trace -").stdin(Stdio::piped()).spawn().unwrap();
    bench.stdin.take().unwrap().write_all(b"5.1 put a 5000\n5.2 get a\n0.1 get a\n").unwrap();
    let done = bench.wait_with_output().unwrap();
    assert_refused(&done, 2, &["line 3 of standard input", "not sorted"]);
    assert_eq!(first_line(&done)["operations"], 2);
    assert_eq!(bed.pairs("raw").len(), 0);
}

#[test]
fn sizes_over_the_limits_of_the_store_are_refused_before_the_run() {
    let bed = ReportBed::new();
    bed.write("trace", "0 put a 1\n1 put b 9000000\n");
    bed.write("w.toml", "mix.read = 1\nkey_size = 5000\n");
    for (words, size) in [("--trace trace", "9000000"), ("--workload-file w.toml", "5000")] {
        let done = bed.command(&format!("bench raw --keep {words}")).output().unwrap();
        assert_refused(&done, 2, &["line 2 of", size]);
    }
    assert_eq!(bed.pairs("raw").len(), 0);
}

#[test]
fn a_request_from_a_pipe_does_not_wait_for_the_next_one() {
    let bed = ReportBed::new();
    let bench = bed.command("bench raw --trace -").stdin(Stdio::piped()).spawn().unwrap();
    // The encoding is detected from the first 4 KiB, before the run begins.
    writeln!(bench.stdin.as_ref().unwrap(), "{}", "#".repeat(4096)).unwrap();
    for count in 1..=3 {
        write!(bench.stdin.as_ref().unwrap(), "0.{count} put key{count} 5\r\n").unwrap();
        super::wait(|| bed.pairs("raw").len() == count);
    }
    assert_eq!(first_line(&bench.wait_with_output().unwrap())["operations"], 3);
}

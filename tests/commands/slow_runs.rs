//! Reports name the faults that real stores had during a benchmark.

use super::cluster::wait_until;
use super::founding::is_whole;
use super::process::{PINION, Server, scratch, text};
use pinion_harness::stores::{regions, wait};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

/// Makes a disk in `inner` that lies on `outer`. After a line of input, it stands for a second.
const STALLING_DISK: &str = "mkdir outer inner
    truncate -s 2G image; mkfs.ext4 -q image; mount -o loop image outer
    truncate -s 1G outer/image; mkfs.ext4 -q outer/image; mount -o loop outer/image inner
    echo; read line; fsfreeze -f outer; sleep 1; fsfreeze -u outer; read line";

/// The summary of a run that meets a fault after its first second. `fault` gets its process.
fn run_with_fault(home: &Path, address: &str, duration: &str, fault: impl FnOnce(Pid)) -> Value {
    let line = "bench raw --workload put --records 50 --connections 8 --rate 40 --name run";
    let mut command = Command::new(PINION);
    command.args(line.split(' ')).args(["--connect", address, "--duration", duration]);
    command.arg("--reports").arg(home).stdout(Stdio::null()).stderr(Stdio::piped());
    let bench = command.spawn().unwrap();
    let read = |name| std::fs::read_to_string(home.join("run").join(name)).unwrap_or_default();
    wait("the first second is logged", || read("latency.hlog").contains("Tag=")).unwrap();
    fault(Pid::from_child(&bench));
    let said = text(&bench.wait_with_output().unwrap().stderr);
    assert!(said.contains("slow from "), "{said}");
    read("summary.json").parse().unwrap()
}

fn pause(signal: impl Fn(Signal)) {
    signal(Signal::STOP);
    std::thread::sleep(Duration::from_secs(1));
    signal(Signal::CONT);
}

/// A busy machine may add causes of its own, so this one need not be the only one.
#[track_caller]
fn assert_named(summary: &Value, cause: &str) {
    let side = &summary["stores_side"];
    let is_named = |it: &Value| {
        it["text"].as_str().unwrap().contains(cause) && it["end_seconds"].as_f64() > Some(1.0)
    };
    for list in ["slow_spans", "marks"] {
        assert!(side[list].as_array().unwrap().iter().any(is_named), "{list}: {side}");
    }
}

#[test]
fn a_paused_store_is_named_and_its_cluster_is_described() {
    let home = scratch();
    let store = Server::start(&home.path().join("data"), &["--memory", "256M"]);
    let summary =
        run_with_fault(home.path(), &store.address, "5s", |_| pause(|it| store.signal(it)));
    assert_named(&summary, "store 1 was paused");
    assert!(summary["processor"]["stores_us_per_operation"].as_f64() > Some(0.0));
    let cluster = &summary["cluster"];
    assert_eq!([&cluster["memory"], &cluster["raft.reads"]], ["256M", "quorum"]);
    assert!(cluster["filesystem"].is_string(), "{cluster}");
}

#[test]
fn a_paused_client_names_itself() {
    let home = scratch();
    let store = Server::start(&home.path().join("data"), &[]);
    let stop = |bench| pause(|signal| kill_process(bench, signal).unwrap());
    assert_named(
        &run_with_fault(home.path(), &store.address, "5s", stop),
        "the client stood still",
    );
}

#[test]
fn a_killed_leader_and_the_election_are_named() {
    let home = scratch();
    let mut stores = vec![Server::start(&home.path().join("1"), &[])];
    let address = stores[0].address.clone();
    stores.extend(["2", "3"].map(|it| Server::start(&home.path().join(it), &["--join", &address])));
    wait_until(&address, is_whole);
    let mut leader = 0;
    let summary = run_with_fault(home.path(), &address, "8s", |_| {
        let regions = regions(PINION.as_ref(), &address).unwrap();
        // The raw keys begin with this byte.
        let raw = regions.iter().find(|region| region["start"] == "72").unwrap();
        leader = usize::try_from(raw["leader_store"].as_u64().unwrap()).unwrap();
        drop(stores.remove(leader - 1));
    });
    assert_named(&summary, &format!("store {leader} was gone"));
    assert_named(&summary, "was elected leader");
}

#[test]
#[ignore = "needs mounts"]
fn a_disk_that_stands_still_is_named() {
    let home = scratch();
    let mut disk = Command::new("unshare");
    disk.args(["--mount", "sh", "-ec", STALLING_DISK]).current_dir(&home);
    let mut disk = disk.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    BufReader::new(disk.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    let store = Server::start(format!("/proc/{}/cwd/inner/data", disk.id()).as_ref(), &[]);
    let stall = |_| writeln!(disk.stdin.as_ref().unwrap()).unwrap();
    let summary = run_with_fault(home.path(), &store.address, "5s", stall);
    drop(store);
    disk.wait().unwrap();
    assert_named(&summary, "the disk of store 1 was slow");
}

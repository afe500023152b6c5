//! A command refuses a flag whose request it would not meet, and accepts one whose request holds.

use super::process::{PINION, Server, assert_refused, found, scratch, server, text};
use std::io::Read as _;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Output, Stdio};

/// Command lines, each with the words of its refusal.
const REFUSED: &[(&str, &str)] = &[
    ("raw get k --exact --output json", "--output json does not go with --exact"),
    ("txn --output json get k --exact", "--output json does not go with --exact"),
    ("txn safe-point --release r --for 1h", "cannot be used with '--for"),
    ("txn safe-point --release r --at 5", "cannot be used with '--at"),
    ("watch --txn --cf lock", "--cf is for raw keys"),
    ("import raw - --key-field id --extra-cells ignore", "stores each document whole"),
    ("import raw - --separator ;", "JSON Lines have no separator"),
    ("shell - --history h", "--history keeps the lines of a terminal"),
    ("shell --history h", "--history keeps the lines of a terminal"),
    ("init --data-dir d --certs admin", "--certs needs --secure"),
    ("cert authority new --certs old", "--certs is not used"),
    ("cert show one --certs other", "--certs and DIR"),
    ("cert show one --connect 127.0.0.1:0", "--connect is not used"),
    ("cert trust one --certs admin --connect 127.0.0.1:0", "--connect is not used"),
    ("cert --cluster-id 0123456789abcdef client c --out c", "--cluster-id is not used"),
    ("salvage old new --backup --config f", "--config is for a new store"),
    ("salvage old new --secure --key-file k", "cannot be used with '--key-file"),
    ("config reload --pid 0 --data-dir d", "--data-dir and --pid"),
    ("config reload --pid 0 --config f", "--config and --pid"),
    ("config reload --data-dir d --config f", "--config and --data-dir"),
    ("bench raw --records 10 --speed 2", "--speed needs --trace"),
    ("bench raw --arrivals even", "--arrivals needs --rate"),
    ("bench raw --keep", "--keep needs --connect"),
    ("bench raw --certs admin", "--certs needs --connect"),
    ("bench raw --cluster-id 0123456789abcdef", "--cluster-id needs --connect"),
    ("bench raw --reports none --name n", "--name names a report"),
    ("bench raw --workload load --duration 1s", "--duration is not for --workload load"),
    ("bench raw --workload load --distribution hotspot", "--distribution is not for"),
    ("bench raw --workload put --value-size 1M --batch 100", "a --batch of at most 31"),
    ("bench txn --workload timestamp --serializable", "--serializable is not for"),
    ("bench txn --workload timestamp --value-size 1K", "--value-size is not for"),
    ("bench txn --workload timestamp --distribution zipfian", "--distribution is not for"),
    ("bench txn --workload add --value-size 1K", "--value-size is not for"),
    ("bench raw --print-operations 1 --rate 5", "--rate is for a run"),
    ("bench raw --print-operations 1 --reports r", "--reports is for a run"),
    ("bench raw --print-operations 1 --output json", "--output json does not go with"),
    ("report run --reports none --name n", "--name names a report"),
];

fn pinion(home: &Path, line: &str) -> Command {
    let mut command = Command::new(PINION);
    command.args(line.split(' ')).current_dir(home).env_clear().stdin(Stdio::null());
    command
}

#[test]
fn a_flag_that_would_be_ignored_is_refused_before_anything_is_done() {
    let home = scratch();
    for (line, why) in REFUSED {
        let mut command = pinion(home.path(), line);
        if !line.starts_with("bench") {
            // No store can listen on port 0.
            command.env("PINION_CONNECT", "127.0.0.1:0");
        }
        let Output { status, stdout, stderr } = command.output().unwrap();
        assert_eq!(status.code(), Some(2), "{line}: {}", text(&stderr));
        assert!(stdout.is_empty() && text(&stderr).contains(why), "{line}: {}", text(&stderr));
        assert_eq!(std::fs::read_dir(home.path()).unwrap().count(), 0, "{line}");
    }
}

#[test]
fn the_variables_of_other_commands_are_accepted() {
    let home = scratch();
    let store = Server::start(&home.path().join("store"), &[]);
    assert!(store.raw(&["put", "k", "v"]).status.success());
    for (line, variable, value) in [
        ("raw get k --exact", "PINION_OUTPUT", "json"),
        ("watch --txn --limit 0", "PINION_CF", "lock"),
        ("shell", "PINION_HISTORY", "history"),
        ("cert authority admin", "PINION_CERTS", "other"),
        ("cert show admin", "PINION_CLUSTER_ID", "0123456789abcdef"),
        ("init --data-dir plain", "PINION_CERTS", "admin"),
        ("bench raw --print-operations 1 --reports none", "PINION_REPORT_NAME", "name"),
    ] {
        let mut command = pinion(home.path(), line);
        let done = command.env("PINION_CONNECT", &store.address).env(variable, value).output();
        let done = done.unwrap();
        assert!(done.status.success(), "{line}: {}", text(&done.stderr));
    }
}

#[test]
fn a_store_does_not_start_without_the_status_address_that_it_was_given() {
    let home = scratch();
    found(home.path());
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let start = server(home.path(), "127.0.0.1:0", &["--status", &address]).output().unwrap();
    assert_refused(&start, 3, &["the status pages cannot listen", &address]);
}

#[test]
fn a_store_refuses_the_folder_of_a_user_as_a_flag_but_not_as_a_variable() {
    let home = scratch();
    let run = |line: &str| pinion(home.path(), line).output().unwrap();
    assert_refused(&run("init --secure --data-dir store --certs admin"), 0, &[]);
    let store = "--data-dir store --listen 127.0.0.1:0 --cores 1";
    for command in ["config check", "server"] {
        let refused = run(&format!("{command} {store} --certs admin"));
        assert_refused(&refused, 2, &["--certs names the folder of a user"]);
    }
    let mut check = pinion(home.path(), &format!("config check {store}"));
    assert_refused(&check.env("PINION_CERTS", "admin").output().unwrap(), 0, &[]);
}

#[test]
fn a_member_refuses_to_join_another_cluster_and_accepts_its_own() {
    let home = scratch();
    let [first, second, founder] = ["1", "2", "founder"].map(|name| home.path().join(name));
    let first = Server::start(&first, &[]);
    let join = ["--join", &first.address];
    found(&founder);
    // A store starts if the answer comes late, as it may on a busy machine.
    let refused = (0..20).find_map(|_| {
        let mut command = server(&founder, "127.0.0.1:0", &join);
        let mut store = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let is_ready = store.stdout.as_mut().unwrap().read(&mut [0]).unwrap() > 0;
        if is_ready {
            store.kill().unwrap();
        }
        let ended = store.wait_with_output().unwrap();
        (!is_ready).then_some(ended)
    });
    assert_refused(&refused.unwrap(), 3, &["--join names", "but this store belongs to cluster"]);
    for _ in 0..2 {
        assert!(Server::start(&second, &join).stop().success());
    }
}

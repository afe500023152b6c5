//! Real stores that start with a wrong clock.

use crate::cluster::{cluster, region, three, wait_until};
use crate::process::{Server, assert_refused, scratch, server, text};
use pinion_client::Timestamp;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Builds a library with which a process's clock is a day ahead.
fn tomorrow(home: &Path) -> PathBuf {
    let library = home.join("tomorrow.so");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/commands/txn/tomorrow.c");
    let built = Command::new("gcc").args(["-shared", "-fPIC", source, "-o"]).arg(&library).status();
    assert!(built.unwrap().success());
    library
}

#[test]
fn a_store_with_a_wrong_clock_is_unhealthy_and_leads_nothing_until_it_is_right() {
    let home = scratch();
    let mut stores = three(home.path());
    assert!(stores[0].raw(&["put", "session", "open", "--ttl", "12h"]).status.success());
    let transfer = format!("transfer-leader {} 3", region(&stores[0], "session")["id"]);
    let restart = |store: Server, library: Option<PathBuf>| {
        assert!(store.stop().success());
        let mut command = server(&home.path().join("3"), "127.0.0.1:0", &[]);
        command.envs(library.map(|library| ("LD_PRELOAD", library)));
        Server::begin(command)
    };
    let has_fault = |status: &serde_json::Value| {
        let faults = status["faults"].as_array().unwrap();
        faults.iter().any(|fault| fault["cause"] == "clock" && fault["store"] == 3)
    };

    let third = restart(stores.pop().unwrap(), Some(tomorrow(home.path())));
    wait_until(&stores[0].address, has_fault);
    assert_eq!(cluster(&stores[0], "status").status.code(), Some(1));
    let is_refused = || text(&cluster(&stores[0], &transfer).stderr).contains("clock of store 3");
    pinion_harness::stores::wait("the refusal of a transfer", is_refused).unwrap();

    let third = restart(third, None);
    let leads = || cluster(&stores[0], &transfer).status.success();
    pinion_harness::stores::wait("a transfer", leads).unwrap();
    assert_eq!(text(&third.raw(&["get", "session"]).stdout), "open\n");
    let is_healthy = || cluster(&stores[0], "status").status.success();
    pinion_harness::stores::wait("a healthy cluster", is_healthy).unwrap();
}

#[test]
fn a_start_with_a_wrong_clock_is_shown_and_changes_nothing() {
    let home = scratch();
    let (directory, library) = (home.path().join("store"), tomorrow(home.path()));
    let store = Server::start(&directory, &[]);
    store.told(&["put", "k", "old"]);
    let then = store.told(&["timestamp"]);
    store.told(&["safe-point", "--hold", "backup", "--for", "1h"]);
    assert!(store.stop().success());

    let mut command = server(&directory, "127.0.0.1:0", &[]);
    command.env("LD_PRELOAD", &library);
    let store = Server::begin(command);
    store.told(&["put", "k", "new"]);
    assert!(store.told(&["safe-point"]).contains("backup holds"));
    let status = text(&cluster(&store, "status").stdout);
    assert!(status.contains("clocks jumped forward") && status.contains("s ahead of"), "{status}");
    assert_refused(&store.txn(&["get", "k", "--age", "5m"]), 3, &["clocks were set"]);
    assert!(store.stop().success());

    let store = Server::start(&directory, &[]);
    assert_eq!(store.told(&["get", "k", "--at", &then]), "old");
    let [then, now] = [then, store.told(&["timestamp"])].map(|ts| Timestamp(ts.parse().unwrap()));
    assert!(then < now && now < then.plus_ms(3_600_000), "{then}, then {now}");
    let status = cluster(&store, "--output json status").stdout;
    let status: serde_json::Value = serde_json::from_slice(&status).unwrap();
    assert!(status["clocks"]["jumps"][1]["by_ms"].as_i64().unwrap() < -80_000_000, "{status}");
}

//! A real store that starts once with a wrong clock.

use crate::cluster::cluster;
use crate::process::{Server, assert_refused, scratch, server, text};
use pinion_client::Timestamp;
use std::process::Command;

#[test]
fn a_start_with_a_wrong_clock_is_shown_and_changes_nothing() {
    let home = scratch();
    let (directory, library) = (home.path().join("store"), home.path().join("tomorrow.so"));
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/commands/txn/tomorrow.c");
    let built = Command::new("gcc").args(["-shared", "-fPIC", source, "-o"]).arg(&library).status();
    assert!(built.unwrap().success());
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

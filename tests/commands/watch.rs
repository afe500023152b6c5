//! `pinion watch` as a user has it.

use super::process::{Server, assert_refused, run, scratch, text};
use pinion_client::{Client, ColumnFamily, EventKind, WatchFrom, WatchRange};
use std::process::Output;

fn watch(server: &Server, arguments: &[&str]) -> Output {
    run(&[&["watch", "--connect", &server.address], arguments].concat())
}

#[test]
fn a_raw_watch_goes_on_from_its_position_file() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    let file = home.path().join("position");
    let follow = |prefix: &str, limit: &str| {
        let file = file.to_str().unwrap();
        watch(&server, &["--prefix", prefix, "--position-file", file, "--limit", limit])
    };
    assert!(follow("k", "0").status.success());
    for change in [&["put", "k1", "a\tb\x1b"][..], &["put", "other", "1"], &["delete", "k1"]] {
        assert!(server.raw(change).status.success());
    }
    assert_eq!(text(&follow("k", "2").stdout), "put\tk1\ta\\x09b\\x1b\ndelete\tk1\n");
    assert!(server.raw(&["delete-range", "a", "z"]).status.success());
    assert_eq!(text(&follow("k", "1").stdout), "delete-range\tk\tl\n");

    assert_refused(&follow("x", "1"), 2, &["other keys"]);
    std::fs::write(&file, "my notes").unwrap();
    assert_refused(&follow("k", "1"), 2, &["not a position file"]);
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "my notes");
    assert_refused(&watch(&server, &["--start", "b", "--end", "a"]), 2, &["empty"]);

    let client = Client::builder([&server.address]).connect_blocking().unwrap();
    let client = client.blocking();
    let mut watcher = client.watch(&WatchRange::raw_key(b"k"), WatchFrom::Now).unwrap();
    client.delete(ColumnFamily::Default, b"k").unwrap();
    assert_eq!(watcher.next_blocking().unwrap().events[0].kind, EventKind::Delete);
}

#[test]
fn a_position_file_goes_only_with_the_timestamp_at_which_its_watch_began() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    let file = home.path().join("position");
    let now = || text(&server.txn(&["timestamp"]).stdout).trim().to_owned();
    let follow = |after: &str| {
        let file = file.to_str().unwrap();
        watch(&server, &["--txn", "--after", after, "--position-file", file, "--limit", "1"])
    };
    let [earlier, begun] = [now(), now()];
    for value in ["one", "two"] {
        assert!(server.txn(&["put", "k", value]).status.success());
        assert!(text(&follow(&begun).stdout).ends_with(&format!("\tk\t{value}\n")));
    }
    assert!(server.txn(&["put", "k", "three"]).status.success());
    for other in [earlier, now()] {
        assert_refused(&follow(&other), 2, &["did not begin with --after", "remove the file"]);
    }
}

#[test]
fn a_transactional_watch_begins_after_a_timestamp() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    assert!(server.txn(&["put", "k", "before"]).status.success());
    let then = text(&server.txn(&["timestamp"]).stdout);
    for change in [&["put", "k", "1"][..], &["add", "k", "1"], &["delete", "k"]] {
        assert!(server.txn(change).status.success());
    }
    let line =
        ["--txn", "k", "--after", then.trim(), "--limit", "3", "--marks", "--output", "json"];
    let lines = text(&watch(&server, &line).stdout);
    let lines: Vec<serde_json::Value> = lines.lines().map(|it| it.parse().unwrap()).collect();
    let (mark, events) = lines.split_last().unwrap();
    let changes: Vec<_> =
        events.iter().map(|it| (it["type"].as_str(), it["value"].as_str())).collect();
    assert_eq!(
        changes,
        [(Some("put"), Some("1")), (Some("put"), Some("2")), (Some("delete"), None)]
    );
    assert!(mark["ts"].as_u64() >= events[2]["commit_ts"].as_u64());
    assert_refused(&watch(&server, &["--txn", "--after", &u64::MAX.to_string()]), 2, &["future"]);

    // A mark in a position file was issued, so a cluster that has not reached it has gone back.
    let file = home.path().join("position");
    let line = ["--txn", "k", "--position-file", file.to_str().unwrap(), "--limit", "0"];
    assert!(watch(&server, &line).status.success());
    let mut saved: serde_json::Value = std::fs::read_to_string(&file).unwrap().parse().unwrap();
    saved["mark"] = u64::MAX.into();
    std::fs::write(&file, saved.to_string()).unwrap();
    assert_refused(&watch(&server, &line), 4, &["gone back", "remove"]);
}

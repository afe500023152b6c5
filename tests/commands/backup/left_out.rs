//! What a restore leaves out, and restores that do not come to their end.

use super::{attempt, command, create, done, json, wait_for};
use crate::process::{Server, assert_refused, scratch, text};
use pinion_backup::time_of;
use pinion_client::Timestamp;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

/// Keeps all commits so far in the folder `b`.
fn follow(home: &Path, server: &Server) {
    let now = time_of(Timestamp(done(home, server, "txn timestamp").trim().parse().unwrap()));
    let mut follower = command(home, server, "backup follow b --every 100ms").spawn().unwrap();
    wait_for(|| json(home, server, "backup list b")[0]["changes_until"].as_str() > Some(&now));
    follower.kill().unwrap();
    follower.wait().unwrap();
}

fn unfinished(home: &Path, server: &Server) -> Value {
    let status = attempt(home, server, "cluster status --output json");
    text(&status.stdout).parse::<Value>().unwrap()["unfinished_restores"].clone()
}

#[test]
fn a_value_over_the_limit_is_named_and_continue_finishes_that_restore() {
    let scratch = scratch();
    let (home, source) = (scratch.path(), Server::start(&scratch.path().join("source"), &[]));
    let put = |key: &str, bytes| {
        fs::write(home.join("put"), format!("put\t{key}\t{}\n", "x".repeat(bytes))).unwrap();
        done(home, &source, "txn run put");
    };
    let sizes = [("a/value", 100_000), ("b/message", 300_000)];
    for (key, bytes) in sizes {
        put(key, bytes);
    }
    let first = create(home, &source, "b");
    for (key, bytes) in sizes {
        put(&format!("later/{key}"), bytes);
    }
    follow(home, &source);

    let config = home.join("small.toml");
    fs::write(&config, "[limits]\nvalue_max = '64K'\nmessage_max = '128K'\n").unwrap();
    let target = Server::start(&home.join("target"), &["--config", config.to_str().unwrap()]);
    for key in ["a/value", "b/message", "later/a/value", "later/b/message"] {
        let output = attempt(home, &target, &format!("restore b --until latest --prefix {key}"));
        assert_refused(&output, 3, &[&format!("\"{key}\""), "limits.value_max"]);
    }
    assert_refused(&attempt(home, &target, "restore b --continue"), 3, &["which unfinished"]);
    assert_eq!(done(home, &target, "backup abandon-restore").lines().count(), 4);
    attempt(home, &target, "restore b --prefix b/");
    assert_refused(&attempt(home, &target, "restore b --until latest"), 3, &["\"a/value\""]);
    assert_eq!(unfinished(home, &target).as_array().unwrap().len(), 1);
    let status = text(&attempt(home, &target, "cluster status").stdout);
    assert!(status.contains(&format!("restore of backup {first} is unfinished")), "{status}");

    let asked = done(home, &source, "txn scan");
    done(home, &source, "txn put newer 1");
    create(home, &source, "b");
    drop(target);
    let target = Server::start(&home.join("target"), &[]);
    assert_refused(&attempt(home, &target, "restore b --continue"), 0, &[&first, "raw writes"]);
    assert!(done(home, &target, "txn scan") == asked);
    assert_eq!(unfinished(home, &target), json!([]));
}

#[test]
fn a_backup_with_users_and_borders_is_restored() {
    let scratch = scratch();
    let server = Server::start(&scratch.path().join("store"), &[]);
    let home = &Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures");
    assert_refused(&attempt(home, &server, "restore backup-1 --users"), 3, &["has no users"]);
    let output = attempt(home, &server, "restore backup-1-users --output json");
    assert_refused(&output, 0, &["--until restores", "--users adds them", "tokens (1)"]);
    let restored: Value = text(&output.stdout).parse().unwrap();
    assert_eq!(restored["left_out"], json!(["later_commits", "users", "tokens"]));
    assert!(!done(home, &server, "user list").contains("analyst"));
    assert!(done(home, &server, "cluster regions").contains("empty"));

    let line = "restore backup-1-users --continue --users";
    done(home, &server, "role set reports --read other/");
    assert_refused(&attempt(home, &server, line), 3, &["the role \"reports\" with other rights"]);
    done(home, &server, "role remove reports");
    assert_eq!(json(home, &server, line)[0]["left_out"], json!(["later_commits", "tokens"]));
    assert!(done(home, &server, "user list").contains("analyst"));
    assert!(done(home, &server, "role list").contains("orders/"));
}

#[test]
fn users_and_roles_are_backed_up() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), Server::start(&scratch.path().join("store"), &[]));
    done(home, &server, "role set app --read a/ --write b/");
    done(home, &server, "user add shop --role app --role monitor");
    let lists = || ["role list", "user list"].map(|line| done(home, &server, line));
    let before = lists();
    create(home, &server, "b");
    done(home, &server, "user remove shop");
    done(home, &server, "role remove app");
    done(home, &server, "restore b --users");
    assert_eq!(lists(), before);
}

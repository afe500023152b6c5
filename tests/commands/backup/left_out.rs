//! What a restore leaves out, and restores that do not come to their end.

use super::{attempt, command, create, done, json, wait_for};
use crate::process::{Server, assert_refused, scratch, text};
use pinion_backup::utc;
use pinion_client::Timestamp;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

/// Keeps all commits so far in the folder `b`.
fn follow(home: &Path, server: &Server) {
    let now = Timestamp(done(home, server, "txn timestamp").trim().parse().unwrap());
    let now = utc(now.nominal_time());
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
    assert_refused(&attempt(home, &target, "backup create half"), 3, &["is unfinished"]);
    assert_eq!(json(home, &target, "backup list half"), [] as [Value; 0]);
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
    assert_eq!(done(home, &target, "txn scan"), asked);
    assert_eq!(unfinished(home, &target), json!([]));
}

#[test]
fn a_backup_with_users_and_borders_is_restored() {
    let scratch = scratch();
    let server = Server::start(&scratch.path().join("store"), &[]);
    let home = &Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fixtures");
    assert_refused(&attempt(home, &server, "restore backup-1 --users"), 3, &["has no users"]);
    let line = "restore backup-1-users --backup 20261231T022930Z-a6c0000";
    done(home, &server, "role set reports --read other/");
    let said = ["the role \"reports\" with other rights", "--no-users"];
    assert_refused(&attempt(home, &server, line), 3, &said);
    let restored = json(home, &server, &format!("{line} --no-users"));
    assert_eq!(restored[0]["left_out"], json!(["later_commits"]));
    assert!(!done(home, &server, "user list").contains("analyst"));
    assert!(done(home, &server, "cluster regions").contains("empty"));

    done(home, &server, "role remove reports");
    let restored = json(home, &server, &format!("{line} --continue"));
    assert_eq!(restored[0]["left_out"], json!(["later_commits", "tokens"]));
    assert!(done(home, &server, "user list").contains("analyst"));
    assert!(done(home, &server, "role list").contains("orders/"));
}

#[test]
fn later_commits_make_the_user_choose_the_time() {
    let scratch = scratch();
    let home = scratch.path();
    let [old, new] = &["old", "new"].map(|name| Server::start(&home.join(name), &[]));
    let first = create(home, old, "b");
    for line in ["txn put order open", "txn put stays 1", "raw put order open"] {
        done(home, old, line);
    }
    let second = create(home, old, "b");
    done(home, old, "txn put order paid");
    follow(home, old);
    for more in ["", " --only txn", " --prefix o", " --end p", " --continue"] {
        let said = ["later commits", "--until latest", &format!("--backup {second}")];
        assert_refused(&attempt(home, new, &format!("restore b{more}")), 3, &said);
    }
    assert_eq!(done(home, new, "txn scan") + &done(home, new, "raw scan"), "");
    assert_eq!(unfinished(home, new), json!([]));

    // These keys have no commit after the backup, although the change files have them.
    for more in ["--only raw", "--prefix s"] {
        assert_eq!(json(home, new, &format!("restore b {more}"))[0]["left_out"], json!([]));
    }
    // An older backup would lack the raw key.
    let manifest = home.join("b").join(&second).join("manifest");
    let sound = fs::read(&manifest).unwrap();
    fs::write(&manifest, &sound[..100]).unwrap();
    let line = "restore b --prefix o --only txn --until latest";
    assert_refused(&attempt(home, new, line), 3, &[&second, "--backup"]);
    done(home, new, &format!("{line} --backup {first}"));
    assert_eq!(done(home, new, "txn scan"), "order\tpaid\nstays\t1\n");
}

#[test]
fn a_continued_restore_neither_adds_nor_drops_the_users_unasked() {
    let scratch = scratch();
    let home = scratch.path();
    let old = Server::start(&scratch.path().join("old"), &[]);
    done(home, &old, "user add shop --write a");
    done(home, &old, "user limit shop --calls 1500");
    done(home, &old, &format!("raw put a {}", "x".repeat(100_000)));
    let backup = create(home, &old, "b");
    let config = home.join("small.toml");
    fs::write(&config, "[limits]\nvalue_max = '64K'\n").unwrap();
    for (name, more, part, users) in
        [("x", "--no-users", "", 0), ("y", "--prefix a --users", ".prefix-61", 1)]
    {
        let new = Server::start(&home.join(name), &["--config", config.to_str().unwrap()]);
        assert_refused(&attempt(home, &new, &format!("restore b {more}")), 3, &["value_max"]);
        // This is the form that 0.5.0 reads.
        assert_eq!(unfinished(home, &new)[0]["record"], format!("{backup}{part}"));
        drop(new);
        let new = Server::start(&home.join(name), &[]);
        if users == 0 {
            let asked = attempt(home, &new, "restore b --continue");
            assert_refused(&asked, 3, &["--users or --no-users"]);
            done(home, &new, "restore b --continue --no-users");
        } else {
            done(home, &new, "restore b --continue");
        }
        let listed = json(home, &new, "user list");
        assert_eq!(listed.len(), users);
        assert!(listed.iter().all(|user| user["limit"]["calls_per_second"] == 1500));
    }
}

#[test]
fn a_continued_restore_drops_later_commits_only_if_that_was_chosen() {
    let scratch = scratch();
    let home = scratch.path();
    let old = Server::start(&scratch.path().join("old"), &[]);
    done(home, &old, "txn put order open");
    done(home, &old, &format!("txn put wide {}", "x".repeat(100_000)));
    let backup = create(home, &old, "b");
    let config = home.join("small.toml");
    fs::write(&config, "[limits]\nvalue_max = '64K'\n").unwrap();
    let named = format!("restore b --backup {backup}");
    for (name, line) in [("x", "restore b"), ("y", "restore b"), ("z", &named)] {
        let new = Server::start(&home.join(name), &["--config", config.to_str().unwrap()]);
        assert_refused(&attempt(home, &new, line), 3, &["value_max"]);
    }
    done(home, &old, "txn put order paid");
    follow(home, &old);
    for (name, line, order) in [
        ("x", "restore b --until latest", "paid\n"),
        ("y", &named, "open\n"),
        ("z", "restore b", "open\n"),
    ] {
        let new = Server::start(&home.join(name), &[]);
        if name != "z" {
            let said = ["later commits", "keep --continue", "--until latest"];
            assert_refused(&attempt(home, &new, "restore b --continue"), 3, &said);
        }
        let restored = json(home, &new, &format!("{line} --continue"));
        assert_eq!(restored[0]["left_out"][0] == "later_commits", name != "x");
        assert_eq!(done(home, &new, "txn get order"), order);
        assert_eq!(unfinished(home, &new), json!([]));
    }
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
    done(home, &server, "restore b");
    assert_eq!(lists(), before);
}

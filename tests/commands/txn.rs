//! `pinion txn` and `pinion cluster tso` as a user has them.

mod wrong_clock;

use super::cluster::{cluster, three};
use super::process::{Server, assert_refused, run, scratch, text};
use std::process::Output;

impl Server {
    /// `pinion txn` with these arguments.
    pub(super) fn txn(&self, arguments: &[&str]) -> Output {
        run(&[&["txn", "--connect", &self.address], arguments].concat())
    }

    /// What `pinion txn` prints; it must succeed.
    #[track_caller]
    fn told(&self, arguments: &[&str]) -> String {
        let output = self.txn(arguments);
        assert!(output.status.success(), "{arguments:?}: {}", text(&output.stderr));
        text(&output.stdout).trim_end().to_owned()
    }
}

#[test]
fn a_key_has_its_past_and_is_no_raw_key() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    server.told(&["put", "k", "old"]);
    let then = server.told(&["timestamp"]);
    server.told(&["put", "k", "new"]);
    server.told(&["put", "l", "other"]);
    assert_eq!(server.told(&["get", "k"]), "new");
    assert_eq!(server.told(&["get", "k", "--at", &then]), "old");
    assert_eq!(server.told(&["scan", "--start", "k"]), "k\tnew\nl\tother");
    assert_eq!(server.told(&["scan", "--start", "k", "--keys-only"]), "k\nl");
    assert_eq!(server.told(&["scan", "--at", &then]), "k\told");
    assert_refused(&server.raw(&["get", "k"]), 1, &["no such key: k"]);
    server.told(&["delete", "k"]);
    assert_refused(&server.txn(&["get", "k"]), 1, &["no such key: k"]);
    let history = server.told(&["history", "k"]);
    let versions: Vec<_> = history.lines().map(|line| line.split_once('\t').unwrap().1).collect();
    assert_eq!(versions, ["deleted", "put\tnew", "put\told"]);
    let cut = server.txn(&["history", "k", "--limit", "2"]);
    assert_eq!(text(&cut.stdout).lines().count(), 2);
    assert!(text(&cut.stderr).contains("more than 2 versions"));
    assert_eq!(server.told(&["locks"]), "");
}

#[test]
fn a_transaction_that_never_began_to_commit_is_rolled_back_and_leaves_nothing_to_resolve() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    server.told(&["put", "k", "kept"]);
    let start_ts = server.told(&["timestamp"]);
    let outcome = server.txn(&["outcome", &start_ts, "k"]);
    assert_eq!(text(&outcome.stdout), "rolled back\n", "{}", text(&outcome.stderr));
    assert_eq!(server.told(&["resolve"]), "");
    assert_eq!(server.told(&["get", "k"]), "kept");
}

#[test]
fn who_holds_a_state_again_keeps_the_same() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    let hold = || {
        let shown = server.told(&["safe-point", "--hold", "backup", "--for", "1h"]);
        let line = shown.lines().find(|line| line.starts_with("backup holds ")).unwrap();
        line.split(',').next().unwrap().to_owned()
    };
    assert_eq!(hold(), hold());
}

#[test]
fn a_large_transaction_leaves_no_locks_and_is_scanned_page_by_page() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    let lines: Vec<_> = (0..5000).map(|key| format!("put\t{key:04}\tv\n")).collect();
    let file = home.path().join("lines");
    std::fs::write(&file, lines.concat()).unwrap();
    server.told(&["run", file.to_str().unwrap()]);
    assert_eq!(server.told(&["locks"]), "");
    let count = |limit: &str| server.told(&["scan", "--limit", limit]).lines().count();
    assert_eq!((count("1000000"), count("4097"), count("7")), (5000, 4097, 7));
    let warning = |limit: &str| text(&server.txn(&["scan", "--limit", limit]).stderr);
    assert!(warning("4096").contains("more than 4096 pairs"));
    assert_eq!(warning("5000"), "");

    assert!(cluster(&server, "split --txn 0105").status.success());
    let backwards = server.told(&["scan", "--reverse", "--limit", "5000"]);
    assert!(backwards.lines().eq((0..5000).rev().map(|key| format!("{key:04}\tv"))));
    let cut = server.txn(&["scan", "--reverse", "--end", "0106", "--limit", "2"]);
    assert_eq!(text(&cut.stdout), "0105\tv\n0104\tv\n");
    assert!(text(&cut.stderr).contains("more than 2 pairs"));
}

#[test]
fn the_lines_of_a_file_are_one_transaction() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    let file = home.path().join("lines");
    let run_lines = |lines: &str| {
        std::fs::write(&file, lines).unwrap();
        server.txn(&["run", file.to_str().unwrap()])
    };
    assert!(run_lines("absent\ta\nput\ta\t1\nput\tb\t2\n").status.success());
    let failed = run_lines("put\ta\t5\nequals\tb\t3\n");
    assert_refused(&failed, 1, &["b"]);
    assert_eq!(server.told(&["scan"]), "a\t1\nb\t2");
    let wrong = run_lines("put\ta\t5\nincrease\tb\n");
    assert_refused(&wrong, 2, &["line 2", "put KEY VALUE"]);
    assert_refused(&server.txn(&["run", "/no/such/file"]), 2, &["/no/such/file"]);
    assert_eq!(server.told(&["scan"]), "a\t1\nb\t2");
    server.told(&["cas", "--expect", "1", "a", "6"]);
    assert_refused(&server.txn(&["cas", "--absent", "a", "7"]), 1, &["a"]);
    assert_eq!(server.told(&["get", "a"]), "6");
    assert!(run_lines("add\ta\t-2\nmax\tb\t7\nappend\tb\t0\nmin\tc\t3\n").status.success());
    assert_refused(&run_lines("add\ta\t1\nadd\tb\t1,5\n"), 2, &["line 2", "whole number"]);
    assert_eq!(server.told(&["scan"]), "a\t4\nb\t70\nc\t3");
}

#[test]
fn what_makes_no_sense_is_refused_and_changes_nothing() {
    let home = scratch();
    let settings = home.path().join("settings.toml");
    std::fs::write(&settings, "[limits]\nvalue_max = \"80K\"\n").unwrap();
    let server =
        Server::start(&home.path().join("store"), &["--config", settings.to_str().unwrap()]);
    assert_refused(&server.txn(&["put", "", "v"]), 3, &["the key is empty"]);
    let large = "v".repeat((80 << 10) + 1);
    assert_refused(&server.txn(&["put", "k", &large]), 3, &["81921", "81920"]);
    let tomorrow = (1_u64 << 62).to_string();
    assert_refused(&server.txn(&["get", "k", "--at", &tomorrow]), 3, &["in the future"]);
    assert_refused(&server.txn(&["get", "k", "--at", "5", "--age", "1s"]), 2, &["--at", "--age"]);
    assert_refused(&server.txn(&["safe-point", "--hold", "me"]), 2, &["--for"]);
    assert_eq!(server.told(&["scan"]), "");
    server.told(&["safe-point", "--hold", "me", "--for", "1h"]);
    let renewed = server.txn(&["safe-point", "--hold", "me", "--for", "1h", "--at", &tomorrow]);
    assert_refused(&renewed, 3, &["in the future"]);
    assert!(text(&server.txn(&["safe-point", "--release", "em"]).stderr).contains("no barrier"));
    assert_refused(&server.txn(&["history", "k", "--limit", "0"]), 2, &["--limit"]);
    assert!(server.told(&["safe-point"]).contains("me holds"));
    assert!(!server.told(&["safe-point", "--release", "me"]).contains("me holds"));
}

#[test]
fn the_timestamp_oracle_says_how_it_stands() {
    let home = scratch();
    let stores = three(home.path());
    stores[1].told(&["put", "k", "v"]);
    let output = cluster(&stores[2], "tso --output json");
    let oracle: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(oracle["store"].as_u64().is_some_and(|store| (1..=3).contains(&store)), "{oracle}");
    assert!(oracle["bound_ms"].as_u64() > oracle["now_ms"].as_u64(), "{oracle}");
    let clocks = oracle["clocks"].as_array().unwrap();
    assert!(!clocks.is_empty(), "{oracle}");
    // They are the same machine's.
    assert!(
        clocks.iter().all(|clock| clock["ahead_ms"].as_i64().unwrap().abs() < 1000),
        "{oracle}"
    );
    let shown = text(&cluster(&stores[0], "tso").stdout);
    assert!(shown.contains("timestamps a second"), "{shown}");
}

#[test]
fn the_store_computes_values_and_deletes_ranges() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    for change in
        [["add", "k1", "-3"], ["max", "k1", "5"], ["append", "k1", "0"], ["min", "k2", "-1"]]
    {
        server.told(&change);
    }
    assert_refused(&server.txn(&["add", "k1", "-51", "--min", "0"]), 1, &["has 50"]);
    assert_refused(&server.txn(&["add", "k1", "1", "--min", "1", "--max", "-1"]), 2, &["--min"]);
    assert_eq!(server.told(&["scan", "--replica", "--age-max", "1s"]), "k1\t50\nk2\t-1");
    server.told(&["put", "l", "text"]);
    assert!(text(&server.txn(&["add", "l", "1"]).stderr).contains("not a decimal number"));
    assert_refused(&server.txn(&["delete-range", "--prefix", ""]), 2, &["--prefix is empty"]);
    assert_eq!(server.told(&["delete-range", "--prefix", "k"]), "2");
    assert_eq!(server.told(&["scan"]), "l\ttext");

    let script = home.path().join("script");
    let lines = "begin --serializable\nlock l\nappend l s\nget l\nrollback\n";
    std::fs::write(&script, lines).unwrap();
    let shell = run(&["shell", "--connect", &server.address, script.to_str().unwrap()]);
    assert_eq!(text(&shell.stdout), "text\ntexts\n");
}

//! `pinion shell` with a script.

mod terminal;

use super::process::{PINION, Server, assert_refused, run, scratch, text};
use std::io::Write as _;
use std::process::{Command, Output, Stdio};

/// Runs the shell with a script on its standard input.
fn piped(server: &Server, options: &[&str], script: impl AsRef<[u8]>) -> Output {
    let mut child = Command::new(PINION)
        .args(["shell", "--connect", &server.address])
        .args(options)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(script.as_ref()).unwrap();
    child.wait_with_output().unwrap()
}

/// The lines that a script prints, without those of commits. It must succeed.
#[track_caller]
fn printed(server: &Server, script: &str) -> Vec<String> {
    let output = piped(server, &[], script);
    assert!(output.status.success(), "{}", text(&output.stderr));
    let shown = text(&output.stdout);
    shown.lines().filter(|line| !line.starts_with("committed at ")).map(str::to_owned).collect()
}

#[test]
fn a_script_runs_transactions_and_raw_calls() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    let script = r#"
        # Each of these is a transaction.
        put a 1
        put "b c" -2
        BEGIN
        delete a
        put d \x1b[2J\\
        scan
        rollback
        get a
        get nothing
        begin
        cas a 3 --expect 1
        commit
        raw put a raw --cf lock
        raw get a --cf lock
        scan --reverse
    "#;
    let expected = ["b c\t-2", "d\t\\x1b[2J\\\\", "1", "raw", "b c\t-2", "a\t3"];
    assert_eq!(printed(&server, script), expected);
    assert_eq!(text(&piped(&server, &["--hex"], "get 61").stdout), "33\n");
    let json = piped(&server, &["--output", "json"], "begin\nput a 4\nget a\ncommit");
    let objects = serde_json::Deserializer::from_slice(&json.stdout).into_iter();
    let objects: Vec<serde_json::Value> = objects.map(Result::unwrap).collect();
    assert!(objects[0]["value"] == "4" && objects[1]["committed"].is_u64(), "{objects:?}");

    let file = home.path().join("script");
    std::fs::write(&file, "\u{feff}put a 5\r\nget a\r\n").unwrap();
    let output = run(&["shell", "--connect", &server.address, file.to_str().unwrap()]);
    assert_eq!(text(&output.stdout), "5\n");
}

#[test]
fn a_script_with_a_mistake_changes_nothing() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    for (rest, said) in [
        ("gett a", "did you mean `get`"),
        ("put a two words", "needs quotes"),
        ("put a", "<VALUE>"),
        ("put a \\q", "\\q"),
        ("commit", "no transaction is open"),
        ("begin\nput b 1", "no `commit`"),
    ] {
        let output = piped(&server, &[], format!("put a 1\n{rest}\n"));
        assert_refused(&output, 2, &["line 2", said, "nothing was run"]);
    }
    let raw = piped(&server, &[], "begin\nraw put a 1\ncommit");
    assert_refused(&raw, 2, &["line 2", "a raw write cannot be part of a transaction"]);
    assert_refused(&run(&["shell", "no-such-script"]), 2, &["no-such-script"]);
    assert_eq!(printed(&server, "scan\nraw scan"), [""; 0]);
}

#[test]
fn a_script_stops_at_its_first_failure_and_rolls_back() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    let script = "put a 1\nbegin\nput b 1\ncas a 2 --absent\ncommit\nput c 1";
    assert_refused(&piped(&server, &[], script), 1, &["line 4"]);
    assert_refused(&piped(&server, &[], "raw cas a 1 --expect 0\nput c 1"), 1, &["line 1"]);
    assert_eq!(printed(&server, "scan\nlocks"), ["a\t1"]);
}

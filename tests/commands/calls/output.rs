//! The output of `raw` and `txn` in pipes, in JSON and on terminals.

use crate::cluster::cluster;
use crate::process::{PINION, Server, assert_refused, scratch, text};
use serde_json::Value;
use std::fs::File;
use std::io::Read as _;
use std::os::fd::FromRawFd as _;
use std::process::Command;
use std::ptr::{null, null_mut};

fn command(address: &str, line: &str) -> Command {
    let mut command = Command::new(PINION);
    command.args(line.split(' ')).env("PINION_CONNECT", address).env("TERM", "xterm");
    command
}

/// Runs a command with its output on a terminal, and returns that output.
fn on_terminal(server: &Server, line: &str) -> String {
    let (mut ours, mut theirs) = (0, 0);
    // SAFETY: the optional arguments may be null, and nothing else owns the two new descriptors.
    let [mut ours, theirs] = unsafe {
        assert_eq!(libc::openpty(&raw mut ours, &raw mut theirs, null_mut(), null(), null()), 0);
        // The copies are closed on exec, so the servers of other tests do not keep them open.
        [ours, theirs].map(|descriptor| File::from_raw_fd(descriptor).try_clone().unwrap())
    };
    let mut child = command(&server.address, line)
        .stdout(theirs.try_clone().unwrap())
        .stderr(theirs)
        .spawn()
        .unwrap();
    let mut shown = Vec::new();
    assert_eq!(ours.read_to_end(&mut shown).unwrap_err().raw_os_error(), Some(libc::EIO));
    assert!(child.wait().unwrap().success(), "{}", text(&shown));
    text(&shown).replace("\r\n", "\n")
}

#[test]
fn a_terminal_gets_letters_and_no_control_characters() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    let file = home.path().join("file");
    std::fs::write(&file, "ü\t東\\x1b\\\\\n").unwrap();
    let load = format!("raw batch-put --per-region --escapes {}", file.display());
    assert!(on_terminal(&server, &load).contains("/1 pairs"));
    assert_eq!(command(&server.address, &load).output().unwrap().stderr, b"");
    assert_eq!(on_terminal(&server, "raw scan"), "ü\t東\\x1b\\\\\n");
    assert_eq!(on_terminal(&server, "raw get ü"), "東\\x1b\\\\\n");
    assert_eq!(on_terminal(&server, "raw get ü --exact"), "東\x1b\\");
    assert_eq!(text(&server.raw(&["get", "ü"]).stdout), "東\x1b\\\n");
    assert!(on_terminal(&server, "raw scan --output JSON").is_ascii());
    assert!(on_terminal(&server, "cluster split ü").contains("raw:ü"));
    let held = on_terminal(&server, "txn safe-point --hold ü\x1b[2J --for 1h");
    assert!(held.contains("ü\\x1b[2J holds"), "{held}");
}

#[test]
fn a_prefix_selects_its_keys_and_a_cut_scan_says_so() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    assert!(cluster(&server, "split b z").status.success());
    for call in [Server::raw, Server::txn] {
        let hex = |line: &str| call(&server, &line.split(' ').chain(["--hex"]).collect::<Vec<_>>());
        for key in ["61", "61ff", "61ffff", "62", "ff00"] {
            assert!(hex(&format!("put {key} 0d0a")).status.success());
        }
        for (options, keys, is_cut) in [
            ("--prefix 61ff", "61ff 61ffff ", false),
            ("--prefix ff", "ff00 ", false),
            ("--prefix 61 --start 6100 --end 61ff01", "61ff ", false),
            ("--limit 3", "61 61ff 61ffff ", true),
            ("--start 62 --end ff --limit 1", "62 ", false),
        ] {
            let scan = hex(&format!("scan {options}"));
            assert_eq!(text(&scan.stdout).replace("\t0d0a\n", " "), keys);
            assert_eq!(text(&scan.stderr).contains("--limit"), is_cut, "{options}");
        }
        assert_eq!(hex("get 61 --exact").stdout, b"\r\n");
    }
    assert_refused(&server.raw(&["delete-range", "--prefix", ""]), 2, &["--prefix is empty"]);
    assert!(server.raw(&["delete-range", "--prefix", "a"]).status.success());
    assert_eq!(text(&server.raw(&["scan", "--keys-only"]).stdout), "b\n\\xff\\x00\n");
}

#[test]
fn json_has_timestamps_as_strings_too() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    assert!(server.txn(&["put", "k", "-5"]).status.success());
    assert_refused(&server.txn(&["safe-point", "--for", "1h"]), 2, &["--hold"]);
    for (line, field) in [
        ("timestamp", "/timestamp"),
        ("history k", "/commit_ts"),
        ("safe-point", "/transactions"),
        ("safe-point", "/snapshots"),
        ("safe-point --hold h --for 1h", "/held/0/timestamp"),
    ] {
        let output = command(&server.address, &format!("txn {line} --output json")).output();
        let json: Value = serde_json::from_slice(&output.unwrap().stdout).unwrap();
        let number = json.pointer(field).unwrap().to_string();
        assert_eq!(json.pointer(&format!("{field}_string")), Some(&number.into()));
    }
}

#[test]
fn output_that_cannot_be_written_is_an_error() {
    let home = scratch();
    let directory = home.path().join("store");
    let server = Server::start(&directory, &[]);
    assert!(server.raw(&["put", "k", "v"]).status.success());
    let address = server.address.clone();
    let fails = |line: &str| {
        let output = command(&address, line).stdout(File::create("/dev/full").unwrap()).output();
        assert_refused(&output.unwrap(), 3, &["cannot write to standard output"]);
    };
    for line in
        ["raw get k --exact", "raw scan", "cluster regions", "config print", "completions bash"]
    {
        fails(line);
    }
    drop(server);
    fails(&format!("inspect {}", directory.display()));
    fails(&format!("inspect {} key k", directory.display()));
}

#[test]
fn too_old_names_the_retention_and_the_hold() {
    let home = scratch();
    let config = home.path().join("config.toml");
    std::fs::write(&config, "[txn]\nretention_seconds = 10\n").unwrap();
    let server = Server::start(&home.path().join("store"), &["--config", config.to_str().unwrap()]);
    assert!(server.txn(&["put", "k", "v"]).status.success());
    // The key is merely not found until the safe point moves for the first time.
    let refusal = (0..600).find_map(|_| {
        std::thread::sleep(std::time::Duration::from_millis(200));
        Some(server.txn(&["get", "k", "--at", "5"])).filter(|read| read.status.code() != Some(1))
    });
    assert_refused(&refusal.unwrap(), 3, &["too old", "txn.retention_seconds", "--hold"]);
    let mut watch = command(&server.address, "watch --txn --after 5 --limit 1 --position-file");
    let lost = watch.arg(home.path().join("position")).output().unwrap();
    assert_refused(&lost, 4, &["position first"]);
    let script = home.path().join("script");
    std::fs::write(&script, "begin\nget k --at 5\ncommit\n").unwrap();
    let shell = command(&server.address, "shell").arg(script).output().unwrap();
    assert_refused(&shell, 3, &["too old", "--hold"]);
}

#[test]
fn without_a_limit_a_pipe_gets_all_rows_and_a_terminal_gets_100() {
    // More than a page.
    const KEYS: usize = 5000;
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    let write = |name: &str, lines: Vec<String>| {
        let path = home.path().join(name);
        std::fs::write(&path, lines.concat()).unwrap();
        path.display().to_string()
    };
    let rows = |line: &str| {
        let output = command(&server.address, line).output().unwrap();
        assert!(output.status.success(), "{line}: {}", text(&output.stderr));
        assert!(!text(&output.stderr).contains("--limit"), "{line}");
        text(&output.stdout).lines().count()
    };
    let lines = |word| (0..KEYS).map(|key| format!("{word}{key:04}\tv\n")).collect();
    rows(&format!("raw batch-put {}", write("pairs", lines(""))));
    rows(&format!("txn run {}", write("puts", lines("put\t"))));
    rows(&format!("shell {}", write("versions", vec!["put 0000 again\n".to_owned(); 101])));
    for line in ["raw scan", "raw scan --reverse", "txn scan", "txn scan --output json"] {
        assert_eq!(rows(line), KEYS, "{line}");
        assert_eq!(rows(&format!("{line} --limit 5000")), KEYS, "{line}");
    }
    assert_eq!(rows("txn history 0000"), 102);
    let script = write("scans", vec!["raw scan\nscan\nbegin\nscan\nrollback\n".to_owned()]);
    assert_eq!(rows(&format!("shell {script}")), 3 * KEYS);
    for line in ["raw scan", "txn scan", "txn history 0000"] {
        let shown = on_terminal(&server, line);
        assert_eq!(shown.lines().count(), 101, "{line}");
        assert!(shown.lines().last().unwrap().contains("more than 100"), "{shown}");
    }
}

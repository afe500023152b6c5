//! The files of `raw batch-put` and `txn run`.

use crate::cluster::cluster;
use crate::process::{Server, assert_refused, run, scratch, text};
use std::fmt::Write as _;

/// A text as several programs save it.
fn saved(text: &str) -> [Vec<u8>; 4] {
    let crlf = text.replace('\n', "\r\n");
    let wide = format!("\u{feff}{crlf}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    [crlf.into(), text.replace('\n', "\r").into(), format!("\u{feff}{text}").into(), wide]
}

fn dump(pairs: usize, value: &str) -> String {
    (0..pairs).fold(String::new(), |mut dump, key| {
        writeln!(dump, "{key:05}\t{value}").unwrap();
        dump
    })
}

fn all(server: &Server) -> String {
    text(&server.raw(&["scan", "--limit", "100000"]).stdout)
}

#[test]
fn a_file_means_the_same_however_it_was_saved() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    let file = home.path().join("file");
    let write =
        |bytes: &[u8]| std::fs::write(&file, bytes).map(|()| file.to_str().unwrap()).unwrap();
    for bytes in saved("a\t1\n\t\nü\t2\\x0d\n") {
        assert!(server.raw(&["batch-put", "--escapes", write(&bytes)]).status.success());
        assert_eq!(all(&server), "a\t1\n\\xc3\\xbc\t2\\x0d\n");
    }
    assert!(server.txn(&["run", write(b"Absent\tk\t\nPUT\tk\told\n")]).status.success());
    for bytes in saved("# claim\tit\n \t\nabsent\tk\nput\tk\tnew\n") {
        assert_refused(&server.txn(&["run", write(&bytes)]), 1, &["\"k\""]);
    }
    for (condition, advice) in [("absent\tk ", "\\x20"), ("absent\t\"k\"", "--quotes")] {
        let steps = format!("{condition}\nput\tk\tnew\nput\tl\t\\x00\n");
        assert_refused(&server.txn(&["run", write(steps.as_bytes())]), 2, &["line 1", advice]);
    }
    assert_eq!(text(&server.txn(&["scan"]).stdout), "k\told\n");
    for bytes in saved("# Größe\nmemory = '1.5Gi'\n") {
        let printed = run(&["config", "print", "--config", write(&bytes)]);
        assert!(text(&printed.stdout).contains("memory = \"1536M\""));
    }
}

#[test]
fn a_long_dump_loads_per_region_and_a_failure_says_how_far_it_came() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    assert!(cluster(&server, "split 00002").status.success());
    let good = dump(20_000, "v");
    for pairs in [&good, &dump(3, "v")] {
        let whole = server.raw_with_input(&["batch-put", "-"], pairs.as_bytes());
        assert_refused(&whole, 3, &["nothing was written", "--per-region"]);
    }
    let (file, bad) = (home.path().join("file"), format!("{good}oops\n"));
    let load = ["batch-put", "--per-region", file.to_str().unwrap()];
    std::fs::write(&file, &bad).unwrap();
    assert_refused(&server.raw(&load), 2, &["line 20001"]);
    assert_eq!(all(&server), "");
    let piped = server.raw_with_input(&["batch-put", "--per-region", "-"], bad.as_bytes());
    assert_refused(&piped, 2, &["line 20001", "16384 pairs", "--skip-lines 16384"]);
    assert_eq!(all(&server), dump(16_384, "v"));
    std::fs::write(&file, &good).unwrap();
    assert!(server.raw(&[&load[..], &["--skip-lines", "16384"]].concat()).status.success());
    assert_eq!(all(&server), good);
    std::fs::write(&file, format!("{good}{}\tv\n", "k".repeat(5000))).unwrap();
    assert_refused(&server.raw(&load), 3, &["line 20001", "5000", "--skip-lines 16384"]);
}

#[test]
fn batches_are_bounded_in_bytes() {
    let home = scratch();
    let config = home.path().join("config.toml");
    std::fs::write(&config, "[limits]\nvalue_max = '64K'\nmessage_max = '128K'\n").unwrap();
    let server = Server::start(&home.path().join("store"), &["--config", config.to_str().unwrap()]);
    let pairs = dump(10, &"v".repeat(40_000));
    let load = |more: &[&str]| {
        server.raw_with_input(&[&["batch-put", "-"], more].concat(), pairs.as_bytes())
    };
    assert!(text(&load(&[]).stderr).contains("--per-region"));
    assert!(text(&load(&["--per-region"]).stderr).contains("--batch-size"));
    assert!(load(&["--per-region", "--batch-size", "100K"]).status.success());
    assert_eq!(all(&server), pairs);
}

#[test]
fn an_empty_dump_and_kept_quotes_load_with_a_warning() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    let load = |dump: &[u8]| server.raw_with_input(&["batch-put", "--per-region", "-"], dump);
    assert_refused(&load(b""), 0, &["has no pairs"]);
    assert_refused(&load(b"a\t1\nb\t\"two\"\n"), 0, &["line 2", "--quotes"]);
    assert_eq!(server.raw(&["get", "b"]).stdout, b"\"two\"\n");
}

#[test]
fn numbers_of_computed_changes_are_decimal_with_hex_too() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    let file = home.path().join("file");
    std::fs::write(&file, "add\t61\t3130\nmax\t62\t-5\nappend\t63\t3130\n").unwrap();
    assert_refused(&server.txn(&["run", "--hex", file.to_str().unwrap()]), 0, &[]);
    assert_eq!(text(&server.txn(&["scan"]).stdout), "a\t3130\nb\t-5\nc\t10\n");
}

//! How an import cuts its batches.

use super::rows;
use crate::backup::{done, json};
use crate::process::{Server, scratch};
use std::fs;

#[test]
fn an_import_halves_batches_that_are_too_large_for_a_message_or_for_the_log() {
    let scratch = scratch();
    let (home, pairs) = (scratch.path(), rows(600, &"v".repeat(2500)));
    fs::write(home.join("in.tsv"), format!("00599\tfirst\n{pairs}")).unwrap();
    for (name, setting) in
        [("message", "message_max = '512K'"), ("log", "[log]\nsegment_size = '1M'")]
    {
        let config = home.join("small.toml");
        fs::write(&config, format!("[limits]\nvalue_max = '64K'\n{setting}\n")).unwrap();
        let server = Server::start(&home.join(name), &["--config", config.to_str().unwrap()]);
        let sizes = [("raw", "4M"), ("txn", "4M --per-region"), ("txn", "1400K"), ("txn", "4M")];
        for (kind, size) in sizes {
            let said = json(home, &server, &format!("import {kind} in.tsv --batch-size {size}"));
            assert_eq!(said[0]["imported"], 601);
            assert_eq!(done(home, &server, &format!("{kind} scan --limit 1000")), pairs);
        }
        let commit =
            |key| json(home, &server, &format!("txn history {key}"))[0]["commit_ts"].take();
        assert_eq!(commit("00000").as_u64().unwrap(), commit("00599"), "one batch is atomic");
    }
}

#[test]
fn an_import_of_ascending_keys_logs_each_value_once() {
    assert_logs_each_value_once(&rows(2000, "planted-value"), "");
}

#[test]
fn an_import_per_region_logs_each_value_of_a_shuffled_file_once() {
    let sorted = rows(2000, "planted-value");
    let lines: Vec<_> = sorted.split_inclusive('\n').collect();
    let shuffled: String = (0..2000).map(|number| lines[number * 777 % 2000]).collect();
    assert_logs_each_value_once(&shuffled, " --per-region");
}

#[test]
fn an_import_per_region_keeps_the_order_of_a_keys_lines() {
    let scratch = scratch();
    let home = scratch.path();
    let server = Server::start(&home.join("store"), &[]);
    done(home, &server, "cluster split --txn m");
    let lines = |value| format!("z\t{value}\na\t{value}\n");
    fs::write(home.join("in.tsv"), (0..5000).map(lines).collect::<String>()).unwrap();
    let said = json(home, &server, "import txn in.tsv --per-region --existing keep");
    assert_eq!((&said[0]["imported"], &said[0]["skipped"]), (&2.into(), &9998.into()));
    assert_eq!(done(home, &server, "txn scan"), "a\t0\nz\t0\n");
    done(home, &server, "import txn in.tsv --per-region");
    assert_eq!(done(home, &server, "txn scan"), "a\t4999\nz\t4999\n");
}

fn assert_logs_each_value_once(file: &str, flags: &str) {
    let scratch = scratch();
    let home = scratch.path();
    let config = home.join("small.toml");
    fs::write(&config, "[limits]\nvalue_max = '64K'\n[log]\nsegment_size = '2M'\n").unwrap();
    let server = Server::start(&home.join("store"), &["--config", config.to_str().unwrap()]);
    done(home, &server, "cluster split --txn 00500 01500");
    fs::write(home.join("in.tsv"), file).unwrap();
    done(home, &server, &format!("import txn in.tsv --batch-size 80K{flags}"));
    let (mut paths, mut copies) = (vec![home.join("store")], 0);
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
        } else if !path.ends_with("RESERVE") {
            let bytes = fs::read(path).unwrap_or_default();
            copies += String::from_utf8_lossy(&bytes).matches("planted-value").count();
        }
    }
    assert_eq!(copies, 2000);
}

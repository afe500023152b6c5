//! A single store stops the regions that damage has hit, until an administrator lets them go on.

use super::super::cluster::cluster;
use super::super::process::{Server, scratch, text};
use super::super::shortages::{put_large, small_segments};
use super::{damage, value, verify};
use pinion_engine::log::{GroupSummary, ReadBody};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

const BLOCK: usize = 4096;

fn put(store: &Server, key: &str, number: usize) {
    let put = store.raw(&["put", key, &value(number)]);
    assert!(put.status.success(), "{key}: {}", text(&put.stderr));
}

#[track_caller]
fn demand_value(store: &Server, key: &str, number: usize) {
    let got = store.raw(&["get", key]);
    assert_eq!(text(&got.stdout).trim(), value(number), "{key}: {}", text(&got.stderr));
}

#[track_caller]
fn demand_stopped(store: &Server, key: &str) {
    for call in [&["get", key][..], &["put", key, "new"], &["scan", "--prefix", key]] {
        let refused = store.raw(call);
        let said = text(&refused.stderr);
        assert!(!refused.status.success() && said.contains("cluster recover"), "{call:?}: {said}");
    }
    assert!(!cluster(store, "status").status.success());
}

/// Lets the stopped regions go on. Returns what the command has printed.
fn recover(store: &Server) -> String {
    let done = cluster(store, "recover --damaged --yes --timeout 60s");
    assert!(done.status.success(), "{}", text(&done.stderr));
    text(&done.stdout)
}

/// A store with a region for the keys before `k`, and one for the others.
fn two_regions(directory: &Path, arguments: &[&str]) -> Server {
    let store = Server::start(directory, arguments);
    assert!(cluster(&store, "split k").status.success());
    store
}

fn log_files(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory.join("cores/0/log")).unwrap();
    entries.map(|entry| entry.unwrap().path()).collect()
}

/// Zeroes the log from the block that has a value, up to the block that has another one, or else
/// that block alone. Returns the name of the gap's note.
fn zero_groups(directory: &Path, first: usize, end: Option<usize>) -> String {
    for path in log_files(directory) {
        let mut bytes = std::fs::read(&path).unwrap();
        let block_of = |number| {
            let value = value(number).into_bytes();
            let has_it = |block: &[u8]| block.windows(value.len()).any(|there| there == value);
            bytes.chunks(BLOCK).take(200).position(has_it).map(|block| block * BLOCK)
        };
        let Some(start) = block_of(first) else { continue };
        let end = end.map_or(start + BLOCK, |end| block_of(end).unwrap());
        let group = |at: usize| u64::from_le_bytes(bytes[at + 24..at + 32].try_into().unwrap());
        let name = format!("{}-{}", group(start), group(end));
        bytes[start..end].fill(0);
        std::fs::write(path, bytes).unwrap();
        return name;
    }
    panic!("the log does not have the value");
}

#[test]
fn a_damaged_entry_stops_its_region_alone_until_a_recovery() {
    let home = scratch();
    let (directory, settings) = (home.path().join("store"), small_segments(home.path()));
    let arguments = ["--config", &settings, "--memory", "128M"];
    let store = two_regions(&directory, &arguments);
    for (number, key) in ["a", "b", "c", "z"].into_iter().enumerate() {
        put(&store, key, number);
    }
    drop(store);
    damage(&directory, 1, &[5]);
    let store = Server::start(&directory, &arguments);
    demand_stopped(&store, "a");
    // The other region fills more segments than the log may have.
    for number in 0..20 {
        assert!(put_large(&store, number % 4).status.success());
    }
    drop(store);
    let store = Server::start(&directory, &arguments);
    demand_stopped(&store, "c");
    demand_value(&store, "z", 3);
    let said = recover(&store);
    assert!(said.contains("given up: the damaged or missing writes from"), "{said}");
    assert!(said.contains(" to k ") || said.contains(":k "), "{said}");
    drop(store);
    let store = Server::start(&directory, &arguments);
    assert_eq!(store.raw(&["get", "b"]).status.code(), Some(1), "it was lost");
    demand_value(&store, "a", 0);
    demand_value(&store, "c", 2);
}

#[test]
fn a_gap_stops_each_region_that_may_have_had_entries_in_it() {
    let home = scratch();
    let (directory, settings) = (home.path().join("store"), small_segments(home.path()));
    let arguments = ["--config", &settings, "--memory", "128M"];
    let store = two_regions(&directory, &arguments);
    assert!(store.txn(&["put", "account", "kept"]).status.success());
    // No record is left that tells of the second write of `a`.
    for (number, key) in ["a", "a", "y", "z"].into_iter().enumerate() {
        put(&store, key, number);
    }
    drop(store);
    zero_groups(&directory, 1, Some(2));
    let said = verify(&directory);
    assert!(said.contains("may have held its entries") && said.contains("starts=true"), "{said}");
    let store = Server::start(&directory, &arguments);
    demand_stopped(&store, "a");
    for number in 0..20 {
        assert!(put_large(&store, number % 4).status.success());
    }
    drop(store);
    let store = Server::start(&directory, &arguments);
    demand_stopped(&store, "a");
    demand_value(&store, "y", 2);
    // The system region was idle too.
    let refused = text(&store.txn(&["get", "account"]).stderr);
    assert!(refused.contains("region 1 has stopped"), "{refused}");
    assert!(recover(&store).contains("(region 1)"));
    assert_eq!(text(&store.txn(&["get", "account"]).stdout).trim(), "kept");
    drop(store);
    demand_value(&Server::start(&directory, &arguments), "a", 0);
}

#[test]
fn a_gap_that_an_earlier_release_has_passed_stops_nothing() {
    let home = scratch();
    let directory = home.path().join("store");
    let store = Server::start(&directory, &[]);
    for (number, key) in ["a", "b", "c", "d"].into_iter().enumerate() {
        put(&store, key, number);
    }
    drop(store);
    let gap = zero_groups(&directory, 1, None);
    std::fs::write(directory.join(format!("cores/0/log/{gap}.skipped")), []).unwrap();
    let store = Server::start(&directory, &[]);
    demand_value(&store, "a", 0);
    demand_value(&store, "c", 2);
    assert!(cluster(&store, "status --wait --timeout 60s").status.success());
}

#[test]
fn a_gap_that_held_a_flush_stops_its_region_and_keeps_its_tables() {
    let home = scratch();
    let (directory, settings) = (home.path().join("store"), home.path().join("settings.toml"));
    std::fs::write(&settings, "[tree]\nmemtable_size = \"1M\"\n").unwrap();
    let arguments = ["--config", settings.to_str().unwrap()];
    let store = two_regions(&directory, &arguments);
    for number in 0..8 {
        assert!(put_large(&store, number).status.success());
    }
    put(&store, "a", 0);
    put(&store, "b", 1);
    drop(store);
    let log = directory.join("cores/0/log");
    let path = log.clone();
    let inspect = async move { pinion_engine::log::inspect(&path).await.unwrap() };
    let is_flush = |group: &&GroupSummary| {
        let mut bodies = group.records.iter().flatten().map(|record| &record.body);
        bodies.any(|body| matches!(body, ReadBody::Edit(edit) if edit[0] == 1))
    };
    let segments = pinion_runtime::executor::block_on(inspect).unwrap();
    let segment = segments.iter().rfind(|it| it.header.is_some()).unwrap();
    // The first flush is that of the split, which the split's own record supersedes.
    let group = segment.groups.iter().filter(is_flush).nth(1).unwrap();
    let file = std::fs::File::options().write(true).open(log.join(&segment.name)).unwrap();
    file.write_all_at(&[0; 512], group.offset).unwrap();
    let tables = || {
        let regions = std::fs::read_dir(directory.join("regions")).unwrap();
        let files = regions.flat_map(|it| std::fs::read_dir(it.unwrap().path()).unwrap());
        files.filter(|it| it.as_ref().unwrap().path().extension() == Some("sst".as_ref())).count()
    };
    let before = tables();
    for _ in 0..2 {
        let store = Server::start(&directory, &arguments);
        demand_stopped(&store, "large0");
        demand_value(&store, "a", 0);
        assert_eq!(tables(), before);
    }
}

/// Flips the bits of the byte at each offset in the manifest of region 3. Returns its new content.
fn damage_manifest(directory: &Path, offsets: &[usize]) -> Vec<u8> {
    let path = directory.join("regions/3/MANIFEST");
    let mut bytes = std::fs::read(&path).unwrap();
    for at in offsets {
        bytes[*at] ^= 0xff;
    }
    std::fs::write(path, &bytes).unwrap();
    bytes
}

#[test]
fn a_damaged_manifest_stops_its_region_and_only_a_recovery_guesses() {
    let home = scratch();
    let (directory, settings) = (home.path().join("store"), small_segments(home.path()));
    let arguments = ["--config", &settings, "--memory", "128M"];
    let store = Server::start(&directory, &arguments);
    assert!(cluster(&store, "split m").status.success());
    put(&store, "a", 0);
    put(&store, "z", 1);
    // The store writes a manifest that it finds damaged anew. Then the log lets its copy go.
    let manifest = directory.join("regions/3/MANIFEST");
    std::fs::write(&manifest, []).unwrap();
    drop(store);
    let store = Server::start(&directory, &arguments);
    demand_value(&store, "a", 0);
    for number in 0..40 {
        assert!(put_large(&store, number % 4).status.success());
    }
    drop(store);
    let damaged = damage_manifest(&directory, &[25, 33]);
    let store = Server::start(&directory, &arguments);
    demand_stopped(&store, "a");
    demand_value(&store, "z", 1);
    let refused = text(&cluster(&store, "recover --damaged --yes --timeout 60s").stderr);
    assert!(refused.contains("MANIFEST") && refused.contains("pinion salvage"), "{refused}");
    drop(store);
    assert_eq!(std::fs::read(&manifest).unwrap(), damaged, "nothing has replaced the file");
    damage_manifest(&directory, &[25]);
    let store = Server::start(&directory, &arguments);
    demand_stopped(&store, "a");
    assert!(recover(&store).contains("(region 3)"));
    demand_value(&store, "a", 0);
    drop(store);
    demand_value(&Server::start(&directory, &arguments), "a", 0);
}

//! `pinion salvage`: its refusals, and what it says. [`seeded`] and [`holes`] have the damage.

mod combined;
mod holes;
mod seeded;
mod segments;
mod values;

use super::backup::done;
use super::cluster::cluster;
use super::process::{PINION, Server, assert_refused, run, scratch, server, text};
use super::shortages::until;
use pinion_client::{Client, ColumnFamily, Options};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::SystemTime;

/// Settings by which a few writes become tables, in which the values can be seen.
const SMALL: &str = "[log]\nsegment_size = '1M'\nreplay_max = '2M'\n[limits]\nvalue_max = '256K'\n\
                     [tree]\nmemtable_size = '64K'\ncompress = false\n";
/// The settings of a result.
const RESULT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/fixtures/config.toml");
/// This key protects nothing.
const KEY: &str = "AGE-SECRET-KEY-1FAZJCSERW7TLN9RLD4SCRSTU9U0TGCPVATL083J96L5CYEQ4QWTQ0JAQUW";

/// Starts the store `home/store`, and founds it first if it is new.
fn start_small(home: &Path, cores: &str) -> Server {
    let (settings, store) = (home.join("small.toml"), home.join("store"));
    fs::write(&settings, SMALL).unwrap();
    if !store.exists() {
        pinion_harness::server::found_with(PINION.as_ref(), &store, &settings).unwrap();
    }
    Server::start(&store, &["--config", settings.to_str().unwrap(), "--cores", cores])
}

pub(super) fn start_result(directory: &Path) -> Server {
    Server::start(directory, &["--config", RESULT])
}

/// Runs `pinion salvage` in `home`.
fn attempt(home: &Path, line: &str) -> Output {
    let mut command = Command::new(PINION);
    command.arg("salvage").args(line.split(' ')).env("PINION_CONFIG", RESULT);
    command.current_dir(home).output().unwrap()
}

/// The report of a salvage that must finish. Its status is 1 if it names anything.
#[track_caller]
pub(super) fn salvage(home: &Path, line: &str) -> Vec<Value> {
    let output = attempt(home, &format!("{line} --output json"));
    let report: Vec<Value> = text(&output.stdout).lines().map(|it| it.parse().unwrap()).collect();
    let has_loss = report.iter().any(|it| it["kind"] != "note" && it["kind"] != "salvaged");
    assert_eq!(output.status.code(), Some(has_loss.into()), "{line}: {}", text(&output.stderr));
    report
}

/// All that is below a directory: when it was changed, and the bytes of a file.
fn contents(directory: &Path) -> BTreeMap<PathBuf, (SystemTime, Option<Vec<u8>>)> {
    let mut all = BTreeMap::new();
    for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            all.extend(contents(&path));
        }
        all.insert(
            path.clone(),
            (path.metadata().unwrap().modified().unwrap(), fs::read(path).ok()),
        );
    }
    all
}

/// Copies a data directory, and keeps its links.
fn copy_store(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
    drop(fs::remove_file(to.join("RESERVE")));
}

/// Removes all but the tables.
pub(super) fn keep_only_tables(directory: &Path) {
    keep_only(directory, "sst");
}

pub(super) fn keep_only(directory: &Path, extension: &str) {
    for (path, (_, bytes)) in contents(directory) {
        if bytes.is_some() && path.extension().is_none_or(|end| end != extension) {
            fs::remove_file(path).unwrap();
        }
    }
}

/// The keys that a report names for a reason.
pub(super) fn named<'a>(report: &'a [Value], reason: &str) -> Vec<&'a str> {
    report.iter().filter(|it| it["reason"] == reason).filter_map(|it| it["key"].as_str()).collect()
}

#[test]
fn a_running_store_and_a_wrong_destination_are_refused() {
    let scratch = scratch();
    let home = scratch.path();
    let running = start_small(home, "1");
    assert_refused(&attempt(home, "store new"), 3, &["in use by another process"]);
    fs::remove_file(home.join("store/LOCK")).unwrap();
    assert_refused(&attempt(home, "store new"), 3, &["in use by another process"]);
    drop(running);
    std::os::unix::fs::symlink("store/regions", home.join("link")).unwrap();
    fs::create_dir_all(home.join("begun/unfinished-salvage")).unwrap();
    let before = contents(home);
    for inner in ["store", "store/new", "store/regions/3", "link/new"] {
        assert_refused(&attempt(home, &format!("store {inner}")), 2, &["is within"]);
    }
    assert_refused(&attempt(home, "store ."), 2, &["is not empty"]);
    assert_refused(&attempt(home, "store begun --backup"), 2, &["was interrupted"]);
    assert_refused(&attempt(home, "store not/mounted"), 3, &["cannot use the directory"]);
    assert_refused(&attempt(home, "store small.toml"), 3, &["cannot use the directory"]);
    assert_refused(&attempt(home, "begun new"), 3, &["not a data directory"]);
    assert_eq!(contents(home), before);
}

#[test]
fn a_salvage_that_fails_leaves_nothing() {
    let scratch = scratch();
    let home = scratch.path();
    let value = "v".repeat(2000);
    assert!(start_small(home, "1").raw(&["put", "large", &value]).status.success());
    fs::write(home.join("low.toml"), "[log]\nsegment_size = '1M'\n[limits]\nvalue_max = '1K'")
        .unwrap();
    assert_refused(&attempt(home, "store new --config low.toml"), 3, &["large", "--config"]);
    assert!(!home.join("new").exists());
}

#[test]
fn keys_that_a_region_has_deleted_from_a_shared_table_do_not_return_in_silence() {
    let scratch = scratch();
    let home = scratch.path();
    let (store, filler) = (start_small(home, "1"), "x".repeat(1000));
    let put = |keys: &[String]| {
        let lines: Vec<_> = keys.iter().map(|key| format!("{key}\t{key}={filler}\n")).collect();
        fs::write(home.join("pairs.tsv"), lines.concat()).unwrap();
        done(home, &store, "raw batch-put pairs.tsv");
    };
    put(&["a", "n-deleted", "z"].map(str::to_owned));
    assert!(cluster(&store, "split m").status.success());
    done(home, &store, "raw delete n-deleted");
    let right = super::cluster::region(&store, "z")["id"].to_string();
    let right = home.join("store/regions").join(right);
    let has_key = |path: &Path| text(&fs::read(path).unwrap_or_default()).contains("n-deleted");
    assert!(until(|| {
        put(&(0..70).map(|number| format!("p{number:02}")).collect::<Vec<_>>());
        !fs::read_dir(&right).unwrap().any(|file| has_key(&file.unwrap().path()))
    }));
    drop(store);

    let report = salvage(home, "store whole --backup");
    assert_eq!((report.len(), &report[0]["keys"]), (1, &72.into()), "{report:?}");

    // The left region alone loses its list of tables, if the log no longer has that.
    drop(fs::remove_file(home.join("store/regions/3/MANIFEST")));
    let report = salvage(home, "store left --backup");
    assert_eq!(report.last().unwrap()["keys"], 72, "{report:?}");

    keep_only_tables(&home.join("store"));
    let report = salvage(home, "store tables --backup");
    assert!(named(&report, "shared_table").contains(&"n-deleted"), "{report:?}");
    assert!(named(&report, "shared_table").iter().all(|key| !key.starts_with('p')), "{report:?}");

    // A start has set the tables of the right region aside.
    fs::create_dir(home.join("store/set-aside")).unwrap();
    fs::rename(&right, home.join("store/set-aside/region-7.1")).unwrap();
    let printed = text(&attempt(home, "store aside --backup").stdout);
    assert!(printed.contains("raw key `p00` (kept): a table that was set aside"), "{printed}");
    assert!(printed.contains("and 60 more") && printed.lines().count() < 30, "{printed}");
    let listed = fs::read_to_string(home.join("aside/salvage-report.jsonl")).unwrap();
    assert_eq!(listed.matches(r#""reason":"set_aside""#).count(), 70);
}

#[test]
fn a_secure_store_stays_secure_and_keeps_its_users() {
    let scratch = scratch();
    let home = scratch.path();
    let at = |name: &str| home.join(name).to_str().unwrap().to_owned();
    let succeed = |line: &[&str]| assert_refused(&run(line), 0, &[]);
    succeed(&[
        "init",
        "--secure",
        "--data-dir",
        &at("store"),
        "--certs",
        &at("old"),
        "--config",
        RESULT,
    ]);
    let store = start_small(home, "1");
    done(home, &store, "txn put key secret --certs old");
    done(home, &store, "user add alice --role monitor --certs old");
    drop(store);
    for name in ["PINION", "SECURE", "shut-out", "audit.log"] {
        drop(fs::remove_file(home.join("store").join(name)));
    }
    fs::remove_dir_all(home.join("store/certs")).unwrap();
    let printed = text(&attempt(home, "store new").stdout);
    assert!(printed.contains("the new one needs certificates"), "{printed}");
    let open = server(&home.join("new"), "127.0.0.1:0", &[]).output().unwrap();
    assert_refused(&open, 3, &["has had TLS"]);
    succeed(&["cert", "authority", &at("admin")]);
    succeed(&[
        "cert",
        "store",
        "1",
        "--with-authority",
        "--certs",
        &at("admin"),
        "--out",
        &at("new/certs"),
    ]);
    let store = start_result(&home.join("new"));
    assert_eq!(done(home, &store, "txn get key --certs admin"), "secret\n");
    assert!(done(home, &store, "user list --certs admin").contains("alice"));
}

#[test]
fn a_result_can_be_encrypted_or_made_to_need_certificates() {
    let scratch = scratch();
    let home = scratch.path();
    done(home, &start_small(home, "1"), "raw put key planted");
    fs::write(home.join("key"), KEY).unwrap();
    assert_refused(&attempt(home, "store new --key-file key"), 2, &["--backup"]);
    assert_refused(&attempt(home, "store new --backup --secure"), 2, &["cannot be used with"]);
    assert_refused(&attempt(home, "store new --backup --key-file small.toml"), 2, &["key file"]);
    assert!(!home.join("new").exists());

    salvage(home, "store saved --backup --key-file key");
    let mut files = contents(&home.join("saved")).into_values().filter_map(|(_, bytes)| bytes);
    assert!(files.all(|bytes| !bytes.windows(7).any(|it| it == b"planted")));

    assert_eq!(salvage(home, "store new --secure").last().unwrap()["secure"], true);
    let open = server(&home.join("new"), "127.0.0.1:0", &[]).output().unwrap();
    assert_refused(&open, 3, &["has had TLS"]);
    for line in ["authority admin", "store 1 --with-authority --certs admin --out new/certs"] {
        let mut command = Command::new(PINION);
        command.arg("cert").args(line.split(' ')).current_dir(home);
        assert_refused(&command.output().unwrap(), 0, &[]);
    }
    let store = start_result(&home.join("new"));
    assert_eq!(done(home, &store, "raw get key --certs admin"), "planted\n");

    done(home, &store, "raw delete key --certs admin");
    let without_key = super::backup::attempt(home, &store, "restore saved --certs admin");
    assert_refused(&without_key, 3, &["is encrypted"]);
    done(home, &store, "restore saved --key-file key --certs admin");
    assert_eq!(done(home, &store, "raw get key --certs admin"), "planted\n");
}

#[test]
fn timestamps_go_on_above_those_of_a_store_whose_clock_was_ahead() {
    let scratch = scratch();
    let (home, library) = (scratch.path(), scratch.path().join("tomorrow.so"));
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/commands/txn/tomorrow.c");
    let built = Command::new("gcc").args(["-shared", "-fPIC", source, "-o"]).arg(&library).status();
    assert!(built.unwrap().success());
    pinion_harness::server::found_with(PINION.as_ref(), &home.join("store"), RESULT.as_ref())
        .unwrap();
    let mut ahead = server(&home.join("store"), "127.0.0.1:0", &["--config", RESULT]);
    ahead.env("LD_PRELOAD", &library);
    let timestamp =
        |store: Server| done(home, &store, "txn timestamp").trim().parse::<u64>().unwrap();
    let old = timestamp(Server::begin(ahead));
    salvage(home, "store new");
    assert!(timestamp(start_result(&home.join("new"))) > old);
}

#[test]
fn a_refused_swap_does_not_succeed_where_a_table_is_lost() {
    let scratch = scratch();
    let home = scratch.path();
    let store = start_small(home, "1");
    done(home, &store, "raw put key first");
    // A split flushes the region.
    assert!(cluster(&store, "split m").status.success());
    let client = Client::connect_blocking(&[store.address.parse().unwrap()], Options::default());
    let swapped = client.unwrap().blocking().compare_and_swap(
        ColumnFamily::Default,
        b"key",
        None,
        b"second",
        None,
    );
    assert!(!swapped.unwrap().0);
    drop(store);
    fs::remove_dir_all(home.join("store/regions/3")).unwrap();
    segments::lose_groups(&home.join("store"), "first", "first");
    let report = salvage(home, "store saved --backup");
    assert_eq!(report.last().unwrap()["keys"], 0, "{report:?}");
    assert_eq!(named(&report, "unjudged_swap"), ["key"]);
}

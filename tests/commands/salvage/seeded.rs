//! The salvage after seeded damage, judged by a model of what was written.
//!
//! `PINION_SALVAGE_SEEDS=FIRST..END` runs other seeds. A seed decides the writes, but the store is
//! real, so its files differ from run to run.

use super::{contents, keep_only_tables, salvage, start_result, start_small};
use crate::backup::{done, json};
use crate::cluster::{cluster, region};
use crate::process::{Server, scratch};
use fastrand::Rng;
use pinion_client::{Client, ColumnFamily, Error, Options, TxnOptions};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const KEYS: usize = 150;
const WRITES: usize = 700;
const FAMILY: ColumnFamily = ColumnFamily::Default;
/// Each value begins with a mark of this length, which no other value has.
const MARK_LEN: usize = 10;

/// A zone and a key.
type Key = (&'static str, String);

/// All values that each key has had; `None` for a deletion.
#[derive(Default)]
struct Model(BTreeMap<Key, Vec<Option<String>>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Damage {
    Nothing,
    AllButTables,
    TwoFiles,
    Folder,
    LogSuffix,
    /// Zeros in one table, and another one is cut short.
    Bytes,
}

impl Model {
    fn note(&mut self, zone: &'static str, key: &str, value: Option<String>) {
        self.0.entry((zone, key.to_owned())).or_default().push(value);
    }

    fn last(&self, key: &Key) -> Option<&String> {
        self.0.get(key)?.last()?.as_ref()
    }
}

/// Writes to a store while its regions split and merge.
fn fill(store: &Server, random: &mut Rng) -> Model {
    let client = Client::connect_blocking(&[store.address.parse().unwrap()], Options::default());
    let (client, mut model) = (client.unwrap(), Model::default());
    let (client, name) = (client.blocking(), |number: usize| format!("k{number:03}"));
    for step in 0..WRITES {
        let number = random.usize(..KEYS);
        let len = if random.u8(..25) == 0 { 20_000 } else { random.usize(..2000) };
        let (key, value) = (name(number), format!("<~{step:07}>{}", "v".repeat(len)));
        match random.u8(..40) {
            0 => {
                client.delete_range(FAMILY, key.as_bytes(), name(number + 5).as_bytes()).unwrap();
                (number..number + 5).for_each(|number| model.note("raw", &name(number), None));
            }
            1..4 => {
                client.delete(FAMILY, key.as_bytes()).unwrap();
                model.note("raw", &key, None);
            }
            4..8 => {
                let present = model.last(&("raw", key.clone())).cloned();
                let expected = present.as_ref().filter(|_| random.bool());
                let (bytes, old) = (value.as_bytes(), expected.map(String::as_bytes));
                client.compare_and_swap(FAMILY, key.as_bytes(), old, bytes, None).unwrap();
                if expected == present.as_ref() {
                    model.note("raw", &key, Some(value));
                }
            }
            8..24 => {
                client.put(FAMILY, key.as_bytes(), value.as_bytes(), None).unwrap();
                model.note("raw", &key, Some(value));
            }
            kind => {
                let deleted = (kind < 28).then(|| name((number + KEYS / 2) % KEYS));
                let committed = client.transact_with(TxnOptions::default(), |txn| {
                    deleted.iter().try_for_each(|key| txn.delete(key.as_bytes()))?;
                    txn.put(key.as_bytes(), value.as_bytes())
                });
                assert_eq!(committed, Ok::<_, Error>(()));
                if let Some(key) = &deleted {
                    model.note("txn", key, None);
                }
                model.note("txn", &key, Some(value));
            }
        }
        let change = match step {
            200 => "split k050 k100".to_owned(),
            300 => "split --txn k075".to_owned(),
            500 => format!("merge {} {}", region(store, "k000")["id"], region(store, "k050")["id"]),
            _ => continue,
        };
        assert!(cluster(store, &change).status.success(), "{change}");
    }
    model
}

/// Does the damage, and returns the paths that it has touched.
fn damage(store: &Path, kind: Damage, random: &mut Rng) -> Vec<PathBuf> {
    let (folders, mut files): (Vec<_>, Vec<_>) =
        contents(store).into_keys().partition(|it| it.is_dir());
    let with = |files: &[PathBuf], end: &str| -> Vec<PathBuf> {
        files.iter().filter(|it| it.extension().is_some_and(|it| it == end)).cloned().collect()
    };
    random.shuffle(&mut files);
    let removed = match kind {
        Damage::Nothing => Vec::new(),
        Damage::AllButTables => {
            keep_only_tables(store);
            return vec![store.join("cores")];
        }
        Damage::TwoFiles => files[..2].to_vec(),
        Damage::Folder => vec![random.choice(folders).unwrap()],
        Damage::LogSuffix => {
            let mut logs = with(&files, "log");
            let first = logs[0].clone();
            logs.retain(|log| log.parent() == first.parent() && *log >= first);
            logs
        }
        Damage::Bytes => {
            let tables = with(&files, "sst")[..2].to_vec();
            for (path, is_cut) in tables.iter().zip([false, true]) {
                let mut bytes = fs::read(path).unwrap();
                let at = random.usize(..=bytes.len());
                bytes.iter_mut().skip(at).take(100).for_each(|byte| *byte = 0);
                fs::write(path, if is_cut { &bytes[..at] } else { &bytes }).unwrap();
            }
            return tables;
        }
    };
    for path in &removed {
        fs::remove_file(path).or_else(|_| fs::remove_dir_all(path)).unwrap();
    }
    removed
}

/// The marks of all values in the files of a store's regions.
fn marks_in_tables(store: &Path) -> BTreeSet<Vec<u8>> {
    let tables = contents(store).into_iter().filter(|(path, _)| {
        path.starts_with(store.join("regions")) && path.extension().is_some_and(|end| end == "sst")
    });
    let marks = |bytes: Vec<u8>| -> Vec<Vec<u8>> {
        bytes
            .windows(MARK_LEN)
            .filter(|it| it[0] == b'<' && it[1] == b'~')
            .map(<[u8]>::to_vec)
            .collect()
    };
    tables.filter_map(|(_, (_, bytes))| bytes).flat_map(marks).collect()
}

/// The reasons for which a report names a key, by itself or by a range.
fn reasons<'a>(report: &'a [Value], (zone, key): &Key) -> Vec<&'a str> {
    let has_key = |it: &&Value| {
        let is_within = it["start"].as_str().is_some_and(|start| start <= key.as_str())
            && it["end"].as_str().is_none_or(|end| key.as_str() < end);
        it["zone"] == *zone && (it["key"] == *key || is_within)
    };
    report.iter().filter(has_key).map(|it| it["reason"].as_str().unwrap()).collect()
}

/// Damages a copy of `home/store`, salvages it, and compares the result with the model.
fn play(home: &Path, model: &Model, kind: Damage, seed: u64) {
    let scratch = scratch();
    let (work, copy) = (scratch.path(), scratch.path().join("copy"));
    assert!(
        Command::new("cp")
            .arg("-a")
            .arg(home.join("store"))
            .arg(work.join("copy"))
            .status()
            .unwrap()
            .success()
    );
    drop(fs::remove_file(copy.join("RESERVE")));
    let touched = damage(&copy, kind, &mut Rng::with_seed(seed));
    let (before, marks) = (contents(&copy), marks_in_tables(&copy));
    let report = salvage(work, "copy new");
    let what = format!("seed {seed}, {kind:?} {touched:?}");
    assert!(contents(&copy) == before, "{what}: the source has changed");
    assert!(kind != Damage::Nothing || report.len() == 1, "{what}: {report:?}");

    let (result, mut found) = (start_result(&work.join("new")), BTreeMap::new());
    for zone in ["raw", "txn"] {
        for line in done(work, &result, &format!("{zone} scan --limit 1000")).lines() {
            let (key, value) = line.split_once('\t').unwrap();
            found.insert((zone, key.to_owned()), value.to_owned());
        }
    }
    assert_eq!(json(work, &result, "backup create backups")[0]["keys"], found.len(), "{what}");
    for (key, value) in &found {
        assert!(model.0[key].contains(&Some(value.clone())), "{what}: {key:?} was never so");
    }
    let has_touched = |folder: &str| touched.iter().any(|it| it.starts_with(copy.join(folder)));
    for key in model.0.keys().filter(|key| found.get(*key) != model.last(key)) {
        let is_in_table =
            model.last(key).is_some_and(|it| marks.contains(&it.as_bytes()[..MARK_LEN]));
        let reasons = reasons(&report, key);
        // The mark may be in a damaged block, or in a lock that was released.
        let is_excused = reasons.contains(&"damaged_table")
            || reasons.contains(&"lost_value")
            || reasons.contains(&"undecided")
            || (key.0 == "txn" && has_touched("regions") && !reasons.is_empty());
        assert!(!is_in_table || is_excused, "{what}: {key:?} is in a table; {reasons:?}");
        // Nothing may show that a log has lost its last writes.
        let may_be_unseen = has_touched("cores") && kind != Damage::AllButTables;
        assert!(!reasons.is_empty() || may_be_unseen, "{what}: {key:?} is wrong, and not named");
    }
}

#[test]
fn every_key_of_the_remaining_tables_is_salvaged_and_every_wrong_one_is_named() {
    use Damage::{AllButTables, Bytes, Folder, LogSuffix, Nothing, TwoFiles};
    let seeds = std::env::var("PINION_SALVAGE_SEEDS").unwrap_or_else(|_| "0..1".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    for seed in first.parse::<u64>().unwrap()..end.parse().unwrap() {
        let home = scratch();
        let model = &fill(&start_small(home.path(), "2"), &mut Rng::with_seed(seed));
        std::thread::scope(|scope| {
            for kind in [Nothing, AllButTables, TwoFiles, Folder, LogSuffix, Bytes] {
                let home = home.path();
                scope.spawn(move || play(home, model, kind, seed));
            }
        });
    }
}
